"""The followers of one partition during one leader epoch: their positions, and which of them are in sync.

When a follower fetches from an offset, it has all records below this offset. A record is committed when each
in-sync replica has it. Replicas that the leader has proposed to the controller count as in sync, too (`maximal`),
because the controller may have accepted them already. With fewer in-sync replicas than `min.insync.replicas`,
nothing is committed. So the replicas that left stay eligible as leaders (KIP-966).

The leader removes a follower that has not caught up for `replica.lag.time.max.ms`. It adds a follower that has all
committed records and all records of earlier epochs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import attrs

from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode


@attrs.define
class Progress:
    """The position of one follower, and the broker epoch in which it fetched."""

    broker_epoch: int
    end_offset: int
    caught_up_ms: int
    fetched_ms: int
    leader_end: int


class InSync:
    """The state during one term as the leader.

    `isr` is the set that the controller knows. `proposal` has the members that wait for its decision, with their broker epochs.
    """

    def __init__(
        self,
        node_id: int,
        replicas: Sequence[int],
        isr: Sequence[int],
        *,
        epoch_start: int,
        now_ms: int,
        without: frozenset[Protection],
    ) -> None:
        self._node_id = node_id
        self.epoch_start = epoch_start
        self._began_ms = now_ms
        self._without = without
        self.replicas = replicas
        self.isr = isr
        self.proposal: dict[int, int] | None = None
        self.progress: dict[int, Progress] = {}

    def update(self, replicas: Sequence[int], isr: Sequence[int]) -> None:
        """The controller has changed the partition within this epoch."""
        self.isr, self.proposal = isr, None
        self.place(replicas)

    def place(self, replicas: Sequence[int]) -> None:
        """Replace the list of replicas, and remove the progress of others."""
        self.replicas = replicas
        for node_id in [node for node in self.progress if node not in replicas]:
            del self.progress[node_id]

    def fences(self, error: ErrorCode) -> bool:
        """Whether a follower of another leader epoch is refused with this error. It always is (KIP-320).

        One of an older epoch may still truncate for an epoch in between, so its position must not count for a commit. One of a newer
        epoch would compare its log with one that this broker may still truncate.
        """
        if Protection.KIP_320_FENCED_HIGH_WATERMARK in self._without and error is ErrorCode.FENCED_LEADER_EPOCH:
            return False
        if Protection.KIP_320_FENCED_TRUNCATION in self._without and error is ErrorCode.UNKNOWN_LEADER_EPOCH:  # noqa: SIM103  # a switch
            return False
        return True

    @property
    def maximal(self) -> list[int]:
        """All members that the controller knows or may already have accepted. It can elect any of them, so a commit needs them all."""
        if self.proposal is None:
            return list(self.isr)
        if Protection.ISR_MAXIMALITY in self._without:
            return list(self.isr)
        return list(dict.fromkeys([*self.isr, *self.proposal]))

    def committed(self, log_end: int, min_isr: int) -> int:
        """Return the offset below which each member has all records, or -1 if nothing can be committed."""
        if len(self.isr) < min(min_isr, len(self.replicas)):
            if Protection.KIP_966_HIGH_WATERMARK_MIN_ISR in self._without:
                return self.committed(log_end, 0)
            # Also with acks=1, because the eligible replicas outside the ISR must keep having all committed records.
            return -1
        offset = log_end
        for node_id in self.maximal:
            if node_id != self._node_id:
                known = self.progress.get(node_id)
                offset = min(offset, -1 if known is None else known.end_offset)
        return offset

    def fetched(self, node_id: int, broker_epoch: int, offset: int, log_end: int, now_ms: int) -> None:
        """A follower fetches from `offset`, so it has all earlier records."""
        known = self.progress.get(node_id)
        if known is None or known.broker_epoch != broker_epoch:
            caught_up_ms = now_ms if offset >= log_end else self._began_ms
            self.progress[node_id] = Progress(broker_epoch, offset, caught_up_ms, now_ms, log_end)
            return
        if offset >= log_end:
            known.caught_up_ms = now_ms
        elif offset >= known.leader_end:
            # Under a steady load a follower never reaches the end, but it has all that its last fetch saw.
            known.caught_up_ms = known.fetched_ms
        known.end_offset, known.fetched_ms, known.leader_end = offset, now_ms, log_end

    def may_join(self, node_id: int, high_watermark: int) -> bool:
        """Return whether a follower has all committed records and all records of earlier epochs."""
        known = self.progress.get(node_id)
        if node_id in self.isr or self.proposal is not None or known is None:
            return False
        if Protection.ISR_AFTER_EPOCH_START in self._without:
            return known.end_offset >= high_watermark
        # The high watermark of a new leader may be behind that of the last one, so any record of an earlier epoch may be committed.
        return known.end_offset >= max(high_watermark, self.epoch_start)

    def lagging(self, log_end: int, now_ms: int, lag_ms: int) -> Iterator[int]:
        """Yield the members that have not caught up for `lag_ms`. A member with all records does not lag."""
        for node_id in self.isr:
            if node_id != self._node_id:
                known = self.progress.get(node_id)
                if known is not None and known.end_offset >= log_end:
                    known.caught_up_ms = now_ms
                elif now_ms - (self._began_ms if known is None else known.caught_up_ms) > lag_ms:
                    yield node_id
