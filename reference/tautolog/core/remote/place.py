"""Notices that a node runs on a copy of its data directory.

The claim tells a copy from its original only when one of them has renewed it. If the original is stopped, the copy would be first. So a
directory remembers where it is. It counts as a copy if both its numbers and its location have changed, because each alone also changes
without a copy: the numbers on some network file systems, and the location after `mv` or in a new container.

An image of a whole disk keeps the numbers. It is noticed beside its original, where it is another device. On another machine, nothing
tells it from the disk itself.
"""

from __future__ import annotations

import json
from typing import Final, NamedTuple

from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

PATH: Final = f"{METADATA_FOLDER}/place"


class DirectoryPlace(NamedTuple):
    """Where a data directory is: its inode, and its machine and path."""

    inode: int
    location: str
    volume: int = 0
    """The id of the file system, or 0. The roots of two file systems have the same inode."""
    device: int = 0
    """The number of the device. It can change at each mount, and means nothing on another machine."""

    def is_copy_of(self, known: DirectoryPlace) -> bool:
        """Whether a directory that was at `known` can be here only as a copy."""
        if self.location == known.location:
            return False
        is_beside = self.location.partition(":")[0] == known.location.partition(":")[0]
        return (self.inode, self.volume) != (known.inode, known.volume) or (is_beside and self.device != known.device)


class Origin:
    """Compares the `place` of a node's directory with the one that it remembers. None is a node that has no store."""

    def __init__(self, runtime: Runtime, place: DirectoryPlace | None) -> None:
        self._runtime = runtime
        self._place = place
        self._known = None if place is None else self._read()
        if place is not None and self._known is None:
            runtime.after(0, self.settle)

    @property
    def is_copy(self) -> bool:
        """Whether the directory was copied since its cluster last held the claim."""
        known, place = self._known, self._place
        return known is not None and place is not None and place.is_copy_of(known)

    def settle(self) -> None:
        """Remember this place: it is the first one, or the cluster holds the claim here. After an error, the next call tries again."""
        if self._place is not None and self._place != self._known:
            try:
                self._runtime.small_files.replace(PATH, json.dumps(self._place._asdict()).encode())
            except StorageError:
                return
            self._known = self._place

    def _read(self) -> DirectoryPlace | None:
        storage = self._runtime.small_files
        try:
            size = storage.size(PATH)
            return DirectoryPlace(**json.loads(bytes(storage.read(PATH, 0, size)))) if size else None
        except (StorageError, ValueError, TypeError):
            return None
