"""What was observed of one partition: the states of its replicas, and the decisions of the controller."""

from __future__ import annotations

from typing import NamedTuple

import attrs

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.sim.losses import Cause


class ReplicaView(NamedTuple):
    """The state of a replica after a change."""

    time_ns: int
    node_id: int
    process: int
    """Counts the starts of this broker."""
    metadata_end: int
    """How much of the metadata log the broker has applied."""
    leader: int
    epoch: int
    partition_epoch: int
    min_isr: int
    start: int
    """Retention has deleted the records below it, or compaction has removed them before this replica got its copy."""
    end: int
    high_watermark: int
    epochs: tuple[tuple[int, int], ...]
    """Each leader epoch of the log, and its first offset."""
    counted: tuple[tuple[int, int], ...] = ()
    """On a leader: each follower whose position it knows, with the broker epoch of that fetch."""
    proposal: tuple[int, ...] | None = None
    faults: Cause = Cause(0)
    """The kinds of faults that have changed the files of this replica."""
    syncs_always: bool = False
    """Whether the broker syncs its records before it acknowledges them."""

    @property
    def is_damaged(self) -> bool:
        """Whether a fault has changed these files in a way that the registration of the broker does not show."""
        return bool(self.faults) and bool(self.faults & ~(Cause.POWER_CUT | Cause.WIPE))

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of a record of this log."""
        for epoch, first_offset in reversed(self.epochs):
            if first_offset <= offset:
                return epoch
        return NO_EPOCH

    def has(self, offset: int, epoch: int) -> bool:
        """Whether the log has this record."""
        return self.start <= offset < self.end and self.epoch_at(offset) == epoch


class Registration(NamedTuple):
    """A process of a broker has got its broker epoch."""

    node_id: int
    process: int
    broker_epoch: int


class Decision(NamedTuple):
    """The state of a partition and its brokers after a committed batch of the metadata log."""

    time_ns: int
    node_id: int
    """The controller."""
    metadata_end: int
    replicas: frozenset[int]
    isr: frozenset[int]
    elr: frozenset[int]
    leader: int
    epoch: int
    partition_epoch: int
    min_isr: int
    active: frozenset[int]
    """The replicas whose brokers are neither fenced nor shutting down."""
    registered: tuple[Registration, ...] = ()
    without_disk: frozenset[int] = frozenset()
    """The replicas whose brokers have reported that their disks do not work."""
    crashed: frozenset[int] = frozenset()
    """The replicas that an election by the logs trusts, although they are not eligible (`Doubts.crashed`)."""
    by_logs: bool = False
    """Whether a comparison of the logs has chosen this leader."""
    unclean: bool = False
    """Whether a config or an operator has allowed an unclean election."""


@attrs.define(eq=False)
class PartitionHistory:
    """Both lists are in the order of time."""

    topic: str
    index: int
    views: list[ReplicaView] = attrs.field(factory=list)
    decisions: list[Decision] = attrs.field(factory=list)
    is_deleted: bool = False
    _leaders: dict[int, ReplicaView] = attrs.field(factory=dict)
    """The first state of the leader of each epoch."""

    def add(self, view: ReplicaView) -> None:
        """Note a change of a replica."""
        self.views.append(view)
        if view.leader == view.node_id:
            self._leaders.setdefault(view.epoch, view)

    def keeps(self, epoch: int, end: int) -> bool:
        """Whether the record before `end`, which the leader of `epoch` has written, has survived later elections."""
        # A leader that has deleted the record cannot tell.
        witnesses = [view for view in self._leaders.values() if view.epoch > epoch and view.start < end]
        return not witnesses or max(witnesses, key=lambda view: view.epoch).has(end - 1, epoch)

    def has_committed(self, epoch: int, end: int) -> bool:
        """Whether this record has ever been below a high watermark."""
        return any(view.high_watermark >= end and view.has(end - 1, epoch) for view in self.views)
