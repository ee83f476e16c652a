"""What Linux knows about a process, and control over the page cache of our own files."""

from __future__ import annotations

import os
from pathlib import Path


def processor_s(pid: int, *, main_thread: bool = False) -> float:
    """The processor time of a running process with all its threads, or of its main thread, in the kernel too."""
    path = f"/proc/{pid}/task/{pid}/stat" if main_thread else f"/proc/{pid}/stat"
    fields = Path(path).read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def bytes_read(pid: int, *, from_disk: bool = False) -> int:
    """The bytes that a process has read from files, or those of them that were not in the page cache."""
    counts = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text(encoding="utf-8").splitlines())
    return int(counts["read_bytes" if from_disk else "rchar"])


def drop_pages(folder: Path) -> None:
    """Remove the logs below a folder from the page cache. Only pages that are on the disk can go, so each file is synced first."""
    for path in folder.rglob("*.log"):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
