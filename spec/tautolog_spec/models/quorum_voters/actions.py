"""The relations and actions of the model of voter changes."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    FALSE,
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
    rigid,
    when,
)

Replica = Sort("Replica")
Voters = Sort("Voters")
Quorum = Sort("Quorum")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

is_voter = rigid("is_voter", Replica, Voters, meaning="the replica is a voter in the set")
one_apart = rigid("one_apart", Voters, Voters, meaning="one set has exactly one voter more than the other")
first = rigid("first", Voters, meaning="the set of all replicas, which are the voters at the beginning")
majority = rigid("majority", Quorum, Voters, meaning="the quorum is a majority of the set")
member = rigid("member", Replica, Quorum, meaning="the replica is in the quorum")
at = relation("at", Replica, Epoch, meaning="the replica's epoch")
log = relation("log", Replica, Offset, Epoch, meaning="the record at this offset in the replica's log has this epoch")
voter_change = relation(
    "voter_change",
    Epoch,
    Offset,
    Voters,
    meaning="the record with this epoch and offset changes the voters to this set",
)
leads = relation("leads", Epoch, Replica, meaning="the replica was elected in the epoch")
committed = relation(
    "committed", Epoch, Offset, meaning="the leader of the epoch has committed the records up to this offset"
)
chosen = relation("chosen", Offset, Epoch, meaning="a leader has committed this record")
acknowledged = relation(
    "acknowledged",
    Epoch,
    Replica,
    Offset,
    meaning="the leader of the epoch has appended the record, and the replica is this leader or has fetched it from this leader",
)

epoch_log = history("epoch_log", Epoch, Offset, Epoch, meaning="the leader of the epoch had this record")
epoch_voters = history("epoch_voters", Epoch, Voters, meaning="the last voter set of the epoch's leader")
voters_at = history("voters_at", Epoch, Offset, Voters, meaning="the voter set of a log that ends with this record")
lost = history("lost", Epoch, Offset, meaning="the leader of a later epoch has no record of this epoch at the offset")
overtaken = history(
    "overtaken",
    Epoch,
    meaning="a later leader was elected with other voters than the last ones of this epoch, before any later leader had committed",
)
superseded = history("superseded", Epoch, meaning="the leader of a later epoch has committed a record")
last_chosen = history("last_chosen", Offset, Epoch, meaning="the committed record with the highest offset")
changing = history(
    "changing", meaning="the leader that has appended the last committed record has changed the voters after it"
)
active = history("active", Voters, meaning="the voter set at the last committed record, or that of the next change")

RELATIONS = (
    *(is_voter, one_apart, first, majority, member, at, log, voter_change, leads, committed, chosen, acknowledged),
    *(epoch_log, epoch_voters, voters_at, lost, overtaken, superseded, last_chosen, changing, active),
)


def before(replica: Variable, epoch: Variable) -> Formula:
    """The replica has not reached the epoch."""
    return forall(Epoch, lambda e: at(replica, e) >> (e < epoch))


def not_beyond(replica: Variable, epoch: Variable) -> Formula:
    """The replica is not in a later epoch."""
    return forall(Epoch, lambda e: at(replica, e) >> (e <= epoch))


def has(replica: Variable, offset: Variable) -> Formula:
    """The replica has a record at the offset."""
    return exists(Epoch, lambda e: log(replica, offset, e))


def agree(one: Variable, other: Variable, offset: Variable) -> Formula:
    """Both replicas have the same record at the offset."""
    return exists(Epoch, lambda e: log(one, offset, e) & log(other, offset, e))


def log_end(replica: Variable, offset: Variable) -> Formula:
    """The offset is the replica's log end offset."""
    return ~has(replica, offset) & forall(Offset, lambda o: (o < offset) >> has(replica, o))


def changes(replica: Variable, offset: Variable) -> Formula:
    """The replica's record at the offset changes the voters."""
    return exists(Epoch, Voters, lambda e, s: log(replica, offset, e) & voter_change(e, offset, s))


def voters_of(replica: Variable, voters: Variable) -> Formula:
    """The voter set that the replica uses: the last one in its log, or the initial one."""
    no_change_after = exists(
        *(Offset, Epoch),
        lambda o, e: (
            log(replica, o, e) & voter_change(e, o, voters) & forall(Offset, lambda p: (o < p) >> ~changes(replica, p))
        ),
    )
    return either(no_change_after, first(voters) & forall(Offset, lambda o: ~changes(replica, o)))


def up_to_date(candidate: Variable, quorum: Variable) -> Formula:
    """The candidate's log is at least as up to date as the log of each voter of the quorum."""

    def all_records(holds: Callable[[Variable, Variable], Formula]) -> Formula:
        return forall(Replica, Offset, Epoch, lambda r, o, e: (member(r, quorum) & log(r, o, e)) >> holds(o, e))

    return all_records(lambda _o, _e: FALSE) | exists(
        Offset, Epoch, lambda p, x: log(candidate, p, x) & all_records(lambda o, e: (e < x) | ((e == x) & (o <= p)))
    )


def is_current_leader(leader: Variable, epoch: Variable) -> Formula:
    """The replica is the current leader of the epoch."""
    return leads(epoch, leader) & at(leader, epoch)


@action(Replica, Epoch, Voters, Quorum)
def elect_leader(candidate: Variable, epoch: Variable, voters: Variable, quorum: Variable) -> Step:
    """The candidate and a majority of its voters move to an epoch, and they elect it.

    The candidate's own vote counts only if it is one of these voters.
    """

    def moves(replica: Variable) -> Formula:
        return member(replica, quorum) | (replica == candidate)

    return Step(
        requires=(
            majority(quorum, voters),
            member(candidate, quorum) | ~is_voter(candidate, voters),
            voters_of(candidate, voters),
            forall(Replica, lambda r: moves(r) >> before(r, epoch)),
            up_to_date(candidate, quorum),
        ),
        updates=(
            at.assign(..., ..., to=lambda r, e: (moves(r) & (e == epoch)) | (~moves(r) & at(r, e))),
            leads.insert(epoch, candidate),
            epoch_log.insert(epoch, ..., ..., where=lambda o, e: log(candidate, o, e)),
            epoch_voters.insert(epoch, voters),
            lost.insert(..., ..., where=lambda e, o: (e < epoch) & ~log(candidate, o, e)),
            overtaken.insert(..., where=lambda e: (e < epoch) & ~superseded(e) & ~epoch_voters(e, voters)),
        ),
    )


def appended(leader: Variable, epoch: Variable, offset: Variable) -> tuple[Update, ...]:
    """The leader appends a record."""
    return (
        log.insert(leader, offset, epoch),
        acknowledged.insert(epoch, leader, offset),
        epoch_log.insert(epoch, offset, epoch),
    )


@action(Replica, Epoch, Offset)
def append(leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader appends a record that does not change the voters."""
    return Step(
        requires=(is_current_leader(leader, epoch), log_end(leader, offset)),
        updates=(
            *appended(leader, epoch, offset),
            voters_at.insert(epoch, offset, ..., where=lambda s: epoch_voters(epoch, s)),
        ),
    )


@action(Replica, Epoch, Offset, Voters, Voters)
def change_voters(leader: Variable, epoch: Variable, offset: Variable, now: Variable, then: Variable) -> Step:
    """The leader adds or removes a voter.

    The last change is committed, and so is a record of the leader's own epoch.
    """
    last_committed = forall(Offset, lambda o: changes(leader, o) >> committed(epoch, o))
    own_committed = exists(Offset, lambda o: committed(epoch, o))
    return Step(
        requires=(
            when(Fix.QUORUM_ONE_VOTER_A_CHANGE, one_apart(now, then), now != then),
            is_current_leader(leader, epoch),
            log_end(leader, offset),
            voters_of(leader, now),
            when(Fix.QUORUM_ONE_CHANGE_AT_A_TIME, last_committed),
            when(Fix.QUORUM_CHANGE_AFTER_OWN_COMMIT, own_committed),
        ),
        updates=(
            *appended(leader, epoch, offset),
            voter_change.insert(epoch, offset, then),
            epoch_voters.replace(epoch, then),
            voters_at.insert(epoch, offset, then),
            overtaken.insert(epoch, where=lambda: lost(epoch, offset)),
            changing.insert(where=lambda: ~superseded(epoch)),
            active.insert(then, where=lambda: ~superseded(epoch)),
        ),
    )


def fetches_from(replica: Variable, leader: Variable, epoch: Variable) -> tuple[Formula, ...]:
    """A replica that is not in a later epoch fetches from the epoch's leader.

    It need not be a voter.
    """
    return is_current_leader(leader, epoch), not_beyond(replica, epoch)


@action(Replica, Replica, Epoch, Offset, Epoch)
def fetch(replica: Variable, leader: Variable, epoch: Variable, offset: Variable, of: Variable) -> Step:
    """A replica fetches the next record from a leader that has all its records."""
    follows_on = forall(Offset, lambda o: (o < offset) >> agree(replica, leader, o))
    return Step(
        requires=(*fetches_from(replica, leader, epoch), ~has(replica, offset), log(leader, offset, of), follows_on),
        updates=(
            at.replace(replica, epoch),
            log.insert(replica, offset, of),
            acknowledged.insert(epoch, replica, offset, where=lambda: of == epoch),
        ),
    )


@action(Replica, Replica, Epoch, Offset)
def truncate(replica: Variable, leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader has another record or none at an offset.

    The replica truncates its log before this offset.
    """
    return Step(
        requires=(*fetches_from(replica, leader, epoch), has(replica, offset), ~agree(replica, leader, offset)),
        updates=(at.replace(replica, epoch), log.remove(replica, ..., ..., where=lambda o, _: offset <= o)),
    )


def committed_up_to(leader: Variable, epoch: Variable, offset: Variable, voters: Variable) -> tuple[Update, ...]:
    """The leader commits a record and all earlier ones."""
    known = chosen(offset, epoch)
    later_change = exists(Offset, Voters, lambda o, s: (offset < o) & voter_change(epoch, o, s))
    return (
        committed.insert(epoch, ..., where=lambda o: o <= offset),
        chosen.insert(..., ..., where=lambda o, e: (o <= offset) & log(leader, o, e)),
        last_chosen.assign(
            ..., ..., to=lambda o, e: (known & last_chosen(o, e)) | (~known & (o == offset) & (e == epoch))
        ),
        superseded.insert(..., where=lambda e: e < epoch),
        changing.assign(to=lambda: (known & changing()) | (~known & later_change)),
        active.remove(..., where=lambda s: ~known & (s != voters) & ~voters_at(epoch, offset, s)),
    )


@action(Replica, Epoch, Offset, Voters, Quorum)
def advance_high_watermark(
    leader: Variable, epoch: Variable, offset: Variable, voters: Variable, quorum: Variable
) -> Step:
    """The leader commits the records up to one of its own epoch that a majority of its voters has acknowledged.

    The leader itself need not be a voter.
    """
    has_it = forall(Replica, lambda r: member(r, quorum) >> acknowledged(epoch, r, offset))
    return Step(
        requires=(majority(quorum, voters), is_current_leader(leader, epoch), voters_of(leader, voters), has_it),
        updates=committed_up_to(leader, epoch, offset, voters),
    )


@action(Replica, Epoch, Offset, Voters, Quorum, Replica, only_without=Fix.QUORUM_REMOVED_LEADER_NOT_COUNTED)
def advance_high_watermark_as_removed(
    leader: Variable, epoch: Variable, offset: Variable, voters: Variable, quorum: Variable, instead: Variable
) -> Step:
    """A leader that is not a voter counts itself in place of a voter."""
    has_it = forall(Replica, lambda r: member(r, quorum) >> (acknowledged(epoch, r, offset) | (r == instead)))
    return Step(
        requires=(
            majority(quorum, voters),
            ~is_voter(leader, voters),
            is_current_leader(leader, epoch),
            voters_of(leader, voters),
            log(leader, offset, epoch),
            has_it,
        ),
        updates=committed_up_to(leader, epoch, offset, voters),
    )


ACTIONS = (
    elect_leader,
    append,
    change_voters,
    fetch,
    truncate,
    advance_high_watermark,
    advance_high_watermark_as_removed,
)
