"""Writes the server's own files in the data directory again, if somebody removes them while the node runs.

Without `meta.properties`, the next start refuses the directory. Without the lock file, a second broker can use it. The
core does not see these files, so its periodic check asks this module (`tautolog.core.repair.removed_files`).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.core.runtime.small_files import MissingFile
from tautolog.net.disk.directory import CONFIG, LAST_RUN, LOCK, MARKER, PID, REMOTE, SCHEMAS, read_marker
from tautolog.net.disk.system import REAL, System, read_file, write_all

_CHANGED_BY_OTHERS: Final = CONFIG, f"{SCHEMAS}/schemas.json"
"""An operator or the schema registry may replace these at any time, so each check reads them again."""
_NAMES: Final = MARKER, LAST_RUN, PID, REMOTE, *_CHANGED_BY_OTHERS


class OwnFiles:
    """The files in `root`, which this process has claimed. The next sync of `storage` covers those that it writes."""

    def __init__(self, root: Path, storage: Storage, system: System = REAL) -> None:
        self._root = root
        self._storage = storage
        self._system = system
        self._contents: dict[str, bytes] = {}
        self._lock_descriptor: int | None = None
        for name in _NAMES:
            self._is_missing(name)
        self._directory_id = self._stored_directory_id()

    def is_taken(self) -> bool:
        """Whether the directory has the identity of another node, which was started after its removal."""
        return self._directory_id is not None and self._stored_directory_id() not in {None, self._directory_id}

    def _stored_directory_id(self) -> str | None:
        try:
            return (read_marker(self._root, self._system) or {}).get("directory.id")
        except OSError:
            return None

    def missing_files(self) -> Iterator[MissingFile]:
        """Yield the files that somebody has removed, and remember the content of the others."""
        if self._is_missing(LOCK):
            yield MissingFile(LOCK, partial(_refusing, self._lock))
        for name in _NAMES:
            if self._is_missing(name) and name in self._contents:
                yield MissingFile(name, partial(_refusing, partial(self._write, name)))

    def _is_missing(self, name: str) -> bool:
        path = f"{self._root}/{name}"
        try:
            size = self._system.size(path)
            if size and (name in _CHANGED_BY_OTHERS or size != len(self._contents.get(name, b""))):
                self._contents[name] = read_file(self._system, path)
        except FileNotFoundError:
            return True
        except OSError:  # the next check tries again
            return False
        return False

    def _write(self, name: str) -> None:
        """Create the file in place. A rename could overwrite the one that an editor or the registry has just saved."""
        system, path = self._system, self._root / name
        if path.parent != self._root:
            with suppress(FileExistsError):
                system.mkdir(str(path.parent))
        mode = 0o600 if name == CONFIG else 0o666  # an operator may have put passwords there
        descriptor = system.open(str(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        try:
            write_all(system, descriptor, memoryview(self._contents[name]), 0)
        except OSError:
            system.unlink(str(path))  # or the next check would take this part for the file
            raise
        finally:
            system.close(descriptor)
        self._storage.mark_dirty(name)

    def _lock(self) -> None:
        """The descriptor stays open, because it holds the lock until the process ends."""
        descriptor = self._system.open(f"{self._root}/{LOCK}", os.O_RDWR | os.O_CREAT, 0o644)
        try:
            self._system.flock(descriptor)
        except OSError:
            self._system.close(descriptor)
            raise
        if self._lock_descriptor is not None:
            self._system.close(self._lock_descriptor)
        self._lock_descriptor = descriptor


def _refusing(write: Callable[[], None]) -> None:
    try:
        write()
    except OSError as error:
        raise StorageError(error.strerror) from error
