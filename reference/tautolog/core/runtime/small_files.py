"""The small files that a node keeps in memory, such as its last vote, so that it can write them again.

A cleanup job removes the oldest files first, and these are the ones that are written only once. The node runs on
without them, but its next start needs them (`core/repair/removed_files.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from tautolog.core.runtime.ports import Storage
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages._base import Buffer


class MissingFile(NamedTuple):
    """A file that somebody has removed. `write` writes it again, or begins to, and may raise `StorageError`."""

    path: str
    write: Action


class SmallFiles:
    """The calls of `Storage` for files that are read and replaced as a whole. It remembers each file's last content."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._contents: dict[str, bytes] = {}

    def size(self, path: str) -> int:
        """See `Storage.size`."""
        return self._storage.size(path)

    def read(self, path: str, position: int, length: int) -> Buffer:
        """See `Storage.read`. The caller must read the whole file."""
        self._contents[path] = bytes(self._storage.read(path, position, length))
        return self._contents[path]

    def replace(self, path: str, data: Buffer) -> None:
        """See `Storage.replace`."""
        self._storage.replace(path, data)
        self._contents[path] = bytes(data)

    def remove(self, path: str) -> bool:
        """Delete a file, and forget its content. Return whether it existed."""
        existed = self._storage.size(path) > 0
        if existed:
            self._storage.remove(path)
        self._contents.pop(path, None)
        return existed

    def missing_files(self) -> Iterator[MissingFile]:
        """Yield the files that somebody has removed. Raises `StorageError`."""
        for path, content in self._contents.items():
            if not self._storage.named_size(path):
                yield MissingFile(path, partial(self._storage.replace, path, content))
