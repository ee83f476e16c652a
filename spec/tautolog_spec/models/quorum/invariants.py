"""The invariants of the quorum model: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from tautolog_spec.language import Formula, Invariant, Variable, auxiliary, exists, forall, safety
from tautolog_spec.models.quorum.actions import (
    Epoch,
    Offset,
    Quorum,
    Replica,
    acknowledged,
    at,
    committed,
    elected,
    empty_vote_request,
    epoch_has,
    epoch_log,
    has,
    leads,
    left,
    log,
    lost_contact,
    member,
    resigned,
    vote_request,
    voted,
    was_candidate,
)

RAFT = "Ongaro and Ousterhout 2014"


def given_up(epoch: Variable, quorum: Variable) -> Formula:
    """A member of the quorum has lost contact with the leader of the epoch."""
    return exists(Replica, lambda r: member(r, quorum) & lost_contact(epoch, r))


GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "state_machines_agree",
        forall(
            *(Epoch, Epoch, Offset, Offset, Offset, Epoch, Epoch),
            lambda c, d, p, q, o, e, x: (
                (
                    (committed(c, p) & committed(d, q) & (c < d))
                    & ((o <= p) & (o <= q) & epoch_log(c, o, e) & epoch_log(d, o, x))
                )
                >> (e == x)
            ),
        ),
        meaning="Two leaders never commit different records at the same offset.",
        source=f"{RAFT}, state machine safety",
    ),
    safety(
        "leader_is_complete",
        forall(
            *(Epoch, Offset, Epoch, Offset, Epoch),
            lambda c, p, d, o, e: (
                (committed(c, p) & elected(d) & (c < d) & (o <= p) & epoch_log(c, o, e)) >> epoch_log(d, o, e)
            ),
        ),
        meaning="Every later leader has every committed record.",
        source=f"{RAFT}, leader completeness",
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
            *(Replica, Replica, Offset, Epoch, Offset, Epoch),
            lambda r, n, o, e, p, x: (log(r, o, e) & log(n, o, e) & (p <= o)) >> log(r, p, x).iff(log(n, p, x)),
        ),
        meaning="If two logs have a record in common, they have all earlier records in common.",
        source=f"{RAFT}, log matching",
    ),
    safety(
        "followed_leader_stays",
        forall(
            *(Epoch, Quorum),
            lambda d, q: given_up(d, q) | forall(Replica, lambda r: leads(d, r) >> (~left(r, d) | lost_contact(d, r))),
        ),
        meaning="A leader that does not resign stays the leader while no member of some quorum loses contact with it.",
        source="KIP-996",
    ),
)


def reached(voter: Variable, epoch: Variable) -> Formula:
    """The voter is in the epoch or in a later one."""
    return at(voter, epoch) | left(voter, epoch)


EPOCHS: tuple[Invariant, ...] = (
    auxiliary(
        "one_epoch",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (at(r, e) & at(r, x)) >> (e == x)),
        meaning="A voter is in one epoch at a time.",
    ),
    auxiliary(
        "left_earlier",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (at(r, e) & (x < e)) >> left(r, x)),
        meaning="A voter has left all epochs before its own.",
    ),
    auxiliary(
        "left_only_earlier",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (at(r, e) & left(r, x)) >> (x < e)),
        meaning="A voter has left only epochs before its own.",
    ),
    auxiliary(
        "left_downward",
        forall(Replica, Epoch, Epoch, lambda r, e, x: (left(r, e) & (x < e)) >> left(r, x)),
        meaning="A replica that has left an epoch has left all earlier epochs.",
    ),
)

CANDIDATES: tuple[Invariant, ...] = (
    auxiliary(
        "lost_contact_reached",
        forall(Epoch, Replica, lambda e, r: lost_contact(e, r) >> reached(r, e)),
        meaning="A voter loses contact only with leaders of epochs that it has reached.",
    ),
    auxiliary(
        "lost_contact_downward",
        forall(Epoch, Epoch, Replica, lambda d, e, r: (lost_contact(e, r) & (d < e)) >> lost_contact(d, r)),
        meaning="If a voter has lost contact in an epoch, it counts as without contact in all earlier epochs.",
    ),
    auxiliary(
        "candidate_when_lost_contact",
        forall(
            *(Epoch, Quorum),
            lambda d, q: given_up(d, q) | forall(Epoch, Replica, lambda e, r: was_candidate(e, r) >> (e <= d)),
        ),
        meaning="No voter is a candidate for an epoch after one in which a quorum still follows the leader.",
    ),
    auxiliary(
        "candidate_lost_contact",
        forall(Epoch, Epoch, Replica, lambda d, e, r: (was_candidate(e, r) & (d < e)) >> lost_contact(d, r)),
        meaning="A candidate has lost contact with the leaders of all earlier epochs.",
    ),
    auxiliary(
        "candidate_in_epoch",
        forall(Epoch, Replica, lambda e, r: was_candidate(e, r) >> reached(r, e)),
        meaning="A candidate has reached its epoch.",
    ),
    auxiliary(
        "vote_request_of_candidate",
        forall(Epoch, Replica, Epoch, Offset, lambda e, r, x, o: vote_request(e, r, x, o) >> was_candidate(e, r)),
        meaning="A replica that sends vote requests is a candidate.",
    ),
    auxiliary(
        "empty_vote_request_of_candidate",
        forall(Epoch, Replica, lambda e, r: empty_vote_request(e, r) >> was_candidate(e, r)),
        meaning="The same for a candidate with an empty log.",
    ),
)

ELECTIONS: tuple[Invariant, ...] = (
    auxiliary(
        "one_vote",
        forall(Epoch, Replica, Replica, Replica, lambda e, v, r, n: (voted(e, v, r) & voted(e, v, n)) >> (r == n)),
        meaning="A voter gives one vote in an epoch.",
    ),
    auxiliary(
        "voter_reached",
        forall(Epoch, Replica, Replica, lambda e, v, r: voted(e, v, r) >> reached(v, e)),
        meaning="A voter votes only in epochs that it has reached.",
    ),
    auxiliary(
        "candidate_reached",
        forall(Epoch, Replica, Replica, lambda e, v, r: voted(e, v, r) >> reached(r, e)),
        meaning="A voter votes only for candidates that have reached the epoch.",
    ),
    auxiliary(
        "elected_leader",
        forall(Epoch, lambda e: elected(e) >> exists(Replica, lambda r: leads(e, r))),
        meaning="An epoch with a finished election has a leader.",
    ),
    auxiliary(
        "leader_elected",
        forall(Epoch, Replica, lambda e, r: leads(e, r) >> (elected(e) & reached(r, e))),
        meaning="The epoch of a leader has a finished election, and the leader has reached it.",
    ),
    auxiliary(
        "elected_by_quorum",
        forall(
            Epoch,
            lambda e: (
                elected(e)
                >> exists(
                    Quorum,
                    lambda q: forall(Replica, Replica, lambda v, r: (member(v, q) & leads(e, r)) >> voted(e, v, r)),
                )
            ),
        ),
        meaning="A quorum voted for the leader.",
    ),
    auxiliary(
        "candidate_waits",
        forall(
            *(Epoch, Replica, Epoch, Offset, Offset),
            lambda e, r, x, o, p: (
                (vote_request(e, r, x, o) & at(r, e) & ~elected(e)) >> (log(r, o, x) & ((o < p) >> ~has(r, p)))
            ),
        ),
        meaning="Until the election is finished, the log of a candidate ends at the record in its vote request.",
    ),
    auxiliary(
        "empty_candidate_waits",
        forall(
            Epoch, Replica, Offset, lambda e, r, o: (empty_vote_request(e, r) & at(r, e) & ~elected(e)) >> ~has(r, o)
        ),
        meaning="The same for a candidate with an empty log.",
    ),
)

LOGS: tuple[Invariant, ...] = (
    auxiliary(
        "one_record",
        forall(Replica, Offset, Epoch, Epoch, lambda r, o, e, x: (log(r, o, e) & log(r, o, x)) >> (e == x)),
        meaning="A log has one record at each offset.",
    ),
    auxiliary(
        "record_below_end",
        forall(Replica, Offset, Epoch, lambda r, o, e: log(r, o, e) >> has(r, o)),
        meaning="All records are below the log end offset.",
    ),
    auxiliary(
        "no_gaps",
        forall(Replica, Offset, Offset, lambda r, o, p: (has(r, p) & (o < p)) >> has(r, o)),
        meaning="A log has no gaps.",
    ),
    auxiliary(
        "epoch_one_record",
        forall(Epoch, Offset, Epoch, Epoch, lambda d, o, e, x: (epoch_log(d, o, e) & epoch_log(d, o, x)) >> (e == x)),
        meaning="The leader of an epoch makes one record available at each offset.",
    ),
    auxiliary(
        "epoch_record_below_end",
        forall(Epoch, Offset, Epoch, lambda d, o, e: epoch_log(d, o, e) >> epoch_has(d, o)),
        meaning="Records that a leader has made available are below its log end offset.",
    ),
    auxiliary(
        "epoch_no_gaps",
        forall(Epoch, Offset, Offset, lambda d, o, p: (epoch_has(d, p) & (o < p)) >> epoch_has(d, o)),
        meaning="The records that a leader has made available have no gaps.",
    ),
    auxiliary(
        "epoch_has_leader",
        forall(Epoch, Offset, lambda d, o: epoch_has(d, o) >> elected(d)),
        meaning="Only leaders make records available.",
    ),
    auxiliary(
        "epoch_shows_earlier",
        forall(Epoch, Offset, Epoch, lambda d, o, e: epoch_log(d, o, e) >> (e <= d)),
        meaning="A leader makes only records of its own epoch and of earlier epochs available.",
    ),
    auxiliary(
        "record_epoch_reached",
        forall(Replica, Offset, Epoch, lambda r, o, e: log(r, o, e) >> reached(r, e)),
        meaning="A voter has reached the epochs of all its records.",
    ),
    auxiliary(
        "record_was_shown",
        forall(Replica, Offset, Epoch, lambda r, o, e: log(r, o, e) >> epoch_log(e, o, e)),
        meaning="Every record was made available by the leader of its own epoch.",
    ),
    auxiliary(
        "record_anchors_log",
        forall(
            *(Replica, Offset, Epoch, Offset, Epoch),
            lambda r, o, e, p, x: (log(r, o, e) & (p <= o)) >> log(r, p, x).iff(epoch_log(e, p, x)),
        ),
        meaning="If a log has a record, the earlier part of the log is what the leader of that record's epoch made "
        "available.",
    ),
    auxiliary(
        "shown_was_shown_first",
        forall(Epoch, Offset, Epoch, lambda d, o, e: epoch_log(d, o, e) >> epoch_log(e, o, e)),
        meaning="If a leader makes a record available, the leader of that record's epoch did so too.",
    ),
    auxiliary(
        "record_anchors_epoch_log",
        forall(
            *(Epoch, Offset, Epoch, Offset, Epoch),
            lambda d, o, e, p, x: (epoch_log(d, o, e) & (p <= o)) >> epoch_log(d, p, x).iff(epoch_log(e, p, x)),
        ),
        meaning="The same for all records before it.",
    ),
    auxiliary(
        "leader_shows_its_log",
        forall(
            *(Epoch, Replica, Offset, Epoch),
            lambda d, r, o, e: (
                (leads(d, r) & at(r, d)) >> ((log(r, o, e) >> epoch_log(d, o, e)) & (has(r, o) >> epoch_has(d, o)))
            ),
        ),
        meaning="While it is in its epoch, a leader has made all its records available.",
    ),
    auxiliary(
        "leader_keeps_its_log",
        forall(
            *(Epoch, Replica, Offset, Epoch),
            lambda d, r, o, e: (
                (leads(d, r) & at(r, d) & ~resigned(d))
                >> ((epoch_log(d, o, e) >> log(r, o, e)) & (epoch_has(d, o) >> has(r, o)))
            ),
        ),
        meaning="Until it resigns or leaves its epoch, a leader has all records that it has made available.",
    ),
    auxiliary(
        "epoch_log_ascends",
        forall(
            *(Epoch, Offset, Offset, Epoch, Epoch),
            lambda d, o, p, e, x: (epoch_log(d, o, e) & epoch_log(d, p, x) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along the records that a leader makes available.",
    ),
    auxiliary(
        "epochs_ascend",
        forall(
            *(Replica, Offset, Offset, Epoch, Epoch),
            lambda r, o, p, e, x: (log(r, o, e) & log(r, p, x) & (o < p)) >> (e <= x),
        ),
        meaning="Epochs never decrease along a log.",
    ),
)


def blocked(epoch: Variable, offset: Variable, quorum: Variable) -> Formula:
    """A member of the quorum has left the epoch and has not acknowledged the record.

    So it never will.
    """
    return exists(Replica, lambda r: member(r, quorum) & left(r, epoch) & ~acknowledged(epoch, r, offset))


COMMITMENTS: tuple[Invariant, ...] = (
    auxiliary(
        "acknowledged_shown",
        forall(Epoch, Replica, Offset, lambda d, r, o: acknowledged(d, r, o) >> (reached(r, d) & epoch_has(d, o))),
        meaning="An acknowledged record was made available in the epoch, and the voter has reached that epoch.",
    ),
    auxiliary(
        "committed_own_epoch",
        forall(Epoch, Offset, lambda d, o: committed(d, o) >> epoch_log(d, o, d)),
        meaning="A leader advances its high watermark only to a record of its own epoch.",
    ),
    auxiliary(
        "committed_by_quorum",
        forall(
            *(Epoch, Offset),
            lambda d, o: (
                committed(d, o)
                >> exists(Quorum, lambda q: forall(Replica, lambda r: member(r, q) >> acknowledged(d, r, o)))
            ),
        ),
        meaning="A quorum has acknowledged every committed record.",
    ),
    auxiliary(
        "chosen_stays",
        forall(
            *(Epoch, Offset, Quorum),
            lambda c, o, q: (
                ~epoch_log(c, o, c)
                | blocked(c, o, q)
                | forall(Replica, lambda r: acknowledged(c, r, o) >> log(r, o, c))
            ),
        ),
        meaning="While a quorum can still acknowledge a record, every voter that has acknowledged it keeps it.",
    ),
    auxiliary(
        "chosen_votes",
        forall(
            *(Epoch, Offset, Quorum),
            lambda c, o, q: (
                ~epoch_log(c, o, c)
                | blocked(c, o, q)
                | forall(
                    *(Replica, Epoch, Replica),
                    lambda r, d, n: (
                        (acknowledged(c, r, o) & voted(d, r, n) & (c < d) & ~elected(d) & at(n, d)) >> log(n, o, c)
                    ),
                )
            ),
        ),
        meaning="No such voter votes for a candidate that lacks the record.",
    ),
    auxiliary(
        "chosen_leads",
        forall(
            *(Epoch, Offset, Quorum),
            lambda c, o, q: (
                ~epoch_log(c, o, c)
                | blocked(c, o, q)
                | forall(Epoch, lambda d: (elected(d) & (c < d)) >> epoch_log(d, o, c))
            ),
        ),
        meaning="No candidate that lacks the record is elected.",
    ),
)

INVARIANTS = (*GUARANTEES, *EPOCHS, *CANDIDATES, *ELECTIONS, *LOGS, *COMMITMENTS)
