"""The relations and actions of the model of voters that lose data."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    FALSE,
    TRUE,
    Formula,
    Sort,
    Step,
    Update,
    Variable,
    action,
    exists,
    forall,
    history,
    only_with,
    relation,
    rigid,
    when,
)

Replica = Sort("Replica")
Quorum = Sort("Quorum")
Value = Sort("Value")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

member = rigid("member", Replica, Quorum, meaning="the voter is in the quorum; any two quorums have a common member")
at = relation("at", Replica, Epoch, meaning="the voter's epoch, on disk")
log = relation("log", Replica, Offset, Epoch, Value, meaning="a record in the voter's log: its offset, epoch and value")
flushed = relation("flushed", Replica, Offset, meaning="the voter's record at the offset is flushed")
leads = relation("leads", Epoch, Replica, meaning="the voter was elected in the epoch")
resigned = relation("resigned", Epoch, meaning="the epoch's leader has restarted and will not lead in this epoch again")
replaced = relation("replaced", Replica, meaning="the voter has lost its disk and has a new one")
acknowledged = relation(
    "acknowledged", Epoch, Replica, Offset, meaning="the voter has acknowledged this record to the leader of the epoch"
)
chosen = relation("chosen", Offset, Epoch, Value, meaning="a leader has committed this record")

epoch_log = history("epoch_log", Epoch, Offset, Epoch, Value, meaning="the leader of the epoch had this record")
lost = history("lost", Epoch, Offset, meaning="the leader of a later epoch has no record of this epoch at the offset")
last_chosen = history("last_chosen", Offset, Epoch, Value, meaning="the committed record with the highest offset")

RELATIONS = (member, at, log, flushed, leads, resigned, replaced, acknowledged, chosen, epoch_log, lost, last_chosen)


def before(voter: Variable, epoch: Variable) -> Formula:
    """The voter has not reached the epoch."""
    return forall(Epoch, lambda e: at(voter, e) >> (e < epoch))


def not_beyond(voter: Variable, epoch: Variable) -> Formula:
    """The voter is not in a later epoch."""
    return forall(Epoch, lambda e: at(voter, e) >> (e <= epoch))


def has(voter: Variable, offset: Variable) -> Formula:
    """The voter has a record at the offset."""
    return exists(Epoch, Value, lambda e, v: log(voter, offset, e, v))


def agree(one: Variable, other: Variable, offset: Variable) -> Formula:
    """The records of both voters at the offset have the same epoch."""
    return exists(*(Epoch, Value, Value), lambda e, v, w: log(one, offset, e, v) & log(other, offset, e, w))


def log_end(voter: Variable, offset: Variable) -> Formula:
    """The offset is the voter's log end offset."""
    return ~has(voter, offset) & forall(Offset, lambda o: (o < offset) >> has(voter, o))


def up_to_date(candidate: Variable, quorum: Variable) -> Formula:
    """The candidate's log is at least as up to date as the log of each voter of the quorum."""

    def all_records(holds: Callable[[Variable, Variable], Formula]) -> Formula:
        return forall(
            *(Replica, Offset, Epoch, Value), lambda r, o, e, v: (member(r, quorum) & log(r, o, e, v)) >> holds(o, e)
        )

    return all_records(lambda _o, _e: FALSE) | exists(
        *(Offset, Epoch, Value),
        lambda p, x, w: log(candidate, p, x, w) & all_records(lambda o, e: (e < x) | ((e == x) & (o <= p))),
    )


def is_current_leader(leader: Variable, epoch: Variable) -> Formula:
    """The voter is the current leader of the epoch."""
    return leads(epoch, leader) & at(leader, epoch) & ~resigned(epoch)


@action(Replica, Epoch, Quorum)
def elect_leader(candidate: Variable, epoch: Variable, quorum: Variable) -> Step:
    """The voters of a quorum move to an epoch and elect a candidate whose log is at least as up to date as theirs."""

    def of_all(holds: Callable[[Variable], Formula]) -> Formula:
        return forall(Replica, lambda r: member(r, quorum) >> holds(r))

    return Step(
        requires=(
            member(candidate, quorum),
            of_all(lambda r: before(r, epoch)),
            when(Fix.QUORUM_VOTER_DIRECTORY_ID, of_all(lambda r: ~replaced(r))),
            when(Fix.QUORUM_UP_TO_DATE_VOTE, up_to_date(candidate, quorum)),
        ),
        updates=(
            at.assign(..., ..., to=lambda r, e: (member(r, quorum) & (e == epoch)) | (~member(r, quorum) & at(r, e))),
            leads.insert(epoch, candidate),
            epoch_log.insert(epoch, ..., ..., ..., where=lambda o, e, v: log(candidate, o, e, v)),
            lost.insert(..., ..., where=lambda e, o: (e < epoch) & ~exists(Value, lambda v: log(candidate, o, e, v))),
        ),
    )


@action(Replica, Epoch, Offset, Value)
def append(leader: Variable, epoch: Variable, offset: Variable, value: Variable) -> Step:
    """The leader appends a record.

    It does not wait for the flush.
    """
    return Step(
        requires=(is_current_leader(leader, epoch), log_end(leader, offset)),
        updates=(log.insert(leader, offset, epoch, value), epoch_log.insert(epoch, offset, epoch, value)),
    )


def fetches_from(follower: Variable, leader: Variable, epoch: Variable) -> tuple[Formula, ...]:
    """A voter that is not in a later epoch fetches from the epoch's leader."""
    return is_current_leader(leader, epoch), not_beyond(follower, epoch)


@action(Replica, Replica, Epoch, Offset, Epoch, Value)
def fetch(
    follower: Variable, leader: Variable, epoch: Variable, offset: Variable, of: Variable, value: Variable
) -> Step:
    """A follower whose last record the leader has too fetches the next record.

    It does not wait for the flush.
    """
    # with `exists`, because the prover knows only that offsets are ordered, not that each one has a previous one
    same_before = forall(Offset, lambda o: offset <= o) | exists(
        Offset, lambda o: (o < offset) & forall(Offset, lambda p: (p <= o) | (offset <= p)) & agree(follower, leader, o)
    )
    no_gap = forall(Offset, lambda o: (o < offset) >> has(follower, o))
    return Step(
        requires=(
            *fetches_from(follower, leader, epoch),
            ~has(follower, offset),
            log(leader, offset, of, value),
            when(Fix.QUORUM_LAST_FETCHED_EPOCH, same_before, no_gap),
        ),
        updates=(at.replace(follower, epoch), log.insert(follower, offset, of, value)),
    )


def truncated(voter: Variable, offset: Variable) -> tuple[Update, ...]:
    """A log is truncated to the offset."""
    return (
        log.remove(voter, ..., ..., ..., where=lambda o, _, __: offset <= o),
        flushed.remove(voter, ..., where=lambda o: offset <= o),
    )


@action(Replica, Replica, Epoch, Offset)
def truncate(follower: Variable, leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader has another record or none at an offset.

    The follower truncates its log before this offset.
    """
    return Step(
        requires=(
            *fetches_from(follower, leader, epoch),
            has(follower, offset),
            ~agree(follower, leader, offset),
        ),
        updates=(at.replace(follower, epoch), *truncated(follower, offset)),
    )


@action(Replica, Replica, Epoch, Offset)
def acknowledge(follower: Variable, leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """A follower flushes its log.

    Its next fetch tells the leader up to which offset the two logs match.
    """
    either = has(follower, offset) & has(leader, offset)
    flush = flushed.insert(follower, ..., where=lambda o: o <= offset)
    return Step(
        requires=(
            *fetches_from(follower, leader, epoch),
            follower != leader,
            when(Fix.QUORUM_LAST_FETCHED_EPOCH, agree(follower, leader, offset), either),
            when(Fix.QUORUM_VOTER_DIRECTORY_ID, ~replaced(follower)),
        ),
        updates=(
            at.replace(follower, epoch),
            acknowledged.insert(epoch, follower, offset),
            only_with(Fix.QUORUM_FLUSH_BEFORE_FETCH, flush),
        ),
    )


@action(Replica, Epoch, Offset, Epoch, Value, Quorum)
def advance_high_watermark(
    leader: Variable, epoch: Variable, offset: Variable, of: Variable, value: Variable, quorum: Variable
) -> Step:
    """The leader commits the records up to one of its own epoch that a quorum has acknowledged."""

    def counts(voter: Variable) -> Formula:
        return acknowledged(epoch, voter, offset) | (voter == leader)

    def is_last(o: Variable, e: Variable, v: Variable) -> Formula:
        known = chosen(offset, of, value)
        return (known & last_chosen(o, e, v)) | (~known & (o == offset) & (e == of) & (v == value))

    flush = flushed.insert(leader, ..., where=lambda o: o <= offset)
    return Step(
        requires=(
            is_current_leader(leader, epoch),
            log(leader, offset, of, value),
            forall(Replica, lambda r: member(r, quorum) >> counts(r)),
            when(Fix.QUORUM_COMMIT_OWN_EPOCH, of == epoch, TRUE),
        ),
        updates=(
            chosen.insert(..., ..., ..., where=lambda o, e, v: (o <= offset) & log(leader, o, e, v)),
            only_with(Fix.QUORUM_FLUSH_BEFORE_FETCH, flush),
            last_chosen.assign(..., ..., ..., to=is_last),
        ),
    )


@action(Replica, Offset)
def restart(voter: Variable, offset: Variable) -> Step:
    """A voter crashes and restarts without some of its unflushed records.

    If it was the leader, it has resigned.
    """
    resign = resigned.insert(..., where=lambda e: leads(e, voter) & at(voter, e))
    return Step(
        requires=(has(voter, offset), ~flushed(voter, offset)),
        updates=(*truncated(voter, offset), only_with(Fix.QUORUM_NO_EPOCH_RESUME, resign)),
    )


@action(Replica)
def replace_disk(voter: Variable) -> Step:
    """The disk of a voter fails, and the voter comes back with an empty one."""
    return Step(
        requires=(~replaced(voter), exists(Epoch, lambda e: at(voter, e))),
        updates=(
            at.remove(voter, ...),
            log.remove(voter, ..., ..., ...),
            flushed.remove(voter, ...),
            only_with(Fix.QUORUM_VOTER_DIRECTORY_ID, replaced.insert(voter)),
        ),
    )


ACTIONS = (elect_leader, append, fetch, truncate, acknowledge, advance_high_watermark, restart, replace_disk)
