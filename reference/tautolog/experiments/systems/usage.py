"""What processes use of this machine: processor time, memory and disk. Without Linux's `/proc`, the first two are 0."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from tautolog.local.process import resident_mb


def processor_s(pids: Iterable[int]) -> dict[str, float]:
    """The processor time of each process so far, with all its threads, in user code and in the kernel."""
    found = {}
    for pid in pids:
        with suppress(OSError):  # it has ended
            found[str(pid)] = time.clock_gettime(~pid << 3 | 2)  # Linux's id of this clock: see clock_getcpuclockid(3)
    return found


def compiler_s(pids: Iterable[int]) -> dict[str, float]:
    """The processor time so far of each thread in which a Java virtual machine compiles code."""
    found = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with suppress(OSError):  # it has ended
                name, _, fields = (thread / "stat").read_bytes().rpartition(b") ")
                if b" CompilerThre" in name:
                    found[thread.name] = sum(map(int, fields.split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return found


def machine_s() -> dict[str, float]:
    """The busy time of all cores so far. It includes the time that the host of a virtual machine has taken away."""
    try:
        fields = Path("/proc/stat").read_bytes().split(maxsplit=9)[1:9]
    except OSError:
        return {}
    user, nice, system, _idle, _waiting, hard, soft, stolen = map(int, fields)
    return {"all": (user + nice + system + hard + soft + stolen) / os.sysconf("SC_CLK_TCK")}


def growth(before: dict[str, float], after: dict[str, float]) -> float:
    """The time that was used between two readings. A process or thread that has ended does not count.

    >>> growth({"stays": 1.0, "ends": 5.0}, {"stays": 1.5, "new": 2.0})
    2.5
    """
    return sum(seconds - before.get(name, 0.0) for name, seconds in after.items())


def memory_mb(pids: Iterable[int]) -> float:
    """The resident memory of the processes together."""
    total = 0.0
    for pid in pids:
        with suppress(OSError):  # it has ended
            total += resident_mb(pid)
    return total


def stored_bytes(folder: Path) -> int:
    """The space that the files in a folder take."""
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):  # the server has deleted it
                total += Path(parent, name).lstat().st_blocks * 512
    return total
