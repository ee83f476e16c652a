"""Gives a follower that restarts at the start of this log the producers of the deleted records.

That follower never sees their batches. As a later leader without their states, it would append a retry a second time.
And if it had copied only the marker of a transaction, it would demand the sequence number 0, which is fatal for the
producer. So the start of a log is a snapshot, as in Raft: `snapshot_id` has its offset and epoch, and the tagged field
`producer_snapshot` has the states. Followers from before data version 6 skip both fields.

Many producers are encoded in slices. Until that is done, the follower gets an error after which it retries.
"""

from __future__ import annotations

from functools import partial
from typing import Final, TypeAlias

from tautolog.common.steps import bytes_cost
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import failed
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import PartitionData

KEPT_MS: Final = 10_000
"""How long a snapshot waits for the retry of its follower."""

_Start: TypeAlias = tuple[Partition, int, int]
"""A partition, its leader epoch and its start offset. A leader only appends, so a snapshot of these stays valid."""


class StartSnapshots:
    """The snapshots that followers have asked for."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._encoded: dict[_Start, bytes | None] = {}
        """None while the snapshot is being encoded."""

    def complete(self, partition: Partition, refusal: PartitionData) -> PartitionData:
        """Return a response of `check_follower`, with the producers if it names a snapshot."""
        if refusal.snapshot_id.end_offset <= 0 or not partition.log.producers.producers:
            return refusal
        start = partition, partition.leader_epoch, refusal.snapshot_id.end_offset
        if start not in self._encoded:
            self._encoded[start] = None
            what = f"the producer snapshot of {partition}"
            self._runtime.slices.start(what, self._encoding(start), failed=partial(self._forget, start))
        if (encoded := self._encoded.get(start)) is None:
            return failed(partition.index, ErrorCode.OFFSET_NOT_AVAILABLE)
        refusal.producer_snapshot = encoded
        return refusal

    def _encoding(self, start: _Start) -> Work:
        partition, _, offset = start
        producers = yield from partition.log.producers.copying_below(offset)
        yield from producers.encoding()
        encoded = self._encoded[start] = producers.encode()
        self._runtime.after(KEPT_MS, partial(self._forget, start))
        yield bytes_cost(len(encoded))

    def _forget(self, start: _Start) -> None:
        del self._encoded[start]
