"""The core's storage in files.

It keeps the guarantees of `tautolog.core.ports.Storage`: no call waits for the disk, a failed call changes nothing, and synced data
survives a power cut. It also decides which files stay open.

The storage tracks the size of every file. If an append fails, the file is truncated to its tracked size. If that fails too, the
bytes after the tracked size are never read, and the next append overwrites them.

`replace` writes the new content of `NAME` to another file, `NAME~NUMBER~CHECKSUM`, which is renamed to `NAME` after a sync. If the
process ends before that, the next process finds both files. It uses the new one if its checksum is right, and else the old one.

Syncs may run in other threads while the event loop continues to write (`begin_sync`, `Sync.run`, `end_sync`). Only `Sync.run` may be
called in another thread. It syncs many files at the same time, because each of them mostly waits for the disk.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
from collections import OrderedDict, deque
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from tautolog.core.messages._base import Buffer
from tautolog.core.ports import StorageError, StorageFull, SyncFailed
from tautolog.core.records.crc32c import crc32c
from tautolog.net.directory import OWN
from tautolog.net.unsynced import SYNC_THREADS, Unsynced

FULL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The errors of a full disk, a quota and a file size limit."""

MOST_RENAMED = 500
"""The maximum number of replacements that one call of `end_sync` gives their final names."""

_REPLACEMENT = re.compile(r"(.+)~(\d+)~([0-9a-f]{8})")


class _File:
    """An open file. `pins` is the number of running syncs that need its descriptor. `gone` means: close it after them."""

    __slots__ = ("descriptor", "dirty", "gone", "path", "pins", "size", "used")

    def __init__(self, path: str, descriptor: int, size: int) -> None:
        self.path = path
        self.descriptor = descriptor
        self.size = size
        self.used = True
        self.pins = 0
        self.dirty = self.gone = False


class _Threads:
    """Syncs files with the calling thread and up to `count` others."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._pool = ThreadPoolExecutor(count, "sync")

    def sync(self, targets: Iterable[_File | str]) -> None:
        """Sync open files, and files and folders by their full paths. Raises `SyncFailed`."""
        left = deque(enumerate(targets))
        helpers = [self._pool.submit(_sync_each, left) for _ in range(min(self._count, len(left) - 1))]
        try:
            failures = _sync_each(left)
        finally:
            # A helper that has not begun waits behind another sync. The others still use descriptors that the caller may close.
            helpers = [helper for helper in helpers if not helper.cancel()]
            if helpers:
                wait(helpers)
        for helper in helpers:
            failures |= helper.result()
        if failures:
            raise failures[min(failures)]  # not that of the fastest thread, so that the same fault has the same message


class Sync:
    """Makes all writes before its start durable: in open files, and in other files and folders, which have their full paths."""

    __slots__ = ("_threads", "files", "paths", "replaced", "succeeded")

    def __init__(self, threads: _Threads) -> None:
        self._threads = threads
        self.files: list[_File] = []
        self.paths: list[str] = []
        self.replaced: list[tuple[str, str]] = []
        self.succeeded = False

    def run(self) -> None:
        """Run the sync, in any thread. Raises `SyncFailed`."""
        self._threads.sync([*self.files, *self.paths])
        self.succeeded = True


class FileStorage:
    """A `Storage` under `root`. Together with its syncs, it uses at most `descriptors` file descriptors."""

    def __init__(self, root: Path, *, descriptors: int = 256) -> None:
        self._root = root
        descriptors = max(descriptors, 8)
        helpers = min(descriptors // 8, SYNC_THREADS - 1)
        self._threads = _Threads(helpers)
        self._limit = descriptors - helpers - 3  # each of two syncs opens files, and so do `replace` and `list`
        self._files: OrderedDict[str, _File] = OrderedDict()
        self._pins = self._gone = 0
        self._replacements: dict[str, str] = {}  # path -> the suffix of its newest content, until that is durable
        self._syncing: dict[str, str] = {}  # path -> the suffix of the content that a running sync covers
        self._replaced = 0
        self._unsynced = Unsynced()
        self._running: list[Sync] = []
        _finish_replacements(root, self._threads)

    @property
    def dirty(self) -> bool:
        """Whether anything was written that no sync has begun to cover."""
        return bool(self._unsynced)

    def dirty_in(self, folder: str) -> bool:
        """The same for one top-level folder."""
        return self._unsynced.inside(folder)

    def dirty_outside(self, folder: str) -> bool:
        """The same for everything except one top-level folder."""
        return self._unsynced.outside(folder)

    @property
    def open_files(self) -> int:
        """The number of open files."""
        return len(self._files)

    def append(self, path: str, data: Buffer) -> int:
        """Append `data`, and create the file if necessary. Return the position of `data`."""
        file = self._files.get(path) or self._open(path, create=True)
        position = file.size
        try:
            written = os.pwrite(file.descriptor, data, position)
            if written != len(data):
                _write_all(file.descriptor, memoryview(data)[written:], position + written)
        except OSError as error:
            self._undo(file)
            raise _refusal(path, error) from error
        file.size = position + len(data)
        file.used = True
        if not file.dirty:
            file.dirty = True
            self._unsynced.add_file(path)
        return position

    def read(self, path: str, position: int, length: int) -> Buffer:
        """Return up to `length` bytes from `position`, fewer only at the end of the file."""
        file = self._files.get(path) or self._open(path)
        file.used = True
        length = min(length, file.size - position)
        if length <= 0:
            return b""
        try:
            data = os.pread(file.descriptor, length, position)
            while len(data) < length:
                more = os.pread(file.descriptor, length - len(data), position + len(data))
                if not more:
                    raise StorageError(f"{path}: ends at {position + len(data)}, before its {file.size} bytes")
                data += more
        except OSError as error:
            raise _refusal(path, error) from error
        return data

    def size(self, path: str) -> int:
        """Return the length in bytes, or 0 if the file does not exist."""
        file = self._files.get(path)
        if file is not None:
            return file.size
        try:
            return self._place(path).stat().st_size
        except FileNotFoundError:
            return 0
        except OSError as error:
            raise _refusal(path, error) from error

    def truncate(self, path: str, length: int) -> None:
        """Cut the file to `length` bytes."""
        file = self._files.get(path) or self._open(path)
        if length >= file.size:
            return
        try:
            os.ftruncate(file.descriptor, length)
        except OSError as error:
            raise _refusal(path, error) from error
        file.size = length
        self._unsynced.add_file(path)

    def replace(self, path: str, data: Buffer) -> None:
        """Replace the content of a file. After a power cut the file has its whole old or its whole new content."""
        self._replaced += 1
        suffix = f"~{self._replaced}~{crc32c(data):08x}"
        target = self._root / (path + suffix)
        try:
            self._make_folder(path)
            target.write_bytes(data)
        except OSError as error:
            with contextlib.suppress(OSError):
                target.unlink(missing_ok=True)
            raise _refusal(path, error) from error
        self._close(path)
        older = self._replacements.get(path)
        if older is not None and older != self._syncing.get(path):  # effects may wait for the sync of the older content
            self._drop(path + older)
        self._replacements[path] = suffix
        self._unsynced.add_file(path)
        self._unsynced.add_name(path)

    def remove(self, path: str) -> None:
        """Delete a file, if it exists."""
        try:
            (self._root / path).unlink(missing_ok=True)
            for suffixes in (self._syncing, self._replacements):
                if path in suffixes:
                    (self._root / (path + suffixes[path])).unlink(missing_ok=True)
                    del suffixes[path]
        except OSError as error:
            raise _refusal(path, error) from error
        self._close(path)
        self._unsynced.discard_file(path)
        self._name_gone(path)

    def rename(self, path: str, target: str) -> None:
        """Move a file or a whole folder. A file replaces the file at `target`; a folder needs a `target` that does not exist."""
        source, destination = self._root / path, self._root / target
        try:
            if source.is_dir() and destination.exists():
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
            source.stat()  # a missing source must not leave a new folder behind
            moved = self._files_in(path) if source.is_dir() else [path]
            self._make_folder(target)
            source.replace(destination)
        except OSError as error:
            raise _refusal(path, error) from error
        self._close(target)
        self._unsynced.discard_file(target)
        for old in moved:
            self._move(old, target + old[len(path) :])
        self._unsynced.add_name(target)
        self._name_gone(path)

    def list(self, folder: str) -> list[str]:
        """Return the sorted names in `folder` (`""` is the root). Names of folders end with `/`."""
        try:
            with os.scandir(self._root / folder) as entries:
                names = {entry.name + "/" if entry.is_dir() else entry.name for entry in entries}
        except (FileNotFoundError, NotADirectoryError):
            return []
        except OSError as error:
            raise _refusal(folder, error) from error
        if self._replacements:
            names = {match[1] if (match := _REPLACEMENT.fullmatch(name)) else name for name in names}
        return sorted(name for name in names if folder or name.rstrip("/") not in OWN)

    def mark_dirty(self, path: str) -> None:
        """Let the next sync cover this file, its bytes and its name, although an earlier process wrote them."""
        self._unsynced.add_file(path)
        self._unsynced.add_name(path, levels=2)

    def sync_all(self) -> None:
        """Make all writes durable, including those of running syncs. Raises `SyncFailed`."""
        for running in self._running:
            running.run()
        sync = self.begin_sync()
        sync.run()
        self.end_sync()

    def begin_sync(self, folder: str = "", *, without: str | None = None) -> Sync:
        """Begin a sync of all writes until now, of one top-level folder, or of all `without` one."""
        files, folders = self._unsynced.take(folder, without)
        sync = Sync(self._threads)
        self._running.append(sync)
        for path in files:
            suffix = self._replacements.get(path, "")
            if suffix:
                if self._syncing.get(path, suffix) != suffix:  # `sync_all` has just repeated the running sync
                    self._put_in_place(path, self._syncing.pop(path))
                self._syncing[path] = suffix
                sync.replaced.append((path, suffix))
            file = self._files.get(path)
            if file is not None:
                file.dirty = False
            # A pinned file cannot be closed. If all were pinned, the next file would exceed the limit of descriptors.
            if file is None or self._pins >= self._limit // 2:
                sync.paths.append(f"{self._root}/{path}{suffix}")
            else:
                file.pins += 1
                self._pins += 1
                sync.files.append(file)
        sync.paths += [f"{self._root}/{path}" for path in folders]
        return sync

    def end_sync(self, sync: Sync | None = None) -> bool:
        """End a sync after it has succeeded or failed. Return whether that is done; if not, call it again.

        Without an argument, it ends the newest sync completely.
        """
        if sync is None:
            while self._running and not self.end_sync(self._running[-1]):
                pass
            return True
        while sync.files:
            file = sync.files.pop()
            file.pins -= 1
            self._pins -= 1
            if file.gone and not file.pins:
                self._gone -= 1
                os.close(file.descriptor)
        for _ in range(min(len(sync.replaced), MOST_RENAMED)):
            path, suffix = sync.replaced.pop()
            if self._syncing.get(path) == suffix:
                del self._syncing[path]
                if sync.succeeded:
                    self._put_in_place(path, suffix)
                elif self._replacements.get(path) != suffix:
                    self._drop(path + suffix)
        if not sync.replaced:
            self._running.remove(sync)
        return not sync.replaced

    def close(self) -> None:
        """Close every descriptor. Nothing is synced."""
        for path in list(self._files):
            self._close(path)

    def _place(self, path: str) -> Path:
        """Return the path of the newest content of a file."""
        return self._root / (path + self._replacements.get(path, ""))

    def _put_in_place(self, path: str, suffix: str) -> None:
        """Rename durable new content to its final name. If that fails, a later start does it."""
        with contextlib.suppress(OSError):
            (self._root / (path + suffix)).replace(self._root / path)
            if self._replacements.get(path) == suffix:
                del self._replacements[path]

    def _drop(self, name: str) -> None:
        """Delete content that was replaced before it was durable. If it stays, its smaller number shows that it is older."""
        with contextlib.suppress(OSError):
            (self._root / name).unlink()

    def _files_in(self, folder: str) -> Iterable[str]:
        """Return the paths of the files in a folder and below it."""
        found: list[str] = []
        for name in self.list(folder):
            found += self._files_in(f"{folder}/{name[:-1]}") if name.endswith("/") else [f"{folder}/{name}"]
        return found

    def _move(self, old: str, new: str) -> None:
        """Note that a file has another path."""
        if old in self._files:
            self._files[new] = self._files.pop(old)
            self._files[new].path = new
        if old in self._replacements:
            self._replacements[new] = self._replacements.pop(old)
        syncing = self._syncing.pop(old, None)  # the running sync knows only the old path
        if syncing is not None and syncing != self._replacements.get(new):
            self._put_in_place(new, syncing)
        if self._unsynced.discard_file(old) or syncing is not None:
            self._unsynced.add_file(new)
        self._unsynced.add_name(new)

    def _open(self, path: str, *, create: bool = False) -> _File:
        """Open a file. If too many are open, close another one first."""
        if len(self._files) + self._gone >= self._limit:
            self._close_one()
        target = self._place(path)
        flags = os.O_RDWR | os.O_CLOEXEC
        try:
            try:
                descriptor = os.open(target, flags)
            except FileNotFoundError:
                if not create:
                    raise
                self._make_folder(path)
                descriptor = os.open(target, flags | os.O_CREAT | os.O_EXCL, 0o644)
                self._unsynced.add_name(path)
            file = self._files[path] = _File(path, descriptor, os.fstat(descriptor).st_size)
        except OSError as error:
            raise _refusal(path, error) from error
        return file

    def _close_one(self) -> None:
        """Close a file that was not used recently. The next sync opens it again if it has unsynced writes."""
        for _ in range(2 * len(self._files)):
            path, file = next(iter(self._files.items()))
            if not file.used and not file.pins:
                self._close(path)
                return
            file.used = False
            self._files.move_to_end(path)

    def _close(self, path: str) -> None:
        """Close the descriptor of `path` if it is open. If a sync uses it, `end_sync` closes it."""
        file = self._files.pop(path, None)
        if file is None:
            return
        if file.pins:
            file.gone = True
            self._gone += 1
        else:
            os.close(file.descriptor)

    def _undo(self, file: _File) -> None:
        """Remove the bytes of a failed append. If that fails too, they are after the tracked size and never read."""
        with contextlib.suppress(OSError):
            os.ftruncate(file.descriptor, file.size)

    def _make_folder(self, path: str) -> None:
        """Create the folder of a path, and its parents. The next sync covers their names."""
        folder, missing = (self._root / path).parent, []
        while not folder.is_dir():
            missing.append(folder)
            folder = folder.parent
        if missing:
            self._unsynced.add_name(path, levels=1 + len(missing))
        for new in reversed(missing):
            new.mkdir()

    def _name_gone(self, path: str) -> None:
        """Note that a name is gone, and remove its folder if that is empty now."""
        self._unsynced.add_name(path)
        if "/" in path:
            with contextlib.suppress(OSError):
                (self._root / path).parent.rmdir()
                self._unsynced.add_name(path, levels=2)


def replacements(folder: Path, names: list[str]) -> list[tuple[str, str | None]]:
    """Return the unfinished replacements in a folder, the oldest first. Each has its final name, or None if it is incomplete."""
    found = sorted(filter(None, map(_REPLACEMENT.fullmatch, names)), key=lambda match: int(match[2]))
    return [
        (match[0], match[1] if crc32c((folder / match[0]).read_bytes()) == int(match[3], 16) else None)
        for match in found
    ]


def _finish_replacements(root: Path, threads: _Threads) -> None:
    """Finish the replacements of the last process: if the new content is complete, it replaces the old content."""
    found = [(Path(place), *one) for place, _, names in os.walk(root) for one in replacements(Path(place), names)]
    threads.sync(str(folder / name) for folder, name, target in found if target is not None)
    for folder, name, target in found:
        if target is None:
            (folder / name).unlink()
        else:
            (folder / name).replace(folder / target)
    threads.sync({str(folder) for folder, _, _ in found})


def _sync_each(left: deque[tuple[int, _File | str]]) -> dict[int, SyncFailed]:
    """Sync numbered files until none is left, or return the first failure. Several threads may do this with the same queue."""
    while True:
        try:
            number, target = left.popleft()
        except IndexError:
            return {}
        try:
            if isinstance(target, str):
                _sync_path(target)
            else:
                _sync_descriptor(target.descriptor, target.path)
        except SyncFailed as failure:
            return {number: failure}


def _sync_path(path: str) -> None:
    """Sync a file, or the names in a folder. A deleted file needs no sync."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    except OSError as error:
        raise SyncFailed(f"{path}: {error.strerror}") from error
    try:
        _sync_descriptor(descriptor, path)
    finally:
        os.close(descriptor)


def _sync_descriptor(descriptor: int, path: str) -> None:
    try:
        os.fsync(descriptor)
    except OSError as error:
        raise SyncFailed(f"{path}: {error.strerror}") from error


def _write_all(descriptor: int, data: memoryview, position: int) -> None:
    """Write all of `data`. One call may write less, if the disk is nearly full or `data` is larger than 2 GiB."""
    while data:
        written = os.pwrite(descriptor, data, position)
        data = data[written:]
        position += written


def _refusal(path: str, error: OSError) -> StorageError:
    kind = StorageFull if error.errno in FULL else StorageError
    return kind(f"{path}: {error.strerror}")
