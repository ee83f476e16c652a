"""The invariants of the model of voters that lose data: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.language import (
    Formula,
    Invariant,
    Variable,
    auxiliary,
    exists,
    forall,
    lemma,
    safety,
)
from tautolog_spec.models.quorum_disks.actions import (
    Epoch,
    Offset,
    Quorum,
    Replica,
    Value,
    acknowledged,
    advance_high_watermark,
    at,
    before,
    chosen,
    epoch_log,
    flushed,
    has,
    is_current_leader,
    last_chosen,
    leads,
    log,
    lost,
    member,
    not_beyond,
    replaced,
)

RAFT = "Ongaro and Ousterhout 2014"


def latest(epoch: Variable) -> Formula:
    """No voter was elected in a later epoch."""
    return forall(Epoch, Replica, lambda e, r: leads(e, r) >> (e <= epoch))


GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "state_machines_agree",
        forall(
            *(Offset, Epoch, Epoch, Value, Value),
            lambda o, e, x, v, w: (chosen(o, e, v) & chosen(o, x, w)) >> ((e == x) & (v == w)),
        ),
        meaning="Two leaders never commit different records at the same offset.",
        source=f"{RAFT}, state machine safety",
    ),
    safety(
        "leader_is_complete",
        forall(
            *(Epoch, Replica, Offset, Epoch, Value),
            lambda d, r, o, e, v: (is_current_leader(r, d) & latest(d) & chosen(o, e, v)) >> log(r, o, e, v),
        ),
        meaning="The latest leader has every committed record.",
        source=f"{RAFT}, leader completeness",
        only_for=(),
    ),
    safety(
        "one_leader_per_epoch",
        forall(Epoch, Replica, Replica, lambda e, r, n: (leads(e, r) & leads(e, n)) >> (r == n)),
        meaning="Each epoch has at most one leader.",
        source=f"{RAFT}, election safety",
    ),
    safety(
        "logs_match",
        forall(
            *(Replica, Replica, Offset, Epoch, Value, Value, Offset, Epoch, Value),
            lambda r, n, o, e, v, w, p, x, u: (
                (log(r, o, e, v) & log(n, o, e, w)) >> ((v == w) & ((p <= o) >> log(r, p, x, u).iff(log(n, p, x, u))))
            ),
        ),
        meaning="If two logs have records with the same offset and epoch, these records and all earlier ones are the "
        "same.",
        source=f"{RAFT}, log matching",
    ),
)


def reached(voter: Variable, epoch: Variable) -> Formula:
    """The voter is in the epoch or in a later one."""
    return ~before(voter, epoch)


def left(voter: Variable, epoch: Variable) -> Formula:
    """The voter will never count in the epoch again: it is in a later one, or it has lost its disk."""
    return ~not_beyond(voter, epoch) | replaced(voter)


def keeps(voter: Variable, offset: Variable, epoch: Variable, value: Variable) -> Formula:
    """The voter has flushed the record, unless it has lost its disk."""
    return replaced(voter) | (log(voter, offset, epoch, value) & flushed(voter, offset))


def some_member(quorum: Variable, holds: Callable[[Variable], Formula]) -> Formula:
    """It holds for a member of the quorum."""
    return exists(Replica, lambda r: member(r, quorum) & holds(r))


EPOCHS: tuple[Invariant, ...] = (
    auxiliary(
        "one_epoch",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (at(r, e) & at(r, x)) >> (e == x)),
        meaning="A voter is in one epoch at a time.",
    ),
    auxiliary(
        "elected_by_quorum",
        forall(
            *(Epoch, Replica, Quorum),
            lambda e, n, q: leads(e, n) >> some_member(q, lambda r: reached(r, e) | replaced(r)),
        ),
        meaning="Each quorum has a member that has reached the epoch of a leader, or has lost its disk.",
    ),
    auxiliary(
        "leader_reached",
        forall(Epoch, Replica, lambda e, n: leads(e, n) >> (reached(n, e) | replaced(n))),
        meaning="A leader has reached its epoch, or has lost its disk.",
    ),
    auxiliary(
        "replaced_never_leads",
        forall(Epoch, Replica, lambda e, n: (leads(e, n) & at(n, e)) >> ~replaced(n)),
        meaning="A leader that has lost its disk is not in its epoch.",
    ),
)

LOGS: tuple[Invariant, ...] = (
    auxiliary(
        "no_gaps",
        forall(Replica, Offset, Offset, lambda r, o, p: (has(r, p) & (o < p)) >> has(r, o)),
        meaning="A log has no gaps.",
    ),
    auxiliary(
        "epochs_ascend",
        forall(
            *(Replica, Offset, Offset, Epoch, Epoch, Value, Value),
            lambda r, o, p, e, x, v, w: (log(r, o, e, v) & log(r, p, x, w) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along a log.",
    ),
    auxiliary(
        "flushed_downward",
        forall(Replica, Offset, Offset, lambda r, o, p: (flushed(r, p) & (o < p)) >> flushed(r, o)),
        meaning="A voter flushes its records in order.",
    ),
    auxiliary(
        "record_epoch_reached",
        forall(Replica, Offset, Epoch, Value, lambda r, o, e, v: log(r, o, e, v) >> reached(r, e)),
        meaning="A voter has reached the epochs of all its records.",
    ),
    auxiliary(
        "epoch_has_leader",
        forall(
            *(Epoch, Offset, Epoch, Value),
            lambda d, o, e, v: epoch_log(d, o, e, v) >> ((e <= d) & exists(Replica, lambda n: leads(d, n))),
        ),
        meaning="Only an epoch with a leader has records, and none of a later epoch.",
    ),
    auxiliary(
        "epoch_one_record",
        forall(
            *(Epoch, Offset, Epoch, Value, Epoch, Value),
            lambda d, o, e, v, x, w: (epoch_log(d, o, e, v) & epoch_log(d, o, x, w)) >> ((e == x) & (v == w)),
        ),
        meaning="The leader of an epoch never had two records at one offset.",
    ),
    auxiliary(
        "epoch_log_ascends",
        forall(
            *(Epoch, Offset, Epoch, Value, Offset, Epoch, Value),
            lambda d, o, e, v, p, x, w: (epoch_log(d, o, e, v) & epoch_log(d, p, x, w) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along a leader's log.",
    ),
    auxiliary(
        "leader_has_epoch_log",
        forall(
            *(Epoch, Replica, Offset, Epoch, Value),
            lambda d, n, o, e, v: is_current_leader(n, d) >> log(n, o, e, v).iff(epoch_log(d, o, e, v)),
        ),
        meaning="Until it resigns or leaves its epoch, a leader loses no record.",
    ),
    auxiliary(
        "record_anchors_log",
        forall(
            *(Replica, Offset, Epoch, Value, Offset, Epoch, Value),
            lambda r, o, e, v, p, x, w: (log(r, o, e, v) & (p <= o)) >> log(r, p, x, w).iff(epoch_log(e, p, x, w)),
        ),
        meaning="Up to each of its records, a log is the log of the leader of that record's epoch.",
    ),
    auxiliary(
        "record_anchors_epoch_log",
        forall(
            *(Epoch, Offset, Epoch, Value, Offset, Epoch, Value),
            lambda d, o, e, v, p, x, w: (
                (epoch_log(d, o, e, v) & (p <= o)) >> epoch_log(d, p, x, w).iff(epoch_log(e, p, x, w))
            ),
        ),
        meaning="The same for the log of each leader.",
    ),
)

COMMITMENTS: tuple[Invariant, ...] = (
    auxiliary(
        "later_leader_has_record",
        forall(
            *(Epoch, Offset, Epoch, Replica),
            lambda c, o, d, n: (leads(d, n) & (c < d) & ~lost(c, o)) >> exists(Value, lambda v: epoch_log(d, o, c, v)),
        ),
        meaning="All later leaders have a record that is not lost.",
    ),
    auxiliary(
        "lost_epoch_is_over",
        forall(Epoch, Offset, Quorum, lambda c, o, q: lost(c, o) >> some_member(q, lambda r: left(r, c))),
        meaning="If an epoch has lost a record, each quorum has a member that has left this epoch.",
    ),
    auxiliary(
        "lost_is_blocked",
        forall(
            *(Epoch, Offset, Value, Quorum),
            lambda c, o, v, q: (
                (lost(c, o) & epoch_log(c, o, c, v)) >> some_member(q, lambda r: left(r, c) & ~acknowledged(c, r, o))
            ),
        ),
        meaning="No quorum will acknowledge a lost record: a member has left the epoch without it.",
    ),
    auxiliary(
        "acknowledged_exists",
        forall(
            Epoch,
            Replica,
            Offset,
            lambda c, r, o: acknowledged(c, r, o) >> exists(Epoch, Value, lambda e, v: epoch_log(c, o, e, v)),
        ),
        meaning="A voter acknowledges only records that the leader had.",
    ),
    auxiliary(
        "acknowledged_stays",
        forall(
            *(Epoch, Replica, Offset, Value),
            lambda c, r, o, v: (acknowledged(c, r, o) & epoch_log(c, o, c, v) & ~lost(c, o)) >> keeps(r, o, c, v),
        ),
        meaning="A voter keeps a record that it has acknowledged and that is not lost, unless it loses its disk.",
    ),
    auxiliary(
        "chosen_has_last",
        exists(Offset, Epoch, Value, chosen) >> exists(Offset, Epoch, Value, last_chosen),
        meaning="If any record is committed, one is the last.",
    ),
    auxiliary(
        "chosen_up_to_last",
        forall(
            *(Offset, Epoch, Value, Offset, Epoch, Value),
            lambda p, c, w, o, e, v: last_chosen(p, c, w) >> chosen(o, e, v).iff((o <= p) & epoch_log(c, o, e, v)),
        ),
        meaning="The committed records are the log of one leader, up to the last committed record.",
    ),
    auxiliary(
        "last_is_not_lost",
        forall(Offset, Epoch, Value, lambda p, c, v: last_chosen(p, c, v) >> (epoch_log(c, p, c, v) & ~lost(c, p))),
        meaning="The last committed record is not lost.",
    ),
    auxiliary(
        "last_stays",
        forall(
            *(Offset, Epoch, Value, Quorum),
            lambda p, c, v, q: last_chosen(p, c, v) >> some_member(q, lambda r: keeps(r, p, c, v)),
        ),
        meaning="Each quorum has a member that has flushed the last committed record, or that no longer votes because it has lost its disk.",
    ),
)

INVARIANTS = (*GUARANTEES, *EPOCHS, *LOGS, *COMMITMENTS)


@lemma(advance_high_watermark)
def committed_is_not_lost(epoch: Variable, offset: Variable, value: Variable) -> Formula:
    """A record that a quorum has acknowledged is in the log of its epoch, and is not lost."""
    return epoch_log(epoch, offset, epoch, value) & ~lost(epoch, offset)


@lemma(advance_high_watermark)
def commits_are_in_one_log(epoch: Variable, offset: Variable, value: Variable) -> Formula:
    """Of this commit and the last one, the leader of the later epoch has both records."""
    return forall(
        *(Offset, Epoch, Value),
        lambda p, c, v: last_chosen(p, c, v) >> (epoch_log(epoch, p, c, v) | epoch_log(c, offset, epoch, value)),
    )


LEMMAS = (committed_is_not_lost, commits_are_in_one_log)
