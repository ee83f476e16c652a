"""The core's storage in files.

It keeps the guarantees of `tautolog.core.ports.Storage`: no call waits for the disk, a failed call changes nothing, and synced data
survives a power cut. It also decides which files stay open.

The storage tracks the size of every file. If an append fails, the file is truncated to its tracked size. If that fails too, the
bytes after the tracked size are never read, and the next append overwrites them.

`replace` writes the new content of `NAME` to another file, `NAME~NUMBER~CHECKSUM`, which is renamed to `NAME` after a sync. If the
process ends before that, the next process finds both files. It uses the new one if its checksum is right, and else the old one.

One sync may run in another thread while the event loop continues to write (`begin_sync`, `Sync.run`, `end_sync`). Only `Sync.run`
may be called in another thread.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
from pathlib import Path
from typing import Any

from tautolog.core.messages._base import Buffer
from tautolog.core.ports import StorageError, StorageFull, SyncFailed
from tautolog.core.records.crc32c import crc32c
from tautolog.net.directory import OWN

FULL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The errors of a full disk, a quota and a file size limit."""

_REPLACEMENT = re.compile(r"(.+)~(\d+)~([0-9a-f]{8})")


class _File:
    """An open file. `pins` is the number of running syncs that need its descriptor. `gone` means: close it after them."""

    __slots__ = ("descriptor", "gone", "path", "pins", "size", "used")

    def __init__(self, path: str, descriptor: int, size: int) -> None:
        self.path = path
        self.descriptor = descriptor
        self.size = size
        self.used = True
        self.pins = 0
        self.gone = False


class Sync:
    """Makes all writes before its start durable: in open files, in closed files, and in folders."""

    __slots__ = ("closed", "files", "folders", "replaced", "succeeded")

    def __init__(self, folders: list[Path]) -> None:
        self.files: list[_File] = []
        self.closed: list[Path] = []
        self.folders = folders
        self.replaced: dict[str, str] = {}
        self.succeeded = False

    def run(self) -> None:
        """Run the sync, in any thread. Raises `SyncFailed`."""
        for file in self.files:
            _sync_descriptor(file.descriptor, file.path)
        for path in (*self.closed, *self.folders):
            _sync_path(path)
        self.succeeded = True


class FileStorage:
    """A `Storage` under `root`, with at most `descriptors` files open."""

    def __init__(self, root: Path, *, descriptors: int = 256) -> None:
        self._root = root
        self._limit = max(descriptors, 8)
        self._files: dict[str, _File] = {}
        self._replacements: dict[str, str] = {}  # path -> the suffix of its newest content, until that is durable
        self._replaced = 0
        self._dirty: dict[str, None] = {}
        self._folders: dict[Path, None] = {}
        self._running: Sync | None = None
        _finish_replacements(root)

    @property
    def dirty(self) -> bool:
        """Whether anything was written that no sync has begun to cover."""
        return bool(self._dirty or self._folders)

    def dirty_in(self, folder: str) -> bool:
        """The same for one top-level folder."""
        inside = f"{folder}/"
        return self._root / folder in self._folders or any(path.startswith(inside) for path in self._dirty)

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
        self._dirty[path] = None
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
        self._dirty[path] = None

    def replace(self, path: str, data: Buffer) -> None:
        """Replace the content of a file. After a power cut the file has its whole old or its whole new content."""
        self._replaced += 1
        suffix = f"~{self._replaced}~{crc32c(data):08x}"
        target = self._root / (path + suffix)
        try:
            self._make_folder(target.parent)
            target.write_bytes(data)
        except OSError as error:
            with contextlib.suppress(OSError):
                target.unlink(missing_ok=True)
            raise _refusal(path, error) from error
        self._close(path)
        older = self._place(path)
        if path in self._replacements:
            with contextlib.suppress(OSError):  # if it stays, its smaller number shows that it is older
                older.unlink()
        self._replacements[path] = suffix
        self._dirty[path] = None
        self._folders[target.parent] = None

    def remove(self, path: str) -> None:
        """Delete a file, if it exists."""
        target = self._root / path
        try:
            target.unlink(missing_ok=True)
            if path in self._replacements:
                self._place(path).unlink(missing_ok=True)
                del self._replacements[path]
        except OSError as error:
            raise _refusal(path, error) from error
        self._close(path)
        self._dirty.pop(path, None)
        self._folders[target.parent] = None
        self._remove_folder(target.parent)

    def rename(self, path: str, target: str) -> None:
        """Move a file or a whole folder. A file replaces the file at `target`; a folder needs a `target` that does not exist."""
        source, destination = self._root / path, self._root / target
        try:
            if source.is_dir() and destination.exists():
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
            source.stat()  # a missing source must not leave a new folder behind
            self._make_folder(destination.parent)
            source.replace(destination)
        except OSError as error:
            raise _refusal(path, error) from error
        self._close(target)
        self._dirty.pop(target, None)
        for known in (self._files, self._dirty, self._replacements):
            _move_keys(known, path, target)
        for name, file in self._files.items():
            file.path = name
        for folder in [folder for folder in self._folders if folder == source or source in folder.parents]:
            del self._folders[folder]
        self._folders |= dict.fromkeys((source.parent, destination.parent))
        if destination.is_dir():
            self._folders[destination] = None
        self._remove_folder(source.parent)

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
        self._dirty[path] = None
        self._folders |= dict.fromkeys(((self._root / path).parent, self._root))

    def sync_all(self) -> None:
        """Make all writes durable, including those of a running sync. Raises `SyncFailed`."""
        running = self._running
        if running is not None:
            running.run()
        self.begin_sync().run()
        self.end_sync()
        self._running = running

    def begin_sync(self, folder: str = "") -> Sync:
        """Begin a sync of all writes until now, or of one top-level folder. There can be only one sync until `end_sync`."""
        inside = f"{folder}/" if folder else ""
        paths = [path for path in self._dirty if path.startswith(inside)]
        above = self._root / folder
        folders = [known for known in self._folders if above in (known, *known.parents) or known == self._root]
        self._running = sync = Sync(folders)
        for path in paths:
            del self._dirty[path]
            file = self._files.get(path)
            if path in self._replacements:
                sync.replaced[path] = self._replacements[path]
            if file is None:
                sync.closed.append(self._place(path))
            else:
                file.pins += 1
                sync.files.append(file)
        for known in folders:
            del self._folders[known]
        return sync

    def end_sync(self) -> None:
        """End the running sync after it has succeeded or failed."""
        sync, self._running = self._running, None
        if sync is None:
            return
        for file in sync.files:
            file.pins -= 1
            if file.gone and not file.pins:
                os.close(file.descriptor)
        if sync.succeeded:
            for path, suffix in sync.replaced.items():
                self._put_in_place(path, suffix)

    def close(self) -> None:
        """Close every descriptor. Nothing is synced."""
        for path in list(self._files):
            self._close(path)

    def _place(self, path: str) -> Path:
        """Return the path of the newest content of a file."""
        return self._root / (path + self._replacements.get(path, ""))

    def _put_in_place(self, path: str, suffix: str | None) -> None:
        """Rename durable new content to its final name, unless there is newer content. If that fails, a later start does it."""
        if suffix is not None and self._replacements.get(path) == suffix:
            with contextlib.suppress(OSError):
                (self._root / (path + suffix)).replace(self._root / path)
                del self._replacements[path]

    def _open(self, path: str, *, create: bool = False) -> _File:
        """Open a file. If too many are open, close another one first."""
        if len(self._files) >= self._limit:
            self._close_one()
        target = self._place(path)
        flags = os.O_RDWR | os.O_CLOEXEC
        try:
            try:
                descriptor = os.open(target, flags)
            except FileNotFoundError:
                if not create:
                    raise
                self._make_folder(target.parent)
                descriptor = os.open(target, flags | os.O_CREAT | os.O_EXCL, 0o644)
                self._folders[target.parent] = None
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
            del self._files[path]
            self._files[path] = file

    def _close(self, path: str) -> None:
        """Close the descriptor of `path` if it is open. If a sync uses it, `end_sync` closes it."""
        file = self._files.pop(path, None)
        if file is None:
            return
        if file.pins:
            file.gone = True
        else:
            os.close(file.descriptor)

    def _undo(self, file: _File) -> None:
        """Remove the bytes of a failed append. If that fails too, they are after the tracked size and never read."""
        with contextlib.suppress(OSError):
            os.ftruncate(file.descriptor, file.size)

    def _make_folder(self, folder: Path) -> None:
        """Create a folder and its parents. The next sync covers their names."""
        missing = []
        while not folder.is_dir():
            missing.append(folder)
            folder = folder.parent
        for new in reversed(missing):
            new.mkdir()
            self._folders[new.parent] = None

    def _remove_folder(self, folder: Path) -> None:
        """Remove a folder if it is empty."""
        if folder == self._root:
            return
        with contextlib.suppress(OSError):
            folder.rmdir()
            self._folders.pop(folder, None)
            self._folders[folder.parent] = None


def replacements(folder: Path, names: list[str]) -> list[tuple[str, str | None]]:
    """Return the unfinished replacements in a folder, the oldest first. Each has its final name, or None if it is incomplete."""
    found = sorted(filter(None, map(_REPLACEMENT.fullmatch, names)), key=lambda match: int(match[2]))
    return [
        (match[0], match[1] if crc32c((folder / match[0]).read_bytes()) == int(match[3], 16) else None)
        for match in found
    ]


def _finish_replacements(root: Path) -> None:
    """Finish the replacements of the last process: if the new content is complete, it replaces the old content."""
    for place, _, names in os.walk(root):
        folder = Path(place)
        found = replacements(folder, names)
        for name, target in found:
            if target is None:
                (folder / name).unlink()
            else:
                _sync_path(folder / name)
                (folder / name).replace(folder / target)
        if found:
            _sync_path(folder)


def _move_keys(known: dict[str, Any], path: str, target: str) -> None:
    """Rename the keys for `path` and everything inside it to `target`."""
    for name in [name for name in known if name == path or name.startswith(f"{path}/")]:
        known[target + name[len(path) :]] = known.pop(name)


def _sync_path(path: Path) -> None:
    """Sync a file, or the names in a folder. A deleted file needs no sync."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    except OSError as error:
        raise SyncFailed(f"{path}: {error.strerror}") from error
    try:
        _sync_descriptor(descriptor, str(path))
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
