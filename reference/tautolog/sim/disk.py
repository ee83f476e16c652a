"""A disk in memory. It knows which data is durable, and simulates the faults of a disk.

It implements `tautolog.core.ports.Storage` for the core. For the server it has the same methods as
`tautolog.net.storage.FileStorage` (`dirty`, `begin_sync`, `end_sync`, `close`). The `Chance` argument makes every random decision,
so the same calls with the same chance leave the same bytes.

| fault | how | what it does |
|---|---|---|
| power cut | `power_cut()` | Each file keeps none, all or some of its unsynced writes. A write can be lost, cut off in the middle, or have 512-byte sectors of zeros. An unsynced create, remove, rename or replace can be undone. A replaced file has its whole old or its whole new content. Each file and each name is decided separately, so a later change can survive when an earlier one is lost. |
| no room | `capacity` | an append or a replace that would exceed it raises `StorageFull` and changes nothing |
| I/O error | `fail(operation, pattern)` | the next matching calls raise `StorageError` and change nothing |
| failed sync | `fail("sync", pattern)` | raises `SyncFailed`, and the unsynced writes never become durable: later syncs succeed without them, as on Linux |
| bit rot | `rot(path, position, mask)` | changes one stored byte, silently |
| bit rot on read | `rot_reads(pattern)` | the next matching reads have one bit flipped; the stored bytes stay right |
| misdirected write | `misdirect(pattern)` | the next matching append lands somewhere in its file, with zeros where it should be |

A sync takes no time here. The simulated machine decides when `Sync.run` is called, and so how slow its disk is. Several syncs may
run at the same time, and end in any order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from hashlib import sha256
from typing import Final, Literal, Protocol, TypeAlias

from tautolog.core.errors import InvariantBroken
from tautolog.core.messages._base import Buffer
from tautolog.core.ports import StorageError, StorageFull, SyncFailed
from tautolog.net.unsynced import SYNC_THREADS, Unsynced, parent
from tautolog.sim.names import Names

Operation: TypeAlias = Literal["append", "read", "truncate", "replace", "remove", "rename", "sync"]
Event: TypeAlias = Literal["create", "truncate", "replace", "remove", "rename", "sync-begin", "sync-end"]

SECTOR: Final = 512


class RandomNumbers(Protocol):
    """The part of the `Chance` port that a disk needs."""

    def below(self, bound: int) -> int:
        """An integer from 0 to `bound - 1`."""


class _LoseEverything:
    """The simplest power cut: all unsynced data is lost."""

    def below(self, bound: int) -> int:
        return 0 * bound


class _File:
    """One file under any name: the bytes that a reader sees, the durable bytes, and the changes that are not durable yet.

    `flushed` counts the changes that became durable. A `replaced` file was written by `replace`.
    """

    __slots__ = ("content", "durable", "flushed", "pending", "replaced")

    def __init__(self, whole: bytes = b"", *, replaced: bool = False) -> None:
        self.content = bytearray(whole)
        self.durable = bytearray(whole)
        self.pending: list[tuple[int, bytes | None]] = []  # writes (position, data) and cuts (length, None), in order
        self.flushed = 0
        self.replaced = replaced

    def flush(self, count: int) -> None:
        """Make the first `count` pending changes durable."""
        for position, data in self.pending[:count]:
            _apply(self.durable, position, data)
        del self.pending[:count]
        self.flushed += count


_Moves: TypeAlias = list[tuple[str | None, str | None, _File]]


class _Renamed:
    """Names that change together: (old name or None, new name or None, file). It is durable when one of `folders` is synced."""

    __slots__ = ("folders", "moves", "number")

    def __init__(self, number: int, folders: tuple[str, ...], moves: _Moves) -> None:
        self.number = number
        self.folders = folders
        self.moves = moves

    def apply(self, names: dict[str, _File]) -> None:
        for old, _, file in self.moves:
            if old is not None and names.get(old) is file:
                del names[old]
        names.update((new, file) for _, new, file in self.moves if new is not None)


class _Fault:
    __slots__ = ("after", "full", "operation", "pattern", "times")

    def __init__(self, operation: str, pattern: str, after: int, times: int, *, full: bool) -> None:
        self.operation = operation
        self.pattern = pattern
        self.after = after
        self.times = times
        self.full = full


class Sync:
    """Makes all earlier writes durable. Later writes wait for the next sync."""

    __slots__ = ("_disk", "files", "folder", "renamed", "rounds")

    def __init__(self, disk: SimDisk, files: dict[_File, int], renamed: list[_Renamed], targets: int) -> None:
        self._disk = disk
        self.rounds = max(1, -(-targets // SYNC_THREADS))
        """How many times the sync waits for the disk, because it has only some threads for all its files and folders."""
        self.files = files  # and how many of each file's changes are covered, since the file was made
        self.renamed = renamed
        self.folder = ""

    def run(self) -> None:
        """Sync, at once. Raises `SyncFailed`."""
        self._disk.complete(self)


class SimDisk:
    """One machine's disk. `capacity` is in bytes; None means no limit. It can be changed at any time, and so can the faults.

    `close` ends the use of the disk by one process. As on a real machine, a sync covers only the writes of the current process.
    """

    def __init__(self, chance: RandomNumbers | None = None, *, capacity: int | None = None) -> None:
        self.capacity = capacity
        self.number = 1
        """The first disk of the machine is 1. `wipe` replaces it by the next one."""
        self.observers: list[Callable[[Event, str], None]] = []
        """They get each event with its path, in the middle of a step. So they may only schedule a fault, not inject it."""
        self._chance: RandomNumbers = _LoseEverything() if chance is None else chance
        self._names: Names[_File] = Names()
        self._durable_names: dict[str, _File] = {}
        self._pending_names: dict[_Renamed, None] = {}
        self._pending_in: dict[str, dict[_Renamed, None]] = {}  # the same by folder
        self._renames = 0
        self._pending_files: dict[_File, None] = {}
        self._dropped: dict[_File, None] = {}  # readers see bytes that a failed sync has dropped
        self._unsynced = Unsynced()  # only the writes of this process
        self._running: list[Sync] = []
        self._used = 0
        self._faults: list[_Fault] = []

    # the core's calls

    def append(self, path: str, data: Buffer) -> int:
        """Append `data`, and create the file if necessary. Return the position of `data`."""
        self._check("append", path)
        misdirected = self._take("misdirect", path)
        self._need(len(data))
        file = self._names.get(path)
        if file is None:
            file = self._names.add(path, _File())
            self._rename((path,), [(None, path, file)])
            self._tell("create", path)
        elif file.replaced:
            raise InvariantBroken(f"{path} was written by `replace`: nothing may be appended")
        position = len(file.content)
        written = bytes(data)
        if misdirected:
            self._write(path, file, position, bytes(len(written)))
            self._write(path, file, self._chance.below(position + 1), written)
            del file.content[position + len(written) :]
        else:
            self._write(path, file, position, written)
        self._used += len(file.content) - position
        return position

    def read(self, path: str, position: int, length: int) -> Buffer:
        """Up to `length` bytes from `position`; shorter only at the end of the file."""
        self._check("read", path)
        data = bytes(self._file(path).content[position : position + length])
        if data and self._take("rot", path):
            at = self._chance.below(len(data))
            data = data[:at] + bytes([data[at] ^ 1 << self._chance.below(8)]) + data[at + 1 :]
        return data

    def size(self, path: str) -> int:
        """The length in bytes; 0 for a file that does not exist."""
        file = self._names.get(path)
        return 0 if file is None else len(file.content)

    def truncate(self, path: str, length: int) -> None:
        """Cut the file to `length` bytes."""
        self._check("truncate", path)
        file = self._file(path)
        if length < len(file.content):
            self._used -= len(file.content) - length
            del file.content[length:]
            self._change(path, file, length, None)
            self._tell("truncate", path)

    def replace(self, path: str, data: Buffer) -> None:
        """Replace the content of a file. After a power cut the file has its whole old or its whole new content."""
        self._check("replace", path)
        self._need(len(data) - self.size(path))
        if path in self._names and not self._names[path].replaced:
            raise InvariantBroken(f"{path} was appended to: it may not be replaced")
        self._used += len(data) - self.size(path)
        file = self._names.add(path, _File(bytes(data), replaced=True))
        self._unsynced.add_file(path)
        self._rename((path,), [(None, path, file)])
        self._tell("replace", path)

    def remove(self, path: str) -> None:
        """Delete a file, if it exists."""
        self._check("remove", path)
        file = self._names.remove(path)
        if file is not None:
            self._used -= len(file.content)
            self._unsynced.discard_file(path)
            self._rename((path,), [(path, None, file)])
            self._tell("remove", path)

    def rename(self, path: str, target: str) -> None:
        """Move a file or a whole folder. A file replaces the file at `target`; a folder needs a `target` that does not exist."""
        self._check("rename", path)
        moved = [path] if path in self._names else self._names.below(path)
        if not moved:
            raise StorageError(f"{path}: No such file or directory")
        moves: _Moves = []
        if path in self._names:
            if self.list(target):
                raise StorageError(f"{target}: Is a directory")
            replaced = self._names.remove(target)
            if replaced is not None:
                self._used -= len(replaced.content)
                self._unsynced.discard_file(target)
                moves.append((target, None, replaced))
            if self._names[path].replaced or (replaced is not None and replaced.replaced):
                raise InvariantBroken(f"{path} or {target} was written by `replace`: it may not be renamed")
        elif target in self._names or self.list(target):
            raise StorageError(f"{target}: File exists")
        for name in moved:
            new = target + name[len(path) :]
            file = self._names.add(new, self._names[name])
            self._names.remove(name)
            if self._unsynced.discard_file(name):
                self._unsynced.add_file(new)
            moves.append((name, new, file))
        self._rename((path, target), moves)
        self._tell("rename", target)

    def list(self, folder: str) -> list[str]:
        """Return the sorted names in `folder` (`""` is the root). Names of folders end with `/`."""
        return self._names.listed(folder)

    def mark_dirty(self, path: str) -> None:
        """Let the next sync cover this file, its bytes and its name, although an earlier process wrote them."""
        self._file(path)
        self._unsynced.add_file(path)
        self._unsynced.add_name(path)

    def sync_all(self) -> None:
        """Make all writes of this process durable. Raises `SyncFailed`."""
        for running in self._running:
            running.run()
        sync = self.begin_sync()
        self.end_sync(sync)
        sync.run()

    # the server's calls

    @property
    def dirty(self) -> bool:
        """Whether this process has written anything that no sync has begun to cover."""
        return bool(self._unsynced)

    def dirty_in(self, folder: str) -> bool:
        """The same for one top-level folder."""
        return self._unsynced.inside(folder)

    def dirty_outside(self, folder: str) -> bool:
        """The same for everything except one top-level folder."""
        return self._unsynced.outside(folder)

    def begin_sync(self, folder: str = "", *, without: str | None = None) -> Sync:
        """Begin a sync of all writes until now, of one top-level folder, or of all `without` one."""
        paths, folders = self._unsynced.take(folder, without)
        files = [self._names[path] for path in paths]
        renamed = {one.number: one for name in folders for one in self._pending_in.get(name, ())}
        changes = {file: file.flushed + len(file.pending) for file in files}
        self._running.append(Sync(self, changes, [renamed[at] for at in sorted(renamed)], len(paths) + len(folders)))
        self._running[-1].folder = folder
        self._tell("sync-begin", folder)
        return self._running[-1]

    def end_sync(self, sync: Sync | None = None) -> bool:
        """End a sync, by default the newest, after it has succeeded or failed."""
        self._running = self._running[:-1] if sync is None else [other for other in self._running if other is not sync]
        return True

    def complete(self, sync: Sync) -> None:
        """Make the changes that a sync covers durable. Raises `SyncFailed`."""
        self._sync_files(sync.files)
        for renamed in sync.renamed:
            if renamed in self._pending_names:
                del self._pending_names[renamed]
                for folder in renamed.folders:
                    del self._pending_in[folder][renamed]
                    if not self._pending_in[folder]:
                        del self._pending_in[folder]
                renamed.apply(self._durable_names)
                for _, name, file in renamed.moves:
                    if name is None:  # gone for good
                        self._pending_files.pop(file, None)
        self._tell("sync-end", sync.folder)

    def close(self) -> None:
        """End the use of the disk by one process. The next process does not know which writes were not synced."""
        self._unsynced = Unsynced()
        self._running = []

    # faults

    @property
    def lost_a_sync(self) -> bool:
        """Whether readers see bytes that a failed sync has dropped. After a power cut they do not."""
        return bool(self._dropped)

    def power_cut(self, chance: RandomNumbers | None = None) -> None:
        """Lose unsynced changes.

        `chance`, or else the chance of the disk, decides which ones. Without both, all are lost.
        """
        chance = self._chance if chance is None else chance
        names = dict(self._durable_names)
        for renamed in self._pending_names:
            if chance.below(2):
                renamed.apply(names)
        for file in self._pending_files | self._dropped:
            file.durable = _survivor(file, chance) if file.pending else file.durable
            file.content = bytearray(file.durable)
            file.pending.clear()
        self._forget_changes()
        self._names = Names(names)
        self._durable_names = dict(names)
        self._used = sum(len(file.content) for file in names.values())

    def fail(
        self, operation: Operation, pattern: str = "*", *, after: int = 0, times: int = 1, full: bool = False
    ) -> None:
        """Let `times` calls fail on paths that match the shell pattern `pattern`. The first `after` calls still succeed."""
        self._faults.append(_Fault(operation, pattern, after, times, full=full))

    def rot(self, path: str, position: int, mask: int = 1) -> None:
        """Change one stored byte."""
        file = self._file(path)
        file.content[position] ^= mask
        if position < len(file.durable):
            file.durable[position] ^= mask

    def rot_reads(self, pattern: str = "*", *, after: int = 0, times: int = 1) -> None:
        """Flip one bit in the result of reads of matching paths."""
        self._faults.append(_Fault("rot", pattern, after, times, full=False))

    def misdirect(self, pattern: str = "*", *, after: int = 0, times: int = 1) -> None:
        """Let appends to matching paths land in the wrong place of their file."""
        self._faults.append(_Fault("misdirect", pattern, after, times, full=False))

    def heal(self) -> None:
        """Cancel all faults that have not happened yet."""
        self._faults.clear()

    @contextmanager
    def without_faults(self) -> Iterator[None]:
        """Suspend all faults, so that a check can read the disk and leave the faults to the broker."""
        faults, self._faults = self._faults, []
        try:
            yield
        finally:
            self._faults = faults

    def wipe(self) -> None:
        """Replace the disk by an empty one."""
        self.number += 1
        self._names = Names()
        self._durable_names.clear()
        self._forget_changes()
        self._used = 0

    @property
    def used_bytes(self) -> int:
        """The sum of all files' lengths."""
        return self._used

    def durable_files(self, folder: str) -> dict[str, bytes]:
        """The paths and the bytes in a top-level folder that every power cut leaves."""
        return {path: bytes(file.durable) for path, file in self._durable_names.items() if _within(folder, path)}

    def copy(self, folder: str = "", *, durable: bool = False) -> SimDisk:
        """Return an independent disk without faults, with all files or with those of one top-level folder.

        It has what the next process would find: after a crash, or if `durable`, after a power cut that loses all unsynced changes.
        """
        other = SimDisk()
        other.number = self.number
        for path, file in (self._durable_names if durable else self._names).items():
            if _within(folder, path):
                twin = _File(bytes(file.durable if durable else file.content), replaced=file.replaced)
                other._durable_names[path] = other._names.add(path, twin)
                other._used += len(twin.content)
        return other

    def _tell(self, event: Event, path: str) -> None:
        for observer in self.observers:
            observer(event, path)

    def digest(self) -> str:
        """Return a SHA-256 hash of all names and of the bytes that a reader sees."""
        total = sha256()
        for name in sorted(self._names):
            content = self._names[name].content
            total.update(f"{len(name)} {name} {len(content)} ".encode())
            total.update(content)
        return total.hexdigest()

    def _file(self, path: str) -> _File:
        file = self._names.get(path)
        if file is None:
            raise StorageError(f"{path}: No such file or directory")
        return file

    def _need(self, more: int) -> None:
        if self.capacity is not None and more > 0 and self._used + more > self.capacity:
            raise StorageFull("No space left on device")

    def _check(self, operation: Operation, path: str) -> None:
        fault = self._take(operation, path)
        if fault is not None:
            raise (
                StorageFull(f"{path}: No space left on device")
                if fault.full
                else StorageError(f"{path}: Input/output error")
            )

    def _take(self, operation: str, path: str) -> _Fault | None:
        """Return the fault that applies to this call, if any, and count it as used."""
        for fault in self._faults:
            if fault.operation == operation and fnmatchcase(path, fault.pattern):
                if fault.after:
                    fault.after -= 1
                    continue
                fault.times -= 1
                if not fault.times:
                    self._faults.remove(fault)
                return fault
        return None

    def _write(self, path: str, file: _File, position: int, data: bytes) -> None:
        _overlay(file.content, position, data)
        self._change(path, file, position, data)

    def _change(self, path: str, file: _File, position: int, data: bytes | None) -> None:
        file.pending.append((position, data))
        self._pending_files[file] = None
        self._unsynced.add_file(path)

    def _rename(self, paths: tuple[str, ...], moves: _Moves) -> None:
        """Note a change of the names `paths`, which moves these files."""
        self._renames += 1
        renamed = _Renamed(self._renames, tuple(dict.fromkeys(map(parent, paths))), moves)
        self._pending_names[renamed] = None
        for path in paths:
            self._pending_in.setdefault(parent(path), {})[renamed] = None
            self._unsynced.add_name(path)

    def _sync_files(self, files: dict[_File, int]) -> None:
        """Make the given number of changes of each file durable.

        If the sync of a file fails, its pending changes are lost.
        """
        paths = [path for path, file in self._names.items() if file in files] if self._faults else []
        failed = [path for path in paths if self._take("sync", path)]
        for file in [self._names[path] for path in failed]:
            file.flushed += len(file.pending)
            file.pending.clear()
            self._dropped[file] = None
        for file, count in files.items():
            file.flush(max(count - file.flushed, 0))
            if not file.pending:
                self._pending_files.pop(file, None)
        if failed:
            raise SyncFailed(f"{failed[0]}: Input/output error")

    def _forget_changes(self) -> None:
        self._pending_names.clear()
        self._pending_in.clear()
        self._pending_files.clear()
        self._dropped.clear()
        self.close()


def _within(folder: str, path: str) -> bool:
    return not folder or path == folder or path.startswith(f"{folder}/")


def _apply(content: bytearray, position: int, data: bytes | None) -> None:
    if data is None:
        del content[position:]
    else:
        _overlay(content, position, data)


def _overlay(content: bytearray, position: int, data: bytes) -> None:
    if position > len(content):
        content += bytes(position - len(content))
    content[position : position + len(data)] = data


def _survivor(file: _File, chance: RandomNumbers) -> bytearray:
    """The content of a file after a power cut."""
    content = bytearray(file.durable)
    luck = chance.below(4)
    if luck == 0:
        return content
    if luck == 1:
        kept = len(file.pending)
    elif luck == 2:
        kept = chance.below(len(file.pending))  # these writes survive, and a part of the next one
    else:
        kept = 0
    for position, data in file.pending[:kept]:
        _apply(content, position, data)
    rest = file.pending[kept:] if luck == 3 else file.pending[kept : kept + 1]
    for position, data in rest:
        fate = chance.below(4) if luck == 3 else 2 + chance.below(2)
        if fate == 0:
            continue
        if fate == 1 or not data:
            _apply(content, position, data)
        elif fate == 2:
            _overlay(content, position, data[: chance.below(len(data) + 1)])
        else:
            sectors = range(0, len(data), SECTOR)
            _overlay(content, position, b"".join(_sector(data[at : at + SECTOR], chance) for at in sectors))
    return content


def _sector(data: bytes, chance: RandomNumbers) -> bytes:
    return data if chance.below(2) else bytes(len(data))
