"""Knows the index files that a power cut may tear.

A checkpoint refers only to synced index files, so a damaged one is usually a bug. But a log also builds a missing index of an old segment
again, and saves it without a checkpoint (`tautolog.core.log.corruption.reindexing`). A power cut may tear such a file until it is synced. If its
process is killed first, no later one syncs it. The log must only notice the damage, whenever it next needs this index.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import pairwise

from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import INDEX, LOG, TIMEINDEX
from tautolog.sim.disk import Event, SimDisk


class RebuiltIndexes:
    """Observes one disk. `logs` returns the logs of its present process."""

    def __init__(self, disk: SimDisk, logs: Callable[[], Iterable[Log]]) -> None:
        self._disk = disk
        self._logs = logs
        self._written: dict[str, bytes] = {}
        """The index files of old segments, each with the bytes that are not known to be durable."""
        disk.observers.append(self._observe)

    def explains(self, text: str) -> bool:
        """Whether this line of a log reports the damage of such a file.

        Only the offset index may be torn. The time index must be durable before it, because the loss of its last entries looks like no damage.
        """
        segment = text.removesuffix(f"{LOG}: index damaged, rebuilt")
        return segment + INDEX in self._written and segment + TIMEINDEX not in self._written

    def _observe(self, event: Event, path: str) -> None:
        if event in {"create", "truncate"} and path.endswith((INDEX, TIMEINDEX)):
            if self._is_old(path.rpartition(".")[0] + LOG):
                self._written[path] = self._content(path)
            else:
                self._written.pop(path, None)
        elif event == "fsync" and path in self._written and self._content(path).startswith(self._written[path]):
            del self._written[path]  # but a sync does not mend a file that is torn already

    def _is_old(self, log_path: str) -> bool:
        """Whether the segment is complete, and below the recovery point."""
        return any(
            segment.log_path == log_path and following.base_offset <= log.checkpoints.recovery_point
            for log in self._logs()
            if log_path.startswith(log.folder)
            for segment, following in pairwise(log.segments)
        )

    def _content(self, path: str) -> bytes:
        with self._disk.without_faults():
            size = self._disk.size(path)
            return bytes(self._disk.read(path, 0, size)) if size else b""
