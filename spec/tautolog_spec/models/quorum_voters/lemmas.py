"""The lemmas of the model of voter changes: what holds when a leader is elected, appends, changes the voters or commits."""

from __future__ import annotations

from tautolog_spec.language import Formula, Variable, exists, forall, lemma
from tautolog_spec.models.quorum_voters.actions import (
    Epoch,
    Offset,
    Replica,
    Voters,
    acknowledged,
    active,
    advance_high_watermark,
    append,
    change_voters,
    changes,
    changing,
    chosen,
    committed,
    elect_leader,
    epoch_log,
    epoch_voters,
    first,
    last_chosen,
    leads,
    log,
    lost,
    member,
    overtaken,
    superseded,
    voter_change,
    voters_at,
)


@lemma(elect_leader)
def winner_has_acknowledged(candidate: Variable, quorum: Variable) -> Formula:
    """The candidate has each record that one of its voters has acknowledged and that is not lost."""
    return forall(
        Epoch,
        Replica,
        Offset,
        lambda c, r, o: (member(r, quorum) & acknowledged(c, r, o) & ~lost(c, o)) >> log(candidate, o, c),
    )


@lemma(elect_leader, only_for=("winner_has_voters",))
def winner_has_first_voters(candidate: Variable) -> Formula:
    """If the candidate's log has no change, all its records have the first voters."""
    unchanged = forall(Offset, lambda j: ~changes(candidate, j))
    return unchanged >> forall(
        Offset, Epoch, Voters, lambda k, e, s: log(candidate, k, e) >> voters_at(e, k, s).iff(first(s))
    )


@lemma(elect_leader, only_for=("winner_uses_active", "winner_keeps_voters", "leader_keeps_voters"))
def winner_has_voters(candidate: Variable, voters: Variable) -> Formula:
    """Each record of the candidate after which its log has no change has the candidate's voters."""
    return forall(
        Offset,
        Epoch,
        lambda k, e: (
            (log(candidate, k, e) & forall(Offset, lambda j: (k < j) >> ~changes(candidate, j)))
            >> forall(Voters, lambda s: voters_at(e, k, s).iff(s == voters))
        ),
    )


@lemma(elect_leader)
def winner_uses_active(voters: Variable) -> Formula:
    """Only a candidate with an active voter set can win."""
    return active(voters)


@lemma(elect_leader)
def winner_is_latest(epoch: Variable) -> Formula:
    """All leaders so far were elected in earlier epochs."""
    return forall(Epoch, Replica, lambda d, n: leads(d, n) >> (d < epoch))


@lemma(elect_leader)
def epoch_is_unused(epoch: Variable) -> Formula:
    """So nothing has happened in this epoch or in a later one."""
    return forall(
        *(Epoch, Offset, Epoch, Voters),
        lambda d, o, e, s: (
            (epoch <= d) >> ~(epoch_log(d, o, e) | epoch_voters(d, s) | committed(d, o) | lost(d, o) | overtaken(d))
        ),
    )


@lemma(elect_leader)
def winner_is_complete(candidate: Variable) -> Formula:
    """The candidate has every committed record."""
    return forall(Offset, Epoch, lambda o, e: chosen(o, e) >> log(candidate, o, e))


@lemma(elect_leader)
def winner_loses_nothing_old(candidate: Variable) -> Formula:
    """It has each record of a superseded epoch that is not lost already."""
    return forall(Epoch, Offset, lambda c, o: (superseded(c) & ~lost(c, o)) >> log(candidate, o, c))


@lemma(elect_leader, only_for=("overtaken_cannot_change",))
def winner_keeps_voters(candidate: Variable, voters: Variable) -> Formula:
    """If it has a record and all changes of an epoch that is not superseded, it uses the voters of this epoch."""
    return forall(
        Epoch,
        Offset,
        lambda c, o: (
            (
                log(candidate, o, c)
                & ~superseded(c)
                & forall(Offset, Voters, lambda j, s: voter_change(c, j, s) >> log(candidate, j, c))
            )
            >> epoch_voters(c, voters)
        ),
    )


@lemma(append)
def append_is_at_end(epoch: Variable, offset: Variable) -> Formula:
    """All records of the leader are before the new one."""
    return forall(Offset, Epoch, lambda o, e: epoch_log(epoch, o, e) >> (o < offset))


@lemma(change_voters)
def change_is_at_end(epoch: Variable, offset: Variable) -> Formula:
    """All records of the leader are before the change."""
    return forall(Offset, Epoch, lambda o, e: epoch_log(epoch, o, e) >> (o < offset))


@lemma(change_voters)
def change_begins_with_own_voters(epoch: Variable, now: Variable) -> Formula:
    """The leader changes the voters of its epoch."""
    return epoch_voters(epoch, now)


@lemma(change_voters)
def change_is_not_overtaken(epoch: Variable) -> Formula:
    """The epoch is not overtaken."""
    return ~overtaken(epoch)


@lemma(change_voters)
def change_is_the_only_one(epoch: Variable) -> Formula:
    """Unless its epoch is superseded, this leader has committed the last committed record, and no change is in progress."""
    return superseded(epoch) | (~changing() & exists(Offset, lambda p: last_chosen(p, epoch)))


@lemma(advance_high_watermark)
def commit_uses_own_voters(epoch: Variable, voters: Variable) -> Formula:
    """The leader counts the voters of its epoch."""
    return epoch_voters(epoch, voters)


@lemma(advance_high_watermark)
def commit_is_not_lost(epoch: Variable, offset: Variable) -> Formula:
    """The leader has the record, and so have all later leaders."""
    return epoch_log(epoch, offset, epoch) & ~lost(epoch, offset)


@lemma(advance_high_watermark)
def commit_extends_chosen(epoch: Variable, offset: Variable) -> Formula:
    """If the record is not committed yet, the epoch is not superseded, and the leader has all committed records before it."""
    earlier = forall(Offset, Epoch, lambda o, e: chosen(o, e) >> ((o < offset) & epoch_log(epoch, o, e)))
    return chosen(offset, epoch) | (~superseded(epoch) & earlier)


@lemma(advance_high_watermark)
def commit_has_voters(epoch: Variable, offset: Variable, voters: Variable) -> Formula:
    """The record has the leader's voters, unless a change follows it."""
    later_change = exists(Offset, Voters, lambda o, s: (offset < o) & voter_change(epoch, o, s))
    return later_change | forall(Voters, lambda s: voters_at(epoch, offset, s).iff(s == voters))


@lemma(advance_high_watermark)
def commit_before_last_change(epoch: Variable, offset: Variable, voters: Variable) -> Formula:
    """If the record is not committed yet, each change after it has the leader's voters."""
    return chosen(offset, epoch) | forall(
        *(Epoch, Offset, Voters),
        lambda e, k, s: (voter_change(e, k, s) & ((epoch < e) | ((epoch == e) & (offset < k)))) >> (s == voters),
    )


@lemma(advance_high_watermark)
def commit_is_in_later_logs(epoch: Variable, offset: Variable) -> Formula:
    """Each later epoch with voters has the record."""
    return forall(Epoch, Voters, lambda d, s: (epoch_voters(d, s) & (epoch < d)) >> epoch_log(d, offset, epoch))


@lemma(advance_high_watermark)
def commit_before_one_change(epoch: Variable, offset: Variable) -> Formula:
    """If the record is not committed yet, a later leader has at most one change after it."""

    def later_change(d: Variable, k: Variable) -> Formula:
        return (offset < k) & exists(Epoch, Voters, lambda e, s: epoch_log(d, k, e) & voter_change(e, k, s))

    return chosen(offset, epoch) | forall(
        Epoch,
        Offset,
        Offset,
        lambda d, j, k: (epoch_log(d, offset, epoch) & later_change(d, j) & later_change(d, k)) >> (j == k),
    )


@lemma(advance_high_watermark)
def commit_keeps_later_leaders(epoch: Variable, offset: Variable, voters: Variable) -> Formula:
    """If the record is not committed yet, each later leader uses the voters of the record or those of this leader."""
    return chosen(offset, epoch) | forall(
        Epoch, Voters, lambda d, s: (epoch_voters(d, s) & (epoch < d)) >> ((s == voters) | voters_at(epoch, offset, s))
    )


LEMMAS = (
    winner_has_acknowledged,
    winner_has_first_voters,
    winner_has_voters,
    winner_uses_active,
    winner_is_latest,
    epoch_is_unused,
    winner_is_complete,
    winner_loses_nothing_old,
    winner_keeps_voters,
    append_is_at_end,
    change_is_at_end,
    change_begins_with_own_voters,
    change_is_not_overtaken,
    change_is_the_only_one,
    commit_uses_own_voters,
    commit_is_not_lost,
    commit_extends_chosen,
    commit_has_voters,
    commit_before_last_change,
    commit_is_in_later_logs,
    commit_before_one_change,
    commit_keeps_later_leaders,
)
