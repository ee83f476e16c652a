"""Remembers that a log has lost its end, which was synced or committed, or that a recovery has set it aside.

The evidence is in the checkpoint, in a damaged batch, or in the high watermark before a reload, and a recovery changes all of them. So this
file keeps it until the log has these offsets again, or its replica is in sync without them. Until then the broker reports the loss to the
controller (`partition/reports.py`).
"""

from __future__ import annotations

import re
from typing import Final

from tautolog.core.runtime.ports import Storage

FILE: Final = "lost-end"
_CONTENT: Final = re.compile(rb"(\d{1,19})(?: (\d{1,19}))?")


class LostEnd:
    """The log in `folder` has had the records below `offset`. That is 0 if it has lost nothing. Methods may raise `StorageError`."""

    __slots__ = ("_folder", "_storage", "offset", "set_aside_to")

    def __init__(self, storage: Storage, folder: str) -> None:
        self._storage = storage
        self._folder = folder
        self.offset = 0
        self.set_aside_to = 0
        """The end of the records that a recovery has set aside, if they may have been acknowledged. Health names them as an error."""

    def load(self) -> None:
        """Read the file. If it is damaged, only an operator or another replica can end the loss."""
        path = f"{self._folder}/{FILE}"
        found = _CONTENT.fullmatch(bytes(self._storage.read(path, 0, self._storage.size(path))).strip())
        self.offset, self.set_aside_to = map(int, found.groups(b"0")) if found else (2**63 - 1, 0)

    @property
    def former_end(self) -> int:
        """The end that the log has had, with the lost records and those that are set aside."""
        return max(self.offset, self.set_aside_to)

    def note(self, offset: int = 0, *, set_aside_to: int = 0) -> None:
        """Store a loss, and wait for the disk."""
        ends = max(offset, self.offset), max(set_aside_to, self.set_aside_to)
        if ends != (self.offset, self.set_aside_to):
            self._storage.replace(f"{self._folder}/{FILE}", b"%d %d\n" % ends)
            self._storage.sync_all()
            self.offset, self.set_aside_to = ends

    def forget(self) -> None:
        """The loss is over."""
        if self.former_end:
            self._storage.remove(f"{self._folder}/{FILE}")
            self.offset = self.set_aside_to = 0
