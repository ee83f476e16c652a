"""Tells the next process about a truncation that is not durable yet.

The next append must wait for the sync of a truncation, or a power cut could mix old and new records. A process that starts after a kill
sees the truncated files, and cannot see that the disk still has the old ones. So an empty file exists from before the truncation until
after its sync, and a recovery that finds it syncs the log first. The file itself needs no sync, because a kill loses nothing.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from tautolog.core.runtime.ports import Storage, StorageError, WhenDurable

FILE: Final = "truncating"


class CutMark:
    """The file in the folder of one log."""

    def __init__(self, storage: Storage, folder: str, when_durable: WhenDurable) -> None:
        self._storage = storage
        self._path = f"{folder}/{FILE}"
        self._when_durable = when_durable
        self._number = 0

    def set(self, *, syncs: int = 1) -> None:
        """Create the file for this many syncs. Raises `StorageError`."""
        self._storage.append(self._path, b"")
        self._number += 1
        self._when_durable(partial(self._synced, self._number, syncs - 1))

    def abandon(self) -> None:
        """Leave the file to the next recovery."""
        self._number += 1

    def _synced(self, number: int, syncs: int) -> None:
        if number != self._number:
            return
        if syncs:
            self._when_durable(partial(self._synced, number, syncs - 1))
        else:
            with suppress(StorageError):  # then the next recovery syncs once without need
                self._storage.remove(self._path)
