"""When a record is committed: each replica that the controller could elect has it.

Followers send no acknowledgements. A follower fetches from the end of its log, so the offset of a fetch says that it has all records
below that offset. The leader notes these positions (`InSync.fetched`), and the smallest one among the in-sync replicas is the *high
watermark* (`InSync.committed`). The records below it are committed: consumers may read them, and a producer with `acks=all` gets its
response. Raft waits for a majority. Kafka waits for all members of a set, and takes the slow ones out of that set (`membership`).

A position counts only if the follower is in the leader's epoch (`fence`), and if its records are those of the leader
(`truncation.divergence`). `check_follower` asks both, in this order.

A follower learns the high watermark from the response to a later fetch. So it may have committed records and not know it.
"""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode


def fence(own_epoch: int, fetch_epoch: int, without: frozenset[Protection] = frozenset()) -> ErrorCode:
    """Return the error for a fetch that names another leader epoch than that of this broker (KIP-320).

    This also stops a leader that was replaced and does not know it. Its successor has left the old epoch before it begins to lead: it
    fetches no more, and ignores a late response (`Fetcher._applying`). So each position that the old leader gets from it, however late,
    covers only records that it still has. The old leader waits for that position, unless its successor was only eligible: but then it has
    too few in-sync replicas for any commit. So it commits nothing that its successor lacks.

    Model: `replication-elr`, `advance_high_watermark` and `become_follower`.
    """
    # A follower in an older epoch may still truncate for an epoch in between, so its position proves nothing.
    is_older = fetch_epoch < own_epoch
    # A follower in a newer epoch would compare its log with one that this broker may still truncate.
    is_newer = fetch_epoch > own_epoch
    if Protection.KIP_320_FENCED_HIGH_WATERMARK in without:
        is_older = False
    if Protection.KIP_320_FENCED_TRUNCATION in without:
        is_newer = False
    if is_older:
        return ErrorCode.FENCED_LEADER_EPOCH
    return ErrorCode.UNKNOWN_LEADER_EPOCH if is_newer else ErrorCode.NONE


def has_min_isr(isr: Sequence[int], replicas: Sequence[int], min_isr: int) -> bool:
    """Whether `min.insync.replicas` are in sync. A partition with fewer replicas than that needs all of them.

    The leader and the controller must agree on this: while it is false, the leader commits nothing, and the controller relies on that.
    So a leader takes a smaller ISR only from the metadata, which brings a new value of the config first (`IsrChanges._accepted`).

    Model: `replication-elr`, `advance_high_watermark` and `alter_partition`. There, `min.insync.replicas` never changes.
    """
    return len(isr) >= min(min_isr, len(replicas))


@attrs.define
class Progress:
    """What the last fetch of a follower has told its leader."""

    broker_epoch: int
    """The epoch of the follower's process that has fetched. Each start of a broker gets a higher epoch."""
    end_offset: int
    """The follower has all records below this offset."""
    caught_up_ms: int
    """The follower has all records that the leader had at this time."""
    fetched_ms: int
    leader_end: int
    """The end of the leader's log at `fetched_ms`."""


class InSync:
    """What a leader knows of its followers. Each leader epoch gets a new one, because a follower may truncate between two epochs.

    Model: `replication-elr`, `become_leader`.
    """

    def __init__(
        self,
        leader_id: int,
        replicas: Sequence[int],
        isr: Sequence[int],
        *,
        epoch_start: int,
        now_ms: int,
        without: frozenset[Protection],
    ) -> None:
        self.leader_id = leader_id
        self.replicas = replicas
        self.isr = isr
        """The in-sync replicas, as the leader has last heard them from the controller. They include the leader."""
        self.proposal: dict[int, int] | None = None
        """The in-sync replicas that the leader has asked for since, with their broker epochs (`membership.propose`)."""
        self.progress: dict[int, Progress] = {}
        """The followers that have fetched in this epoch."""
        self.epoch_start = epoch_start
        """The end of the log when this epoch began. The records below it are from earlier leaders."""
        self.began_ms = now_ms
        self.without = without

    def fetched(self, node_id: int, broker_epoch: int, offset: int, log_end: int, now_ms: int) -> None:
        """A follower fetches from `offset`, so it has all earlier records."""
        assert node_id in self.replicas, "the fetch has passed `check_follower`"
        known = self.progress.get(node_id)
        if known is None or known.broker_epoch != broker_epoch:  # a restart may have taken what it had before
            caught_up_ms = now_ms if offset >= log_end else self.began_ms
            self.progress[node_id] = Progress(broker_epoch, offset, caught_up_ms, now_ms, log_end)
            return
        if offset >= log_end:
            known.caught_up_ms = now_ms
        elif offset >= known.leader_end:
            # Under a steady load a follower never reaches the end, but it has all that the leader had at its last fetch.
            # That fetch is old if the partition was idle, and `membership.lagging` has noted a later time since.
            known.caught_up_ms = max(known.caught_up_ms, known.fetched_ms)
        known.end_offset, known.fetched_ms, known.leader_end = offset, now_ms, log_end

    @property
    def maximal(self) -> Sequence[int]:
        """The in-sync replicas, and those that the leader has proposed (KIP-497).

        The leader cannot know whether the controller has accepted its proposal yet. So a new member may already be elected, and one that
        should leave may still be. The controller can elect any of them, so a commit needs them all.

        Model: `replication-elr`, `request_isr_expansion` and `advance_high_watermark`.
        """
        proposal = self.proposal
        if Protection.ISR_MAXIMALITY in self.without:
            proposal = None
        return self.isr if proposal is None else list(dict.fromkeys([*self.isr, *proposal]))

    def committed(self, log_end: int, min_isr: int) -> int:
        """Return the offset below which the leader may commit all records now. If that is above the high watermark, it is the new one.

        Model: `replication-elr`, `advance_high_watermark`.
        """
        # A replica that leaves too small an ISR stays eligible (`elections.eligible`), although the leader no longer waits for it. It
        # keeps having all committed records only because there are no new ones, not even those with `acks=1` (KIP-966).
        may_commit = has_min_isr(self.isr, self.replicas, min_isr)
        if Protection.KIP_966_HIGH_WATERMARK_MIN_ISR in self.without:
            may_commit = True
        if not may_commit:
            return 0
        offset = log_end
        for node_id in self.maximal:
            if node_id != self.leader_id:
                # A member that has not fetched in this epoch may have any log, so none of its records counts.
                known = self.progress.get(node_id)
                offset = min(offset, 0 if known is None else known.end_offset)
        return offset

    def update(self, replicas: Sequence[int], isr: Sequence[int]) -> None:
        """The controller has changed the partition, but not its leader epoch.

        This settles the proposal: it was accepted, or it never will be, because it names an earlier state (`membership.refusal`).

        Model: `replication-elr`, `learn_partition_record`.
        """
        self.isr, self.proposal = isr, None
        self.place(replicas)

    def place(self, replicas: Sequence[int]) -> None:
        """Replace the list of replicas. A former replica deletes its log, so its position must not count if it returns."""
        self.replicas = replicas
        for node_id in [node for node in self.progress if node not in replicas]:
            del self.progress[node_id]
