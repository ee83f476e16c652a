"""The snapshots of a log: files with the states of its producers at an offset. Recovery reads the batches after the newest one only.

So after a crash, a broker recognises the retries of an idempotent producer, even if retention has deleted the original batch. Only a
power cut during this deletion can make it forget the producer, or the loss of files while the broker is down:

* Without the snapshots, it forgets the producers whose batches are all missing, deleted, or only in the object store.
  A replica with followers that loses its last segments removes their snapshots, with the same result. Until the next
  snapshot, a truncation and a crash also make it forget the producers whose batches were deleted meanwhile.
* If the start offset lies inside a segment that went missing, and no snapshot from before that loss is newer than the
  start offset, it forgets the producers of deleted batches even if the segment returns.
* A sole replica of a tiered log forgets those in the object store if it loses its first and its last segments with the
  snapshots before the last ones, and its end is given up without another restart.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Container, Iterable

from tautolog.core.log.producers.states import ProducerStates, without_aborted
from tautolog.core.log.segments.segment import SNAPSHOT, file_name
from tautolog.core.runtime.ports import Storage


class Snapshots:
    """The snapshots in one folder, by their `offsets`. `newest` was written last, or is -1. It is current unless `ProducerStates.changed`."""

    def __init__(self, storage: Storage, folder: str, offsets: Iterable[int] = (), newest: int = -1) -> None:
        self.offsets = list(offsets)
        self.newest = newest
        self._storage = storage
        self._folder = folder

    def write(self, offset: int, producers: ProducerStates) -> None:
        """Write the states at this offset."""
        self._storage.replace(self._path(offset), producers.encode())
        producers.changed = False
        self.newest = offset
        if offset not in self.offsets:
            insort(self.offsets, offset)

    def remove_old(self, end_offset: int, needed: int, others: Container[int] = ()) -> None:
        """Delete all snapshots but the last two, `others`, and `needed`, which belongs to a checkpoint that a power cut may bring back.

        `needed` can be older than the last two, because a cancelled checkpoint leaves its snapshot behind.
        """
        valid = sorted(offset for offset in self.offsets if offset <= end_offset)
        kept = {offset for offset in valid if offset == needed or offset in others or offset in valid[-2:]}
        self.remove(offset for offset in self.offsets if offset not in kept)

    def remove_below(self, first_offset: int) -> None:
        """Delete the snapshots that the log cannot continue, because its first segment begins later."""
        self.remove(offset for offset in self.offsets if offset < first_offset)

    def remove_above(self, end_offset: int) -> None:
        """Delete the snapshots of batches that a truncation will remove."""
        self.remove(offset for offset in self.offsets if offset > end_offset)

    def remove(self, offsets: Iterable[int]) -> None:
        """Delete the files of these offsets."""
        for offset in list(offsets):
            self._storage.remove(self._path(offset))
            if offset in self.offsets:
                self.offsets.remove(offset)

    def missing(self) -> list[int]:
        """Return the offsets whose files somebody has removed."""
        return [offset for offset in self.offsets if not self._storage.named_size(self._path(offset))]

    def forget_aborted(self, markers: set[int]) -> None:
        """Remove aborted transactions with these markers from all snapshots."""
        for offset in self.offsets:
            path = self._path(offset)
            content = without_aborted(self._storage.read(path, 0, self._storage.size(path)), markers)
            if content is not None:
                self._storage.replace(path, content)

    def _path(self, offset: int) -> str:
        return file_name(self._folder, offset, SNAPSHOT)
