"""The changes that a repair makes to a log. `core/repair/` finds intact copies of the corrupt batches, and decides between two ways.

If the copies are the original bytes, it overwrites the corrupt range in place. Otherwise, for example because the other replica has
compacted its log differently, it writes whole segments again, and replaces the old ones (`Swaps.swapping_together`).
"""

from __future__ import annotations

from collections.abc import Mapping

import attrs

from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.compaction.compactor import Compactor
from tautolog.core.log.corruption.derived import DerivedState
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Segment
from tautolog.protocol.messages._base import Buffer


@attrs.define(eq=False)
class LogRepair:
    """The repairs of one log. The caller first suspends compaction, which uses the same files (`Compactor.suspend`)."""

    _local: LocalLog
    _checkpoints: Checkpoints
    _compaction: Compactor
    _derived: DerivedState
    overwritten_bytes: int = 0

    @property
    def in_progress(self) -> bool:
        """Whether a repair is using the files."""
        return self._compaction.is_suspended

    def overwrite(self, segment: Segment, position: int, data: Buffer) -> None:
        """Write the original batches over corrupt bytes. A segment that has lost its end grows again."""
        self._local.storage.overwrite(segment.log_path, position, data)
        self.overwritten_bytes += len(data)
        grown = max(position + len(data) - segment.size, 0)
        segment.size += grown
        segment.lacks_entries |= grown > 0
        self._local.size_bytes += grown
        # These timestamps may have come from a corrupt header.
        segment.forget_first_timestamp()
        self._local.reader.peaks.clear()

    def may_replace(self, segment: Segment) -> bool:
        """Whether a segment is before that of the recovery point, in which the checkpoint has a position."""
        return segment.base_offset < self._checkpoints.written.segment

    def expect_copies(self, offset: int, epochs: Mapping[int, int]) -> None:
        """Prepare for batches of another replica from `offset` on. `epochs` has the first offset of each of their leader epochs."""
        self._derived.forget_progress()
        self._local.include_epochs(epochs)
        self._checkpoints.write_epochs()
        self._compaction.clean_again_from(offset)
