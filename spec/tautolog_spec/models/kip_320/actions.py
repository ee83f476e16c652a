"""The relations and actions of the model of KIP-320."""

from __future__ import annotations

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    Formula,
    Sort,
    Step,
    Update,
    Variable,
    action,
    either,
    exists,
    forall,
    history,
    relation,
    when,
)

Replica = Sort("Replica")
Offset = Sort("Offset", ordered=True)
Record = Sort("Record", ordered=True)
Epoch = Sort("Epoch", ordered=True)

log = relation(
    "log", Replica, Offset, Record, Epoch, meaning="the record at this offset in the replica's log, with its epoch"
)
committed = relation("committed", Replica, Offset, meaning="the offset is below the replica's high watermark")
at = relation("at", Replica, Epoch, meaning="the replica's leader epoch, if it has one")
follows = relation(
    "follows",
    Replica,
    Replica,
    meaning="the replica that this replica believes to be the leader; a leader follows itself",
)
local_isr = relation("local_isr", Replica, Replica, meaning="the ISR that the replica last received")
written = relation("written", Record, meaning="the record has been written")
requested = relation("requested", Epoch, meaning="the controller has announced the epoch")
request_leader = relation("request_leader", Epoch, Replica, meaning="the leader in the announcement of the epoch")
request_isr = relation("request_isr", Epoch, Replica, meaning="the ISR in the announcement of the epoch")
quorum_leader = relation("quorum_leader", Replica, meaning="the leader in the quorum, if there is one")
quorum_isr = relation("quorum_isr", Replica, meaning="the ISR in the quorum")
chosen = history(
    "chosen",
    Epoch,
    Offset,
    Record,
    Epoch,
    meaning="the leader of this epoch or of an earlier one has committed the record",
)

RELATIONS = (
    *(log, committed, at, follows, local_isr, written),
    *(requested, request_leader, request_isr, quorum_leader, quorum_isr, chosen),
)


def has(replica: Variable, offset: Variable) -> Formula:
    """The replica has a record at the offset."""
    return exists(Record, Epoch, lambda record, epoch: log(replica, offset, record, epoch))


def agree(one: Variable, other: Variable, offset: Variable) -> Formula:
    """Both replicas have the same record at the offset."""
    return exists(
        Record,
        Epoch,
        lambda record, epoch: log(one, offset, record, epoch) & log(other, offset, record, epoch),
    )


def epoch_at(replica: Variable, offset: Variable, epoch: Variable) -> Formula:
    """The record at the offset has that epoch."""
    return exists(Record, lambda record: log(replica, offset, record, epoch))


def log_end(replica: Variable, offset: Variable) -> Formula:
    """The offset is the replica's log end offset."""
    return ~has(replica, offset) & forall(Offset, lambda below: (below < offset) >> has(replica, below))


def high_watermark(replica: Variable, offset: Variable) -> Formula:
    """The offset is the replica's high watermark."""
    return ~committed(replica, offset) & forall(Offset, lambda below: (below < offset) >> committed(replica, below))


def older(replica: Variable, epoch: Variable) -> Formula:
    """The replica has not reached the epoch."""
    return forall(Epoch, lambda now: at(replica, now) >> (now < epoch))


def next_epoch(epoch: Variable) -> Formula:
    """The first epoch that was not announced."""
    return ~requested(epoch) & forall(Epoch, lambda below: (below < epoch) >> requested(below))


def leads(leader: Variable, epoch: Variable) -> Formula:
    """The replica believes that it is the leader in this epoch."""
    return follows(leader, leader) & at(leader, epoch)


def is_current_leader(leader: Variable, epoch: Variable) -> Formula:
    """The replica is the leader in the quorum and knows the latest epoch.

    Its ISR changes are accepted.
    """
    latest = forall(Epoch, lambda later: (epoch < later) >> ~requested(later))
    return leads(leader, epoch) & quorum_leader(leader) & requested(epoch) & latest


def announce(epoch: Variable) -> tuple[Update, ...]:
    """The common part of every change by the controller."""
    return (requested.insert(epoch),)


@action(Replica, Epoch)
def fence_leader(replica: Variable, epoch: Variable) -> Step:
    """The controller fences the leader.

    The new epoch has no leader. The old leader leaves the ISR unless it is the last member.
    """
    last = forall(Replica, lambda other: quorum_isr(other) >> (other == replica))
    return Step(
        requires=(next_epoch(epoch), quorum_leader(replica)),
        updates=(
            *announce(epoch),
            quorum_leader.remove(replica),
            quorum_isr.remove(replica, where=lambda: ~last),
            request_isr.insert(epoch, ..., where=lambda r: quorum_isr(r) & ((r != replica) | last)),
        ),
    )


@action(Replica, Epoch)
def fence_follower(replica: Variable, epoch: Variable) -> Step:
    """The controller fences a member of the ISR."""
    return Step(
        requires=(next_epoch(epoch), ~quorum_leader(replica), quorum_isr(replica)),
        updates=(
            *announce(epoch),
            quorum_isr.remove(replica),
            request_leader.insert(epoch, ..., where=quorum_leader),
            request_isr.insert(epoch, ..., where=lambda r: quorum_isr(r) & (r != replica)),
        ),
    )


@action(Replica, Epoch)
def elect_leader(replica: Variable, epoch: Variable) -> Step:
    """The controller elects a leader from the ISR."""
    return Step(
        requires=(next_epoch(epoch), ~quorum_leader(replica), quorum_isr(replica)),
        updates=(
            *announce(epoch),
            quorum_leader.assign(..., to=lambda r: r == replica),
            request_leader.insert(epoch, replica),
            request_isr.insert(epoch, ..., where=quorum_isr),
        ),
    )


@action(Replica, Epoch)
def become_leader(leader: Variable, epoch: Variable) -> Step:
    """A replica learns that it is the leader of a later epoch.

    It also learns the ISR.
    """
    return Step(
        requires=(request_leader(epoch, leader), older(leader, epoch)),
        updates=(
            at.replace(leader, epoch),
            follows.replace(leader, leader),
            local_isr.assign(leader, ..., to=lambda r: request_isr(epoch, r)),
        ),
    )


@action(Replica, Epoch, Offset, Record)
def append(leader: Variable, epoch: Variable, offset: Variable, record: Variable) -> Step:
    """A replica that believes to be the leader appends a record from a producer."""
    fresh = ~written(record) & forall(Record, lambda below: (below < record) >> written(below))
    return Step(
        requires=(leads(leader, epoch), log_end(leader, offset), fresh),
        updates=(log.insert(leader, offset, record, epoch), written.insert(record)),
    )


@action(Replica, Replica, Epoch, Offset, Record, Epoch)
def fetch(
    follower: Variable, leader: Variable, epoch: Variable, offset: Variable, record: Variable, of: Variable
) -> Step:
    """A follower fetches the next record.

    It also learns the leader's high watermark, up to the end of its own log.
    """
    same = when(Fix.KIP_320_FENCED_HIGH_WATERMARK, at(follower, epoch))
    return Step(
        requires=(
            follower != leader,
            follows(follower, leader),
            leads(leader, epoch),
            same,
            log_end(follower, offset),
            log(leader, offset, record, of),
        ),
        updates=(
            log.insert(follower, offset, record, of),
            committed.assign(follower, ..., to=lambda o: committed(leader, o) & (o <= offset)),
        ),
    )


@action(Replica, Epoch, Offset)
def advance_high_watermark(leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader advances its high watermark: every member of its ISR follows it and has the record."""

    def caught_up(replica: Variable) -> Formula:
        fenced = when(Fix.KIP_320_FENCED_HIGH_WATERMARK, at(replica, epoch))
        return follows(replica, leader) & fenced & has(replica, offset)

    return Step(
        requires=(
            leads(leader, epoch),
            high_watermark(leader, offset),
            has(leader, offset),
            forall(Replica, lambda r: local_isr(leader, r) >> caught_up(r)),
        ),
        updates=(
            committed.insert(leader, offset),
            chosen.insert(..., offset, ..., ..., where=lambda d, x, e: (epoch <= d) & log(leader, offset, x, e)),
        ),
    )


def set_isr(leader: Variable, follower: Variable, *, member: bool) -> tuple[Update, ...]:
    """The leader changes the ISR in the quorum and its own copy of it."""
    if member:
        return (
            local_isr.insert(leader, follower),
            quorum_isr.assign(..., to=lambda r: local_isr(leader, r) | (r == follower)),
        )
    return (
        local_isr.remove(leader, follower),
        quorum_isr.assign(..., to=lambda r: local_isr(leader, r) & (r != follower)),
    )


@action(Replica, Replica, Epoch)
def shrink_isr(leader: Variable, follower: Variable, epoch: Variable) -> Step:
    """The current leader removes a follower that does not follow it or lacks a record."""
    following = follows(follower, leader) & at(follower, epoch)
    behind = exists(Offset, lambda o: has(leader, o) & ~has(follower, o))
    return Step(
        requires=(
            is_current_leader(leader, epoch),
            follower != leader,
            local_isr(leader, follower),
            ~following | behind,
        ),
        updates=set_isr(leader, follower, member=False),
    )


@action(Replica, Replica, Epoch)
def expand_isr(leader: Variable, follower: Variable, epoch: Variable) -> Step:
    """The current leader adds a follower that has all records below the high watermark.

    The high watermark has reached the leader's epoch.
    """
    # with `exists`, because the prover knows only that offsets are ordered, not that there is a first uncommitted one
    own_epoch = forall(Offset, lambda o: committed(leader, o)) | exists(
        Offset, lambda o: high_watermark(leader, o) & (has(leader, o) >> epoch_at(leader, o, epoch))
    )
    return Step(
        requires=(
            is_current_leader(leader, epoch),
            ~local_isr(leader, follower),
            follows(follower, leader),
            at(follower, epoch),
            forall(Offset, lambda o: committed(leader, o) >> has(follower, o)),
            when(Fix.ISR_AFTER_EPOCH_START, own_epoch),
        ),
        updates=set_isr(leader, follower, member=True),
    )


def learns_of_leader(follower: Variable, leader: Variable, epoch: Variable) -> Formula:
    """The follower learns of a later epoch.

    The leader that it asks must be in the same epoch.
    """
    return (
        (follower != leader)
        & request_leader(epoch, leader)
        & older(follower, epoch)
        & when(Fix.KIP_320_FENCED_TRUNCATION, leads(leader, epoch))
    )


def last_of(replica: Variable, offset: Variable) -> Formula:
    """The offset is that of the replica's last record."""
    return has(replica, offset) & forall(Offset, lambda later: (offset < later) >> ~has(replica, later))


def below_epoch_end(follower: Variable, leader: Variable, offset: Variable) -> Formula:
    """KIP-101: the leader returns the end offset of the follower's last epoch.

    If it cannot, the follower uses its high watermark.
    """
    last_epoch = exists(
        Epoch,
        Offset,
        lambda epoch, last: (
            last_of(follower, last)
            & epoch_at(follower, last, epoch)
            & either(
                exists(Offset, lambda end: last_of(leader, end) & epoch_at(leader, end, epoch) & (offset <= end)),
                exists(
                    Epoch,
                    Offset,
                    lambda larger, start: epoch_at(leader, start, larger) & (epoch < larger) & (offset < start),
                )
                & forall(
                    Epoch,
                    Offset,
                    lambda larger, start: (epoch_at(leader, start, larger) & (epoch < larger)) >> (offset < start),
                ),
                ~exists(Epoch, Offset, lambda other, where: epoch_at(leader, where, other) & (epoch <= other))
                & committed(follower, offset),
            )
        ),
    )
    return has(follower, offset) & last_epoch


def kept(follower: Variable, leader: Variable, offset: Variable) -> Formula:
    """The part of its log that a follower keeps: all records up to the last one that it has in common with the leader."""
    common = exists(Offset, lambda o: (offset <= o) & agree(follower, leader, o))
    by_epoch = when(Fix.KIP_279_EPOCH_LOOKUP, common, below_epoch_end(follower, leader, offset))
    return when(Fix.KIP_101_TRUNCATE_BY_EPOCH, by_epoch, committed(follower, offset))


@action(Replica, Replica, Epoch)
def become_follower(follower: Variable, leader: Variable, epoch: Variable) -> Step:
    """A replica becomes a follower.

    It truncates its log to the point where it matches the leader's log.
    """
    return Step(
        requires=(learns_of_leader(follower, leader, epoch),),
        updates=(
            at.replace(follower, epoch),
            follows.replace(follower, leader),
            local_isr.assign(follower, ..., to=lambda r: request_isr(epoch, r)),
            log.remove(follower, ..., ..., ..., where=lambda o, _record, _epoch: ~kept(follower, leader, o)),
            committed.remove(follower, ..., where=lambda o: ~kept(follower, leader, o)),
        ),
    )


ACTIONS = (
    *(fence_leader, fence_follower, elect_leader, become_leader, append, fetch),
    *(advance_high_watermark, shrink_isr, expand_isr, become_follower),
)
