"""Remembers that a log has lost its end, which was synced.

The evidence is in the checkpoint or in a damaged batch, and a recovery changes both. So this file keeps it until the log has these offsets
again, or its replica is in sync without them. Until then the broker reports the loss to the controller (`partition/reports.py`).
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.ports import Storage

FILE: Final = "lost-end"


class LostEnd:
    """The log in `folder` has had the records below `offset`. That is 0 if it has lost nothing. Methods may raise `StorageError`."""

    __slots__ = ("_folder", "_storage", "offset", "set_aside_to")

    def __init__(self, storage: Storage, folder: str) -> None:
        self._storage = storage
        self._folder = folder
        self.offset = 0
        self.set_aside_to = 0
        """The end of the records that this recovery has set aside. They are not lost, and health names them as an error."""

    def load(self) -> None:
        """Read the file. If it is damaged, only an operator or another replica can end the loss."""
        path = f"{self._folder}/{FILE}"
        text = bytes(self._storage.read(path, 0, self._storage.size(path))).strip()
        self.offset = int(text) if text.isdigit() and len(text) < 19 else 2**63 - 1

    def note(self, offset: int) -> None:
        """Store a loss, and wait for the disk."""
        if offset > self.offset:
            self._storage.replace(f"{self._folder}/{FILE}", b"%d\n" % offset)
            self._storage.sync_all()
            self.offset = offset

    def forget(self) -> None:
        """The loss is over."""
        if self.offset:
            self._storage.remove(f"{self._folder}/{FILE}")
            self.offset = 0
