"""The invariants of the model of voter changes: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.language import (
    TRUE,
    Formula,
    Invariant,
    Variable,
    auxiliary,
    exists,
    forall,
    safety,
)
from tautolog_spec.models.quorum_voters.actions import (
    Epoch,
    Offset,
    Quorum,
    Replica,
    Voters,
    acknowledged,
    active,
    at,
    before,
    changing,
    chosen,
    committed,
    epoch_log,
    epoch_voters,
    first,
    has,
    is_current_leader,
    last_chosen,
    leads,
    log,
    lost,
    majority,
    member,
    not_beyond,
    one_apart,
    overtaken,
    superseded,
    voter_change,
    voters_at,
)

RAFT = "Ongaro and Ousterhout 2014"


def latest(epoch: Variable) -> Formula:
    """No replica was elected in a later epoch."""
    return forall(Epoch, Replica, lambda e, r: leads(e, r) >> (e <= epoch))


GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "state_machines_agree",
        forall(Offset, Epoch, Epoch, lambda o, e, x: (chosen(o, e) & chosen(o, x)) >> (e == x)),
        meaning="Two leaders never commit different records at the same offset.",
        source=f"{RAFT}, state machine safety; KIP-853",
    ),
    safety(
        "leader_is_complete",
        forall(
            *(Epoch, Replica, Offset, Epoch),
            lambda d, r, o, e: (is_current_leader(r, d) & latest(d) & chosen(o, e)) >> log(r, o, e),
        ),
        meaning="The latest leader has every committed record.",
        source=f"{RAFT}, leader completeness; KIP-853",
        only_for=(),
    ),
    safety(
        "one_leader_per_epoch",
        forall(Epoch, Replica, Replica, lambda e, r, n: (leads(e, r) & leads(e, n)) >> (r == n)),
        meaning="Each epoch has at most one leader.",
        source=f"{RAFT}, election safety; KIP-853",
    ),
    safety(
        "logs_match",
        forall(
            *(Replica, Replica, Offset, Epoch, Offset, Epoch),
            lambda r, n, o, e, p, x: (log(r, o, e) & log(n, o, e) & (p <= o)) >> log(r, p, x).iff(log(n, p, x)),
        ),
        meaning="If two logs have a record in common, they have all earlier records in common.",
        source=f"{RAFT}, log matching",
    ),
)


def reached(replica: Variable, epoch: Variable) -> Formula:
    """The replica is in the epoch or in a later one."""
    return ~before(replica, epoch)


def each_majority_has(voters: Variable, holds: Callable[[Variable], Formula]) -> Formula:
    """Each majority of the voters has a member for which this holds."""
    return forall(Quorum, lambda q: majority(q, voters) >> exists(Replica, lambda r: member(r, q) & holds(r)))


def blocked(epoch: Variable, offset: Variable, voters: Variable) -> Formula:
    """No majority will acknowledge the record: a member has left the epoch without it."""
    return each_majority_has(voters, lambda r: ~not_beyond(r, epoch) & ~acknowledged(epoch, r, offset))


def refused(voters: Variable, later: Callable[[Variable, Variable], Formula]) -> Formula:
    """Each majority of the voters has a member that has acknowledged a later committed record with other voters."""
    return each_majority_has(
        voters,
        lambda r: exists(
            Epoch, Offset, lambda c, o: acknowledged(c, r, o) & committed(c, o) & later(c, o) & ~voters_at(c, o, voters)
        ),
    )


def no_change(epoch: Variable, among: Callable[[Variable], Formula]) -> Formula:
    """The leader of the epoch had no change of the voters at these offsets."""
    return forall(Offset, Epoch, Voters, lambda j, x, t: (epoch_log(epoch, j, x) & voter_change(x, j, t)) >> ~among(j))


LOGS: tuple[Invariant, ...] = (
    auxiliary(
        "one_epoch",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (at(r, e) & at(r, x)) >> (e == x)),
        meaning="A replica is in one epoch at a time.",
    ),
    auxiliary(
        "leader_reached",
        forall(Epoch, Replica, lambda e, n: leads(e, n) >> reached(n, e)),
        meaning="A leader has reached its epoch.",
        only_for=("leader_has_epoch_log",),
    ),
    auxiliary(
        "no_gaps",
        forall(Replica, Offset, Offset, lambda r, o, p: (has(r, p) & (o < p)) >> has(r, o)),
        meaning="A log has no gaps.",
        only_for=(
            "append_is_at_end",
            "change_is_at_end",
            "committed_below_end",
            "epochs_ascend",
            "record_anchors_log",
            "logs_match",
        ),
    ),
    auxiliary(
        "epochs_ascend",
        forall(
            *(Replica, Offset, Offset, Epoch, Epoch),
            lambda r, o, p, e, x: (log(r, o, e) & log(r, p, x) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along a log.",
    ),
    auxiliary(
        "record_epoch_reached",
        forall(Replica, Offset, Epoch, lambda r, o, e: log(r, o, e) >> reached(r, e)),
        meaning="A replica has reached the epochs of all its records.",
        only_for=("epoch_has_earlier", "acknowledged_stays", "active_knows_epoch"),
    ),
    auxiliary(
        "epoch_has_leader",
        forall(
            Epoch,
            lambda d: (
                (
                    exists(Offset, Epoch, lambda o, e: epoch_log(d, o, e))
                    | exists(Voters, lambda s: epoch_voters(d, s))
                    | exists(Offset, lambda o: committed(d, o))
                )
                >> exists(Replica, lambda n: leads(d, n))
            ),
        ),
        meaning="Only an epoch with a leader has records, voters and a high watermark.",
        only_for=(
            "winner_has_acknowledged",
            "epoch_is_unused",
            "winner_loses_nothing_old",
            "commit_extends_chosen",
            "commit_is_in_later_logs",
            "later_leader_has_same_voters",
            "next_is_refused",
        ),
    ),
    auxiliary(
        "epoch_has_earlier",
        forall(Epoch, Offset, Epoch, lambda d, o, e: epoch_log(d, o, e) >> (e <= d)),
        meaning="A leader has no record of a later epoch.",
    ),
    auxiliary(
        "epoch_one_record",
        forall(Epoch, Offset, Epoch, Epoch, lambda d, o, e, x: (epoch_log(d, o, e) & epoch_log(d, o, x)) >> (e == x)),
        meaning="The leader of an epoch never had two records at one offset.",
    ),
    auxiliary(
        "epoch_log_ascends",
        forall(
            *(Epoch, Offset, Epoch, Offset, Epoch),
            lambda d, o, e, p, x: (epoch_log(d, o, e) & epoch_log(d, p, x) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along a leader's log.",
    ),
    auxiliary(
        "leader_has_epoch_log",
        forall(
            *(Epoch, Replica, Offset, Epoch),
            lambda d, n, o, e: is_current_leader(n, d) >> log(n, o, e).iff(epoch_log(d, o, e)),
        ),
        meaning="Until it leaves its epoch, a leader loses no record.",
    ),
    auxiliary(
        "record_anchors_log",
        forall(
            *(Replica, Offset, Epoch, Offset, Epoch),
            lambda r, o, e, p, x: (log(r, o, e) & (p <= o)) >> log(r, p, x).iff(epoch_log(e, p, x)),
        ),
        meaning="Up to each of its records, a log is the log of the leader of that record's epoch.",
    ),
    auxiliary(
        "record_anchors_epoch_log",
        forall(
            *(Epoch, Offset, Epoch, Offset, Epoch),
            lambda d, o, e, p, x: (epoch_log(d, o, e) & (p <= o)) >> epoch_log(d, p, x).iff(epoch_log(e, p, x)),
        ),
        meaning="The same for the log of each leader.",
    ),
    auxiliary(
        "record_exists",
        forall(
            Epoch,
            Offset,
            lambda e, o: (
                (
                    exists(Voters, lambda s: voter_change(e, o, s) | voters_at(e, o, s))
                    | exists(Replica, lambda r: acknowledged(e, r, o))
                )
                >> epoch_log(e, o, e)
            ),
        ),
        meaning="Only a record that its leader has appended has voters, or is acknowledged.",
    ),
)

VOTERS: tuple[Invariant, ...] = (
    auxiliary(
        "epoch_has_one_set",
        forall(Epoch, Voters, Voters, lambda e, s, t: (epoch_voters(e, s) & epoch_voters(e, t)) >> (s == t)),
        meaning="A leader uses one voter set at a time.",
    ),
    auxiliary(
        "change_sets_voters",
        forall(
            Epoch, Offset, Voters, Voters, lambda e, o, s, t: voter_change(e, o, s) >> voters_at(e, o, t).iff(s == t)
        ),
        meaning="A log that ends with a change has the voters of this change.",
    ),
    auxiliary(
        "record_keeps_voters",
        forall(
            *(Epoch, Offset, Epoch, Offset, Voters),
            lambda c, o, e, k, s: (
                (
                    voter_change(e, k, s)
                    & epoch_log(c, k, e)
                    & epoch_log(c, o, c)
                    & (k < o)
                    & no_change(c, lambda j: (k < j) & (j <= o))
                )
                >> forall(Voters, lambda t: voters_at(c, o, t).iff(s == t))
            ),
        ),
        meaning="A record has the voters of the last change before it.",
        only_for=("winner_has_voters",),
    ),
    auxiliary(
        "record_keeps_first_voters",
        forall(
            Epoch,
            Offset,
            lambda c, o: (
                (epoch_log(c, o, c) & no_change(c, lambda j: j <= o))
                >> forall(Voters, lambda s: first(s).iff(voters_at(c, o, s)))
            ),
        ),
        meaning="The records before the first change have the first voters.",
        only_for=("winner_has_first_voters",),
    ),
    auxiliary(
        "leader_keeps_voters",
        forall(
            Epoch,
            Offset,
            Epoch,
            lambda d, k, e: (
                (epoch_log(d, k, e) & no_change(d, lambda j: k < j))
                >> forall(Voters, lambda s: voters_at(e, k, s).iff(epoch_voters(d, s)))
            ),
        ),
        meaning="A leader uses the voters of each record after which its log has no change.",
        only_for=(
            "winner_keeps_voters",
            "change_begins_with_own_voters",
            "commit_uses_own_voters",
            "commit_has_voters",
            "commit_keeps_later_leaders",
            "record_keeps_voters",
        ),
    ),
    auxiliary(
        "leader_keeps_first_voters",
        forall(
            Epoch,
            lambda d: (
                (exists(Replica, lambda n: leads(d, n)) & no_change(d, lambda _: TRUE))
                >> forall(Voters, lambda s: first(s).iff(epoch_voters(d, s)))
            ),
        ),
        meaning="A leader without a change in its log uses the first voters.",
        only_for=("change_begins_with_own_voters", "commit_uses_own_voters", "record_keeps_first_voters"),
    ),
    auxiliary(
        "one_change_at_a_time",
        forall(
            *(Epoch, Offset, Voters, Offset, Voters),
            lambda e, j, s, k, t: (voter_change(e, j, s) & voter_change(e, k, t) & (j < k)) >> committed(e, j),
        ),
        meaning="A leader has committed all its changes but the last one.",
    ),
    auxiliary(
        "open_change_sets_voters",
        forall(Epoch, Offset, Voters, lambda e, o, s: (voter_change(e, o, s) & ~committed(e, o)) >> epoch_voters(e, s)),
        meaning="A leader uses the voters of a change that it has not committed.",
    ),
)

COMMITMENTS: tuple[Invariant, ...] = (
    auxiliary(
        "later_leader_has_record",
        forall(
            *(Epoch, Offset, Epoch, Replica),
            lambda c, o, d, n: (leads(d, n) & (c < d) & ~lost(c, o)) >> epoch_log(d, o, c),
        ),
        meaning="All later leaders have a record that is not lost.",
    ),
    auxiliary(
        "lost_epoch_is_over",
        forall(
            Epoch,
            lambda c: (
                (overtaken(c) | exists(Offset, lambda o: lost(c, o)))
                >> exists(Epoch, Replica, lambda d, n: leads(d, n) & (c < d))
            ),
        ),
        meaning="An epoch loses records, and is overtaken, only when a later epoch has a leader.",
        only_for=("epoch_is_unused",),
    ),
    auxiliary(
        "lost_upward",
        forall(
            Epoch,
            Offset,
            Offset,
            lambda c, o, p: (lost(c, o) & ~lost(c, p)) >> (epoch_log(c, p, c) & (epoch_log(c, o, c) >> (p < o))),
        ),
        meaning="If an epoch has lost a record, it has lost all later ones, also those that its leader has not appended yet.",
    ),
    auxiliary(
        "acknowledged_stays",
        forall(Epoch, Replica, Offset, lambda c, r, o: (acknowledged(c, r, o) & ~lost(c, o)) >> log(r, o, c)),
        meaning="A replica keeps a record that it has acknowledged and that is not lost.",
    ),
    auxiliary(
        "committed_is_chosen",
        forall(Epoch, Offset, Epoch, lambda c, o, e: (committed(c, o) & epoch_log(c, o, e)) >> chosen(o, e)),
        meaning="The records below a leader's high watermark are committed.",
    ),
    auxiliary(
        "committed_below_end",
        forall(Epoch, Offset, lambda c, o: committed(c, o) >> exists(Epoch, lambda e: epoch_log(c, o, e))),
        meaning="The high watermark of a leader is not beyond the end of its log.",
        only_for=("committed_is_chosen", "committed_is_not_lost", "overtaken_cannot_change"),
    ),
    auxiliary(
        "committed_is_not_lost",
        forall(Epoch, Offset, lambda c, o: (committed(c, o) & epoch_log(c, o, c)) >> ~lost(c, o)),
        meaning="A record that its own leader has committed is not lost.",
    ),
    auxiliary(
        "chosen_has_last",
        (
            exists(Offset, Epoch, chosen)
            | exists(Epoch, Offset, Voters, voter_change)
            | exists(Epoch, Offset, committed)
            | exists(Epoch, superseded)
            | changing()
        )
        >> exists(Offset, Epoch, last_chosen),
        meaning="If any record is committed or changes the voters, there is a last committed record.",
    ),
    auxiliary(
        "chosen_up_to_last",
        forall(
            *(Offset, Epoch, Offset, Epoch),
            lambda p, c, o, e: last_chosen(p, c) >> chosen(o, e).iff((o <= p) & epoch_log(c, o, e)),
        ),
        meaning="The committed records are the log of one leader, up to the last committed record.",
    ),
    auxiliary(
        "last_is_committed",
        forall(Offset, Epoch, lambda p, c: last_chosen(p, c) >> (epoch_log(c, p, c) & committed(c, p))),
        meaning="The last committed record was committed by its own leader.",
    ),
    auxiliary(
        "superseded_before_last",
        forall(Offset, Epoch, Epoch, lambda p, c, e: last_chosen(p, c) >> superseded(e).iff(e < c)),
        meaning="The epochs before that of the last committed record are superseded.",
    ),
    auxiliary(
        "last_is_latest",
        forall(
            *(Offset, Epoch, Epoch, Offset, Voters),
            lambda p, c, e, o, s: (last_chosen(p, c) & (committed(e, o) | voter_change(e, o, s))) >> (e <= c),
        ),
        meaning="No leader of an epoch after that of the last committed record has committed a record or changed the voters.",
    ),
)

ACTIVE: tuple[Invariant, ...] = (
    auxiliary(
        "active_overlap",
        forall(Voters, Voters, lambda s, t: (active(s) & active(t)) >> ((s == t) | (changing() & one_apart(s, t)))),
        meaning="One voter set is active. During a change there are two, which differ by one voter.",
    ),
    auxiliary(
        "changing_has_change",
        forall(
            Offset,
            Epoch,
            lambda p, c: (
                last_chosen(p, c)
                >> changing().iff(exists(Offset, Voters, lambda o, s: (p < o) & voter_change(c, o, s)))
            ),
        ),
        meaning="A change is in progress if the leader of the last committed record has appended one after it.",
        only_for=("change_is_the_only_one",),
    ),
    auxiliary(
        "leader_uses_active",
        forall(Epoch, Voters, lambda e, s: (epoch_voters(e, s) & ~superseded(e)) >> active(s)),
        meaning="A leader uses an active set, until a later leader commits a record.",
    ),
    auxiliary(
        "active_knows_epoch",
        forall(
            *(Voters, Epoch, Replica),
            lambda s, d, n: (active(s) & leads(d, n)) >> each_majority_has(s, lambda r: reached(r, d)),
        ),
        meaning="Each majority of an active set has a member that has reached the latest epoch with a leader.",
        only_for=("winner_is_latest",),
    ),
    auxiliary(
        "active_knows_last",
        forall(
            *(Voters, Offset, Epoch),
            lambda s, p, c: (active(s) & last_chosen(p, c)) >> each_majority_has(s, lambda r: acknowledged(c, r, p)),
        ),
        meaning="Each majority of an active set has a member that has acknowledged the last committed record.",
        only_for=("winner_is_complete",),
    ),
    auxiliary(
        "next_knows_last",
        forall(
            *(Voters, Voters, Offset, Epoch),
            lambda s, t, p, c: (
                (active(s) & ~changing() & one_apart(s, t) & last_chosen(p, c))
                >> each_majority_has(t, lambda r: acknowledged(c, r, p))
            ),
        ),
        meaning="If no change is in progress, the same holds for each set that the next change can choose.",
        only_for=("active_knows_last", "active_knows_epoch"),
    ),
    auxiliary(
        "first_active_or_refused",
        forall(Voters, lambda s: (first(s) & ~active(s)) >> refused(s, lambda _c, _o: TRUE)),
        meaning="If the first set is not active, each of its majorities has a member with a committed record that has other voters.",
        only_for=("winner_uses_active",),
    ),
    auxiliary(
        "change_active_or_refused",
        forall(
            *(Epoch, Offset, Voters),
            lambda e, k, s: (
                (voter_change(e, k, s) & ~active(s)) >> refused(s, lambda c, o: (e < c) | ((e == c) & (k < o)))
            ),
        ),
        meaning="The same for the set of each change, with a record after this change. So a log that still uses this set wins no election.",
        only_for=("winner_uses_active",),
    ),
)

FORMER_LEADERS: tuple[Invariant, ...] = (
    auxiliary(
        "lost_is_blocked",
        forall(Epoch, Offset, Voters, lambda c, o, s: (lost(c, o) & epoch_voters(c, s)) >> blocked(c, o, s)),
        meaning="No majority of its leader's voters will acknowledge a lost record: a member has left the epoch without it.",
        only_for=("commit_is_not_lost",),
    ),
    auxiliary(
        "lost_is_blocked_next",
        forall(
            *(Epoch, Offset, Voters, Voters),
            lambda c, o, s, t: (lost(c, o) & ~overtaken(c) & epoch_voters(c, s) & one_apart(s, t)) >> blocked(c, o, t),
        ),
        meaning="Unless the epoch is overtaken, the same holds for each set that its next change can choose.",
        only_for=("lost_is_blocked",),
    ),
    auxiliary(
        "overtaken_cannot_change",
        forall(
            Epoch,
            lambda c: (
                (overtaken(c) & exists(Offset, lambda o: committed(c, o) | ~lost(c, o)))
                >> exists(Offset, Voters, lambda o, s: voter_change(c, o, s) & lost(c, o))
            ),
        ),
        meaning="The leader of an overtaken epoch will not change the voters: it will never commit a record, or its last change is lost.",
        only_for=("change_is_not_overtaken",),
    ),
    auxiliary(
        "later_leader_has_same_voters",
        forall(
            *(Epoch, Epoch, Voters),
            lambda c, d, s: (~overtaken(c) & ~superseded(c) & (c < d) & epoch_voters(d, s)) >> epoch_voters(c, s),
        ),
        meaning="Until a later leader commits, all later leaders use the voters of an epoch that is not overtaken.",
    ),
    auxiliary(
        "next_knows_epoch",
        forall(
            *(Epoch, Voters, Voters, Epoch, Replica),
            lambda c, s, t, d, n: (
                (~overtaken(c) & ~superseded(c) & epoch_voters(c, s) & one_apart(s, t) & leads(d, n) & (c < d))
                >> each_majority_has(t, lambda r: reached(r, d))
            ),
        ),
        meaning="Until then, each majority of a set that its next change can choose has a member that has reached the latest epoch.",
        only_for=("active_knows_epoch",),
    ),
    auxiliary(
        "next_is_refused",
        forall(
            *(Epoch, Voters, Voters),
            lambda e, s, t: (
                (~overtaken(e) & superseded(e) & epoch_voters(e, s) & one_apart(s, t)) >> refused(t, lambda c, _: e < c)
            ),
        ),
        meaning="From then on, each such majority has a member with a later committed record that has other voters.",
        only_for=("change_active_or_refused",),
    ),
)

INVARIANTS = (*GUARANTEES, *LOGS, *VOTERS, *COMMITMENTS, *ACTIVE, *FORMER_LEADERS)
