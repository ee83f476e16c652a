"""The relations and actions of the quorum model."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    TRUE,
    Formula,
    Sort,
    Step,
    Update,
    Variable,
    action,
    exists,
    forall,
    only_with,
    relation,
    rigid,
    when,
)

Replica = Sort("Replica")
Quorum = Sort("Quorum")
Epoch = Sort("Epoch", ordered=True)
Offset = Sort("Offset", ordered=True)

member = rigid("member", Replica, Quorum, meaning="the voter is in the quorum; any two quorums have a common member")
log = relation("log", Replica, Offset, Epoch, meaning="the record at this offset in the voter's log has this epoch")
has = relation("has", Replica, Offset, meaning="the offset is below the voter's log end offset")
at = relation("at", Replica, Epoch, meaning="the voter's epoch")
left = relation("left", Replica, Epoch, meaning="the voter's epoch is later than this one")
lost_contact = relation(
    "lost_contact",
    Epoch,
    Replica,
    meaning="messages: the voter has lost contact with a leader in this epoch or a later one, and grants a pre-vote",
)
was_candidate = relation("was_candidate", Epoch, Replica, meaning="messages: the voter is a candidate in the epoch")
voted = relation("voted", Epoch, Replica, Replica, meaning="messages: the voter's vote in the epoch, for the candidate")
vote_request = relation(
    "vote_request",
    Epoch,
    Replica,
    Epoch,
    Offset,
    meaning="messages: a vote request with the epoch and offset of the candidate's last record",
)
empty_vote_request = relation(
    "empty_vote_request", Epoch, Replica, meaning="messages: a vote request of a candidate with an empty log"
)
leads = relation("leads", Epoch, Replica, meaning="the voter was elected in the epoch")
elected = relation("elected", Epoch, meaning="the election of the epoch is finished")
resigned = relation("resigned", Epoch, meaning="the epoch's leader has restarted and appends no more records")
epoch_log = relation(
    "epoch_log",
    Epoch,
    Offset,
    Epoch,
    meaning="a record that the leader of the epoch has made available, with its offset and epoch",
)
epoch_has = relation(
    "epoch_has", Epoch, Offset, meaning="the leader of the epoch has made a record available at the offset"
)
acknowledged = relation(
    "acknowledged",
    Epoch,
    Replica,
    Offset,
    meaning="messages: the voter's log matches the log of the epoch's leader up to this offset",
)
committed = relation(
    "committed", Epoch, Offset, meaning="the leader of the epoch has committed the records up to this offset"
)

RELATIONS = (
    *(member, log, has, at, left, lost_contact, was_candidate, voted, vote_request, empty_vote_request, leads, elected),
    *(resigned, epoch_log, epoch_has, acknowledged, committed),
)


def follows(one: Variable, next_one: Variable) -> Formula:
    """The second is the next one after the first."""
    return (one < next_one) & forall(one.sort, lambda x: (x <= one) | (next_one <= x))


def last(voter: Variable, offset: Variable, epoch: Variable) -> Formula:
    """The voter's last record has this offset and epoch."""
    return log(voter, offset, epoch) & forall(Offset, lambda o: (offset < o) >> ~has(voter, o))


def empty(voter: Variable) -> Formula:
    """The voter's log is empty."""
    return forall(Offset, lambda o: ~has(voter, o))


def log_end(voter: Variable, offset: Variable) -> Formula:
    """The offset is the voter's log end offset."""
    return ~has(voter, offset) & forall(Offset, lambda o: (o < offset) >> has(voter, o))


def enter(voter: Variable, epoch: Variable) -> tuple[Update, ...]:
    """A voter moves to an epoch, or stays in it."""
    return at.replace(voter, epoch), left.insert(voter, ..., where=lambda e: e < epoch)


def appended(voter: Variable, offset: Variable, epoch: Variable) -> tuple[Update, ...]:
    """A record is appended to a log."""
    return log.insert(voter, offset, epoch), has.insert(voter, offset)


@action(Replica, Epoch)
def learn_epoch(voter: Variable, epoch: Variable) -> Step:
    """A voter learns of an epoch, from any request or response, and moves to it."""
    somebody_stands = exists(Replica, lambda r: was_candidate(epoch, r))
    return Step(requires=(~left(voter, epoch), somebody_stands), updates=enter(voter, epoch))


@action(Replica, Epoch)
def grant_pre_vote(voter: Variable, epoch: Variable) -> Step:
    """A voter has received nothing from the leader within its fetch timeout.

    From now on it grants pre-votes.
    """
    return Step(requires=(at(voter, epoch),), updates=(lost_contact.insert(..., voter, where=lambda e: e <= epoch),))


def may_become_candidate(candidate: Variable, now: Variable, epoch: Variable, quorum: Variable) -> tuple[Formula, ...]:
    """A voter may become a candidate for the next epoch.

    It has lost contact with the leader, and a quorum has granted pre-votes.
    """
    given_up = forall(Replica, lambda r: member(r, quorum) >> lost_contact(now, r))
    return at(candidate, now), follows(now, epoch), lost_contact(now, candidate), when(Fix.QUORUM_PRE_VOTE, given_up)


def becomes_candidate(candidate: Variable, epoch: Variable) -> tuple[Update, ...]:
    """A voter becomes a candidate and votes for itself."""
    itself = voted.insert(epoch, candidate, candidate)
    return (
        *enter(candidate, epoch),
        was_candidate.insert(epoch, candidate),
        only_with(Fix.QUORUM_VOTE_FOR_ITSELF, itself),
    )


@action(Replica, Epoch, Epoch, Quorum, Offset, Epoch)
def become_candidate(
    candidate: Variable, now: Variable, epoch: Variable, quorum: Variable, offset: Variable, of: Variable
) -> Step:
    """A voter becomes a candidate for the next epoch and votes for itself.

    Its vote request contains the end of its log.
    """
    return Step(
        requires=(*may_become_candidate(candidate, now, epoch, quorum), last(candidate, offset, of)),
        updates=(*becomes_candidate(candidate, epoch), vote_request.insert(epoch, candidate, of, offset)),
    )


@action(Replica, Epoch, Epoch, Quorum)
def become_candidate_with_empty_log(candidate: Variable, now: Variable, epoch: Variable, quorum: Variable) -> Step:
    """The same with an empty log."""
    return Step(
        requires=(*may_become_candidate(candidate, now, epoch, quorum), empty(candidate)),
        updates=(*becomes_candidate(candidate, epoch), empty_vote_request.insert(epoch, candidate)),
    )


def can_vote(voter: Variable, epoch: Variable) -> tuple[Formula, ...]:
    """The voter is not in a later epoch, and it has not voted in this one."""
    remembers_none = forall(Replica, lambda r: ~voted(epoch, voter, r))
    return ~left(voter, epoch), when(Fix.QUORUM_VOTE_PERSISTED, remembers_none)


def voted_for(voter: Variable, epoch: Variable, candidate: Variable) -> tuple[Update, ...]:
    """A voter gives its vote."""
    return *enter(voter, epoch), voted.insert(epoch, voter, candidate)


@action(Replica, Epoch, Replica)
def grant_vote_with_empty_log(voter: Variable, epoch: Variable, candidate: Variable) -> Step:
    """A voter with an empty log votes for any candidate."""
    asked = empty_vote_request(epoch, candidate) | exists(
        Epoch, Offset, lambda e, o: vote_request(epoch, candidate, e, o)
    )
    return Step(requires=(*can_vote(voter, epoch), empty(voter), asked), updates=voted_for(voter, epoch, candidate))


@action(Replica, Epoch, Replica, Epoch, Offset, Epoch, Offset)
def grant_vote(
    voter: Variable, epoch: Variable, candidate: Variable, of: Variable, offset: Variable, own: Variable, end: Variable
) -> Step:
    """A voter votes for a candidate whose log is at least as up to date as its own.

    The epoch of the candidate's last record is later, or it is the same and its offset is not smaller.
    """
    up_to_date = (own < of) | ((own == of) & (end <= offset))
    return Step(
        requires=(
            *can_vote(voter, epoch),
            vote_request(epoch, candidate, of, offset),
            last(voter, end, own),
            when(Fix.QUORUM_UP_TO_DATE_VOTE, up_to_date),
        ),
        updates=voted_for(voter, epoch, candidate),
    )


def counts_vote(candidate: Variable, epoch: Variable, voter: Variable) -> Formula:
    """The candidate counts this vote.

    It gave its own vote when it became a candidate.
    """
    given = voted(epoch, voter, candidate)
    return when(Fix.QUORUM_VOTE_FOR_ITSELF, given, given | (voter == candidate))


def start_leading(leader: Variable, epoch: Variable) -> tuple[Update, ...]:
    """A candidate becomes the leader.

    From now on others can fetch its log.
    """
    return (
        leads.insert(epoch, leader),
        elected.insert(epoch),
        epoch_log.insert(epoch, ..., ..., where=lambda o, e: log(leader, o, e)),
        epoch_has.insert(epoch, ..., where=lambda o: has(leader, o)),
    )


@action(Replica, Epoch, Quorum)
def become_leader(candidate: Variable, epoch: Variable, quorum: Variable) -> Step:
    """A candidate with the votes of a quorum becomes the leader."""
    votes = forall(Replica, lambda r: member(r, quorum) >> counts_vote(candidate, epoch, r))
    return Step(requires=(at(candidate, epoch), votes), updates=start_leading(candidate, epoch))


@action(Replica, Epoch, Epoch, Quorum, only_without=Fix.QUORUM_COUNT_VOTES_OF_EPOCH)
def become_leader_with_old_votes(candidate: Variable, epoch: Variable, earlier: Variable, quorum: Variable) -> Step:
    """A candidate also counts votes from an earlier election."""

    def ever_given(voter: Variable) -> Formula:
        return voted(epoch, voter, candidate) | voted(earlier, voter, candidate)

    return Step(
        requires=(
            at(candidate, epoch),
            was_candidate(epoch, candidate),
            earlier < epoch,
            forall(Replica, lambda r: member(r, quorum) >> ever_given(r)),
        ),
        updates=start_leading(candidate, epoch),
    )


@action(Replica, Epoch, Offset)
def append(leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader appends a record."""
    return Step(
        requires=(leads(epoch, leader), at(leader, epoch), ~resigned(epoch), log_end(leader, offset)),
        updates=(
            *appended(leader, offset, epoch),
            epoch_log.insert(epoch, offset, epoch),
            epoch_has.insert(epoch, offset),
        ),
    )


@action(Replica, Epoch, Offset, Epoch)
def fetch_first_record(follower: Variable, epoch: Variable, offset: Variable, of: Variable) -> Step:
    """A follower with an empty log fetches the leader's first record."""
    return Step(
        requires=(at(follower, epoch), epoch_log(epoch, offset, of), empty(follower), log_end(follower, offset)),
        updates=appended(follower, offset, of),
    )


@action(Replica, Epoch, Offset, Epoch, Offset, Epoch)
def fetch(follower: Variable, epoch: Variable, offset: Variable, of: Variable, end: Variable, own: Variable) -> Step:
    """A follower whose last record the leader has too fetches the next record."""
    return Step(
        requires=(
            at(follower, epoch),
            epoch_log(epoch, offset, of),
            last(follower, end, own),
            follows(end, offset),
            when(Fix.QUORUM_LAST_FETCHED_EPOCH, epoch_log(epoch, end, own)),
        ),
        updates=appended(follower, offset, of),
    )


def truncated(follower: Variable, dropped: Callable[[Variable], Formula]) -> tuple[Update, ...]:
    """A log is truncated."""
    return (
        log.remove(follower, ..., ..., where=lambda o, _: dropped(o)),
        has.remove(follower, ..., where=dropped),
    )


@action(Replica, Epoch, Offset, Epoch)
def truncate(follower: Variable, epoch: Variable, offset: Variable, of: Variable) -> Step:
    """The leader does not have one of the follower's records.

    The follower truncates its log before this record.
    """
    return Step(
        requires=(
            at(follower, epoch),
            elected(epoch),
            ~leads(epoch, follower),
            log(follower, offset, of),
            ~epoch_log(epoch, offset, of),
        ),
        updates=truncated(follower, lambda o: offset <= o),
    )


@action(Replica, Epoch, Offset)
def restart_leader(leader: Variable, epoch: Variable, offset: Variable) -> Step:
    """The leader crashes and loses its last records, which it has not flushed and therefore not acknowledged.

    Followers may have fetched them. After the restart it has resigned.
    """
    unflushed = forall(Offset, lambda o: (offset <= o) >> ~acknowledged(epoch, leader, o))
    return Step(
        requires=(leads(epoch, leader), at(leader, epoch), log(leader, offset, epoch), unflushed),
        updates=(*truncated(leader, lambda o: offset <= o), resigned.insert(epoch)),
    )


@action(Replica, Epoch, Offset, Epoch)
def acknowledge(follower: Variable, epoch: Variable, offset: Variable, of: Variable) -> Step:
    """A fetch request tells the leader up to which offset the follower's log matches its own."""
    agrees = when(Fix.QUORUM_LAST_FETCHED_EPOCH, epoch_log(epoch, offset, of), epoch_has(epoch, offset))
    return Step(
        requires=(at(follower, epoch), log(follower, offset, of), agrees),
        updates=(acknowledged.insert(epoch, follower, offset),),
    )


@action(Replica, Epoch, Offset, Epoch, Quorum)
def advance_high_watermark(leader: Variable, epoch: Variable, offset: Variable, of: Variable, quorum: Variable) -> Step:
    """The leader advances its high watermark to a record of its own epoch that a quorum has acknowledged."""
    return Step(
        requires=(
            leads(epoch, leader),
            at(leader, epoch),
            epoch_log(epoch, offset, of),
            forall(Replica, lambda r: member(r, quorum) >> acknowledged(epoch, r, offset)),
            when(Fix.QUORUM_COMMIT_OWN_EPOCH, of == epoch, TRUE),
        ),
        updates=(committed.insert(epoch, offset),),
    )


ACTIONS = (
    *(
        learn_epoch,
        grant_pre_vote,
        become_candidate,
        become_candidate_with_empty_log,
        grant_vote_with_empty_log,
        grant_vote,
        become_leader,
    ),
    become_leader_with_old_votes,
    *(append, fetch_first_record, fetch, truncate, restart_leader, acknowledge, advance_high_watermark),
)
