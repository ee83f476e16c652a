"""Gives a follower that restarts at the start of this log the producers of the deleted records.

That follower never sees their batches. As a later leader without their states, it would append a retry a second time.
And if it had copied only the marker of a transaction, it would demand the sequence number 0, which is fatal for the
producer. So the start of a log is a snapshot, as in Raft: `snapshot_id` has its offset and epoch, and the tagged field
`producer_snapshot` has the states.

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
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import PartitionData

KEPT_MS: Final = 10_000
"""How long a snapshot waits for the retry of its follower."""

_Transfer: TypeAlias = tuple[Partition, int, int]
"""A partition, its leader epoch and a follower. Within that epoch a snapshot stays true, even if the start moves."""


class StartSnapshots:
    """The snapshots that followers have asked for."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._responses: dict[_Transfer, tuple[PartitionData, Timer] | None] = {}
        """Each response with its expiry, or None while it is being encoded."""

    def complete(self, partition: Partition, node_id: int, refusal: PartitionData) -> PartitionData:
        """Return a response of `check_follower`, with the producers if it names a snapshot."""
        if refusal.snapshot_id.end_offset <= 0 or not partition.log.producers.producers:
            return refusal
        transfer = partition, partition.leader_epoch, node_id
        if transfer not in self._responses:
            self._responses[transfer] = None
            what = f"the producer snapshot of {partition}"
            self._runtime.slices.start(what, self._encoding(transfer, refusal), partial(self._forget, transfer))
        if (ready := self._responses.get(transfer)) is None:
            return failed(partition.index, ErrorCode.OFFSET_NOT_AVAILABLE)
        response, expiry = ready
        expiry.cancel()
        self._forget(transfer)
        return response

    def _encoding(self, transfer: _Transfer, response: PartitionData) -> Work:
        producers = yield from transfer[0].log.producers.copying_below(response.snapshot_id.end_offset)
        yield from producers.encoding()
        response.producer_snapshot = producers.encode()
        self._responses[transfer] = response, self._runtime.after(KEPT_MS, partial(self._forget, transfer))
        yield bytes_cost(len(response.producer_snapshot))

    def _forget(self, transfer: _Transfer) -> None:
        del self._responses[transfer]
