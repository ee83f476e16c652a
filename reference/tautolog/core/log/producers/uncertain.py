"""What a replay of the producers does not know, because some batches were missing or corrupt."""

from __future__ import annotations

from typing import Final, NamedTuple

from tautolog.protocol.records.batch import Batch

ANY_PRODUCER: Final = -1


class Uncertain(NamedTuple):
    """The transactional batches of a producer from `first_offset` to below `end_offset` have an unknown outcome.

    A gap gives one entry for its own offsets, with `ANY_PRODUCER`. It gives one more for each transaction that was open
    before it, because the marker may be in the gap.
    """

    producer_id: int
    first_offset: int
    end_offset: int

    def covers(self, batch: Batch) -> bool:
        """Whether this entry concerns a batch of a transaction."""
        overlaps = self.first_offset < batch.next_offset and batch.base_offset < self.end_offset
        return overlaps and self.producer_id in {ANY_PRODUCER, batch.producer_id}
