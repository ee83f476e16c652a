"""A directory as an object store, usually a network file system that all brokers mount.

The local copy of a segment is deleted after its upload, so a put ends only when the file and all names above it are durable. A file is
written in `UPLOADS` and then renamed, so that it appears whole.

`UPLOADS` also shows that the file system is mounted. Without it each request fails. Otherwise uploads would fill the local disk below
the mount point, and the next mount would hide them.
"""

from __future__ import annotations

import _thread
import asyncio
import errno
import fcntl
import os
import secrets
import shlex
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from tautolog.common.durable import full_sync
from tautolog.core.runtime.store_calls import (
    MOST_KEYS,
    Delete,
    Get,
    ListFolders,
    ListObjects,
    NotFound,
    Page,
    Put,
    StoredObject,
    StoreOutcome,
    StoreRequest,
    Swap,
    Swapped,
    is_key,
)
from tautolog.net.disk.directory import sync_folder
from tautolog.net.stores.store import StoreError

UPLOADS: Final = ".uploads"
LOCK: Final = "lock"
"""The file in `UPLOADS` that a process locks for a `Swap`."""
ABANDONED_S: Final = 3600
"""A file in `UPLOADS` that is this old belongs to a process that has died. If not, its put fails."""
MOST_THREADS: Final = 64
"""A thread that waits for a dead file server cannot be stopped, so each timeout leaves one behind."""
MOST_LISTS: Final = 32
LIST_S: Final = 30
"""A list that is not continued within this time reads its folders again."""
_ATTEMPTS: Final = 5
_LASTING: Final = frozenset({errno.EACCES, errno.EPERM, errno.ENOTDIR, errno.EEXIST})


class DirectoryStore:
    """The store in `root`. With `create`, its first request creates the directory, but not its parent.

    With `read_only` it needs no `UPLOADS`, so it can be a copy of a bucket.
    """

    def __init__(self, root: Path, *, create: bool, read_only: bool) -> None:
        self._root = root
        self._create = create
        self._read_only = read_only
        self._threads = threading.Semaphore(MOST_THREADS)
        self._next_sweep = 0.0
        self._lists: dict[ListObjects, tuple[float, Iterator[StoredObject]]] = {}  # by their next request
        self._lists_lock = threading.Lock()

    async def execute(self, request: StoreRequest) -> StoreOutcome:
        """Carry out a request in a thread. It is no thread of a pool, because Python would wait for those at its exit."""
        if not self._threads.acquire(blocking=False):
            raise StoreError("the file system is not responding")
        future: Future[StoreOutcome] = Future()
        future.set_running_or_notify_cancel()
        _thread.start_new_thread(self._run, (request, future))  # `Thread.start` blocks the loop until the thread runs
        return await asyncio.wrap_future(future)

    def _run(self, request: StoreRequest, future: Future[StoreOutcome]) -> None:
        try:
            future.set_result(self._execute(request))
        except OSError as error:
            future.set_exception(StoreError((error.strerror or str(error)).lower(), lasting=error.errno in _LASTING))
        except Exception as error:  # noqa: BLE001  # the caller gets it
            future.set_exception(error)
        finally:
            self._threads.release()

    def _execute(self, request: StoreRequest) -> StoreOutcome:
        self._check_root()
        self._forget_old_lists()
        match request:
            case Put(key, data):
                self._put(self._root / key, data)
            case Swap():
                return self._swap(request)
            case Get(key, start, length):
                try:
                    with (self._root / key).open("rb") as file:
                        file.seek(start)
                        return file.read(length)
                except (FileNotFoundError, IsADirectoryError, NotADirectoryError):
                    return NotFound()
            case Delete(keys):
                self._delete(keys)
            case ListObjects():
                return self._list(request)
            case ListFolders(folder):
                return sorted(entry.name for _, entry in self._entries(folder) if entry.is_dir())
        return None

    def _check_root(self) -> None:
        uploads = self._root / UPLOADS
        if self._create:
            self._create = False
            if self._root.parent.exists():
                self._root.mkdir(0o700, exist_ok=True)
                uploads.mkdir(exist_ok=True)
                sync_folder(self._root)
                with suppress(PermissionError):  # then another user has created the directory
                    sync_folder(self._root.parent)
        if not (self._root if self._read_only else uploads).is_dir():
            reason = f"it has no folder {UPLOADS}" if self._root.exists() else "it does not exist"
            # Only the operator can tell a missing mount from a new disk, or from a copy without the hidden folders.
            remedy = "" if self._read_only else f"; if it is mounted, run: mkdir -p {shlex.quote(str(uploads))}"
            raise StoreError(f"{reason}, so its file system may not be mounted{remedy}")

    def _swap(self, request: Swap) -> Swapped:
        """Replace an object if it has the expected content.

        Fail instead of waiting for the lock, because a stopped process may hold the lock.
        """
        path, outcome = self._root / request.key, Swapped.YES
        with (self._root / UPLOADS / LOCK).open("ab") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise StoreError(
                    f"another process has locked {UPLOADS}/{LOCK}; if this lasts, look for a broker that hangs"
                ) from None
            except OSError:  # this file system has no locks
                outcome = Swapped.UNCHECKED
            if (path.read_bytes() if path.exists() else None) != request.expected:
                return Swapped.NO
            self._put(path, request.data)
        return outcome

    def _put(self, path: Path, data: bytes) -> None:
        self._sweep()
        temporary = self._root / UPLOADS / secrets.token_hex(16)
        try:
            with temporary.open("xb") as file:
                file.write(data)
                file.flush()
                full_sync(file.fileno())
            for attempts_left in reversed(range(_ATTEMPTS)):
                try:
                    path.parent.mkdir(parents=True, exist_ok=True)
                    temporary.replace(path)
                    break
                except (FileNotFoundError, FileExistsError):  # a deletion may remove the folder while it is empty
                    if not attempts_left:
                        raise
        except OSError:
            temporary.unlink(missing_ok=True)
            raise
        # Another process may have created a folder and died before its sync.
        for folder in path.relative_to(self._root).parents:
            sync_folder(self._root / folder)

    def _sweep(self) -> None:
        """Remove abandoned files, at the first put and then now and then."""
        if time.monotonic() >= self._next_sweep:
            self._next_sweep = time.monotonic() + ABANDONED_S / 4
            for path in (self._root / UPLOADS).iterdir():
                with suppress(OSError):
                    if path.name != LOCK and path.stat().st_mtime < time.time() - ABANDONED_S:
                        path.unlink()

    def _delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            with suppress(FileNotFoundError, NotADirectoryError):
                (self._root / key).unlink()
        for folder in {Path(key).parent for key in keys}:
            with suppress(FileNotFoundError, NotADirectoryError):
                sync_folder(self._root / folder)
            with suppress(OSError):  # it is not empty
                for empty in (folder, *folder.parents)[:-1]:
                    (self._root / empty).rmdir()

    def _list(self, request: ListObjects) -> Page:
        """A folder can only be read as a whole. If each page did that, a list would take quadratic time."""
        with self._lists_lock:
            _, rest = self._lists.pop(request, (0, self._walk(*request)))
        objects = list(islice(rest, MOST_KEYS))
        if len(objects) == MOST_KEYS:
            following = ListObjects(request.folder, objects[-1].key)
            with self._lists_lock:
                self._lists.pop(following, None)
                self._lists[following] = time.monotonic() + LIST_S, rest
        return Page(objects, len(objects) == MOST_KEYS)

    def _forget_old_lists(self) -> None:
        with self._lists_lock:
            for request, (end_s, _) in list(self._lists.items()):
                if len(self._lists) > MOST_LISTS or end_s < time.monotonic():
                    del self._lists[request]

    def _entries(self, folder: str, first: str = "") -> list[tuple[str, os.DirEntry[str]]]:
        """The entries of a folder with their keys, in the order of the keys. That of a folder ends with a slash.

        Files with a name below `first` are left out early, because most lists want only the newest of many.
        """
        try:
            with os.scandir(self._root / folder) as entries:
                found = {
                    f"{folder}/{one.name}".lstrip("/"): one
                    for one in entries
                    if (one.name >= first or one.is_dir()) and is_key(one.name)
                }
        except (FileNotFoundError, NotADirectoryError):
            return []
        found.pop(UPLOADS, None)
        return sorted((key + "/" * entry.is_dir(), entry) for key, entry in found.items())

    def _walk(self, folder: str, after: str) -> Iterator[StoredObject]:
        parent, _, name = after.rpartition("/")
        for key, entry in self._entries(folder, name if parent == folder else ""):
            if key.endswith("/"):
                if key > after or after.startswith(key):
                    yield from self._walk(key[:-1], after)
            elif key > after:
                with suppress(FileNotFoundError):
                    status = entry.stat()
                    yield StoredObject(key, status.st_size, status.st_mtime_ns // 1_000_000)
