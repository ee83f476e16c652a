"""What people and tools do to the data directory of a broker: they copy it, put an older copy back, forget to mount it, or remove files.

No guarantee of Apache Kafka covers this. Each function that changes a directory kills the processes of its machine first, and does not start
them. The machine is not restarted, so a broker cannot take a new boot for a warning.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from itertools import groupby

from tautolog.core.log import epochs
from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.segment import LOG, SNAPSHOT
from tautolog.net.disk.directory import LOCK, PID
from tautolog.sim.disk import ROOT, Directory
from tautolog.sim.inodes import File, FolderInode
from tautolog.sim.losses import Cause
from tautolog.sim.machine import Machine


def put(machine: Machine, directory: Directory | None, cause: Cause = Cause.OLDER_COPY) -> Directory:
    """Give a machine a copy of this directory, or an empty one with a new disk. Return the directory that it had."""
    for process in machine.processes:
        process.kill()
    before = machine.disk.directory()
    machine.disk.exchange(directory, cause)
    return before


def files(machine: Machine, pattern: str = "*") -> list[str]:
    """The paths of the files that match a shell pattern, without those that mean nothing after the end of a process."""
    found = _entries(machine.disk.system.find(str(ROOT)))
    paths = (path for path, node in found.items() if isinstance(node, File) and path not in {LOCK, PID})
    return sorted(path for path in paths if fnmatchcase(path, pattern))


def folders(machine: Machine, pattern: str = "*") -> list[str]:
    """The paths of the folders that match a shell pattern."""
    found = _entries(machine.disk.system.find(str(ROOT)))
    return sorted(path for path, node in found.items() if isinstance(node, FolderInode) and fnmatchcase(path, pattern))


def move_old_files(machine: Machine, choice: int) -> None:
    """Free space as an operator might. Each log keeps its last segment, and the bits of `choice` select the others.

    The producer snapshots and the leader epochs of these logs are removed, and do not return.
    """
    for process in machine.processes:
        process.kill()
    directory, paths = machine.disk.directory(), files(machine, "*@*/*")
    entries = _entries(directory.files)
    for folder, grouped in groupby(paths, lambda path: path.partition("/")[0]):
        own = list(grouped)
        old = [] if aside.is_entry(folder) else [path for path in own if path.endswith(LOG)][:-1]
        moved = [path for number, path in enumerate(old) if choice >> number % 40 & 1]
        machine.moved_segments |= {path: content for path in moved if (content := read(machine, path))}
        derived = [path for path in own if path.endswith((SNAPSHOT, epochs.FILE))]
        for path in [*moved, *derived] if moved else ():
            _unlink(entries[path])
    put(machine, directory, Cause.CHANGED_FILE)


def return_old_files(machine: Machine) -> None:
    """Put the moved segments back, where the broker has left an empty file in their place."""
    for process in machine.processes:
        process.kill()
    directory = machine.disk.directory()
    for path, file in _entries(directory.files).items():
        if path in machine.moved_segments and isinstance(file, File) and not file.content and file.folder is not None:
            file.folder.add(file.name, File(machine.moved_segments[path]))
    machine.moved_segments = {}
    put(machine, directory, Cause.CHANGED_FILE)


def _unlink(node: File | FolderInode) -> None:
    if node.folder is not None:
        del node.folder.entries[node.name], node.folder.durable[node.name]


def remove(machine: Machine, pattern: str) -> None:
    """Remove the files and the folders that match a shell pattern, such as `orders-0@*`."""
    directory = machine.disk.directory()
    for path, node in _entries(directory.files).items():
        if fnmatchcase(path, pattern):
            _unlink(node)
    put(machine, directory, Cause.MISSING_FOLDER if folders(machine, pattern) else Cause.CHANGED_FILE)


def rewrite(machine: Machine, path: str, content: bytes) -> None:
    """Give a file other bytes."""
    directory = machine.disk.directory()
    file = _entries(directory.files)[path]
    assert file.folder is not None
    file.folder.add(file.name, File(content))
    put(machine, directory, Cause.CHANGED_FILE)


def add_missing(machine: Machine, older: Directory) -> None:
    """Add the files of an older copy that the directory lacks, as two passes of `rsync` without `--delete` do."""
    for process in machine.processes:
        process.kill()
    directory = machine.disk.directory()
    _add_missing(directory.files, older.files)
    put(machine, directory, Cause.CHANGED_FILE)


def _add_missing(folder: FolderInode, older: FolderInode) -> None:
    for name, node in older.entries.items():
        if name not in folder.entries:
            folder.add(name, File(bytes(node.content)) if isinstance(node, File) else FolderInode())
        if isinstance(node, FolderInode) and isinstance(own := folder.entries[name], FolderInode):
            _add_missing(own, node)


def read(machine: Machine, path: str) -> bytes:
    """The bytes of a file."""
    file = machine.disk.system.find(f"{ROOT}/{path}")
    assert isinstance(file, File)
    return bytes(file.content)


def _entries(folder: File | FolderInode | None, prefix: str = "") -> dict[str, File | FolderInode]:
    found: dict[str, File | FolderInode] = {}
    for name, node in folder.entries.items() if isinstance(folder, FolderInode) else ():
        found |= {prefix + name: node, **_entries(node, f"{prefix}{name}/")}
    return found
