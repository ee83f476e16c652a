"""Tells the next process about a truncation that is not durable yet.

The next append must wait for the sync of a truncation, or a power cut could mix old and new records. A process that starts after a kill
sees the truncated files, and cannot see that the disk still has the old ones. So an empty file exists from before the truncation until
after its sync, and a recovery that finds it syncs the log first. The file itself needs no sync, because a kill loses nothing.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from tautolog.core.log.segments.local import LocalLog
from tautolog.core.runtime.ports import StorageError

FILE: Final = "truncating"


class TruncationMarker:
    """The marker file of one log."""

    def __init__(self, local: LocalLog) -> None:
        self._local = local
        self._generation = 0  # only the syncs of the latest truncation may remove the file

    def set(self, *, syncs: int = 1) -> None:
        """Create the file, and remove it after this many syncs. Raises `StorageError`."""
        self._local.storage.append(f"{self._local.folder}/{FILE}", b"")
        self._generation += 1
        self._remove_after(syncs, self._generation)

    def _remove_after(self, syncs: int, generation: int) -> None:
        if generation != self._generation or self._local.abandoned:
            return
        if syncs:
            self._local.when_durable(partial(self._remove_after, syncs - 1, generation))
        else:
            with suppress(StorageError):  # then the next recovery syncs once without need
                self._local.storage.remove(f"{self._local.folder}/{FILE}")
