"""The invariants of the model of KIP-320: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.language import (
    Formula,
    Invariant,
    Variable,
    auxiliary,
    forall,
    safety,
)
from tautolog_spec.models.kip_320.actions import (
    Epoch,
    Offset,
    Record,
    Replica,
    agree,
    at,
    chosen,
    committed,
    follows,
    has,
    leads,
    local_isr,
    log,
    older,
    quorum_isr,
    quorum_leader,
    request_isr,
    request_leader,
    requested,
    written,
)

STRONG_ISR = safety(
    "strong_isr",
    forall(
        Replica,
        Offset,
        Replica,
        lambda one, offset, member: (committed(one, offset) & quorum_isr(member)) >> agree(one, member, offset),
    ),
    meaning="Every member of the ISR has every committed record, at the same offset.",
    source="KIP-320",
    only_for=(),
)


def not_beyond(replica: Variable, epoch: Variable) -> Formula:
    """The replica is not in a later epoch."""
    return forall(Epoch, lambda now: at(replica, now) >> (now <= epoch))


def latest(epoch: Variable) -> Formula:
    """The controller has announced no later epoch."""
    return forall(Epoch, lambda e: requested(e) >> (e <= epoch))


def covers(isr: Callable[[Variable], Formula], epoch: Variable) -> Formula:
    """While no member of this ISR has left the epoch, it contains the ISR of the quorum and all later leaders."""
    later = forall(Epoch, Replica, lambda d, n: (request_leader(d, n) & (epoch < d)) >> isr(n))
    stay = forall(Replica, lambda m: isr(m) >> not_beyond(m, epoch))
    return stay >> (forall(Replica, lambda m: quorum_isr(m) >> isr(m)) & later)


def knows(replica: Variable, offset: Variable, record: Variable, of: Variable) -> Formula:
    """The replica has the record, and it was committed in the replica's epoch or before."""
    return log(replica, offset, record, of) & forall(Epoch, lambda d: at(replica, d) >> chosen(d, offset, record, of))


EPOCHS: tuple[Invariant, ...] = (
    auxiliary(
        "one_epoch",
        forall(Replica, Epoch, Epoch, lambda r, e, d: (at(r, e) & at(r, d)) >> (e == d)),
        meaning="A replica is in one epoch at a time.",
    ),
    auxiliary(
        "requested_downward",
        forall(Epoch, Epoch, lambda e, d: (requested(d) & (e < d)) >> requested(e)),
        meaning="The controller announces the epochs in order.",
    ),
    auxiliary(
        "epoch_was_requested",
        forall(Replica, Epoch, lambda r, e: (at(r, e) | request_isr(e, r)) >> requested(e)),
        meaning="Only an announced epoch has replicas and an ISR.",
    ),
    auxiliary(
        "one_leader_per_epoch",
        forall(Epoch, Replica, Replica, lambda e, r, n: (request_leader(e, r) & request_leader(e, n)) >> (r == n)),
        meaning="An announcement names at most one leader.",
    ),
    auxiliary(
        "leader_in_request_isr",
        forall(Epoch, Replica, lambda e, r: request_leader(e, r) >> request_isr(e, r)),
        meaning="An announced leader is in the announced ISR.",
    ),
    auxiliary(
        "one_quorum_leader",
        forall(Replica, Replica, lambda r, n: (quorum_leader(r) & quorum_leader(n)) >> (r == n)),
        meaning="The quorum has at most one leader.",
    ),
    auxiliary(
        "leader_in_quorum_isr",
        forall(Replica, lambda r: quorum_leader(r) >> quorum_isr(r)),
        meaning="The leader in the quorum is in its ISR.",
    ),
    auxiliary(
        "leader_in_local_isr",
        forall(Replica, lambda r: follows(r, r) >> local_isr(r, r)),
        meaning="A leader is in its own ISR.",
    ),
    auxiliary(
        "follows_announced_leader",
        forall(Replica, Replica, Epoch, lambda r, n, e: (follows(r, n) & at(r, e)) >> request_leader(e, n)),
        meaning="A replica follows the leader of its epoch.",
    ),
    auxiliary(
        "leader_was_first",
        forall(Replica, Replica, Epoch, lambda r, n, e: (at(r, e) & request_leader(e, n)) >> ~older(n, e)),
        meaning="No replica reaches an epoch before its leader.",
    ),
    auxiliary(
        "latest_local_isr",
        forall(Replica, Epoch, Replica, lambda r, e, m: (leads(r, e) & latest(e) & local_isr(r, m)) >> quorum_isr(m)),
        meaning="Each member of the latest leader's ISR is in the ISR of the quorum.",
    ),
    auxiliary(
        "latest_request_isr",
        forall(
            Replica,
            Epoch,
            Replica,
            lambda r, e, m: (request_leader(e, r) & older(r, e) & latest(e) & request_isr(e, m)) >> quorum_isr(m),
        ),
        meaning="The same for the announced ISR, until this leader reaches its epoch.",
    ),
    auxiliary(
        "local_isr_covers",
        forall(Replica, Epoch, lambda r, e: leads(r, e) >> covers(lambda m: local_isr(r, m), e)),
        meaning="While no member of a leader's ISR has left its epoch, this ISR contains the ISR of the quorum and all later leaders.",
    ),
    auxiliary(
        "request_isr_covers",
        forall(
            Replica, Epoch, lambda r, e: (request_leader(e, r) & older(r, e)) >> covers(lambda m: request_isr(e, m), e)
        ),
        meaning="The same for the announced ISR of a leader that has not reached its epoch.",
    ),
)

LOGS: tuple[Invariant, ...] = (
    auxiliary(
        "one_record",
        forall(
            *(Replica, Offset, Record, Epoch, Record, Epoch),
            lambda r, o, x, e, y, d: (log(r, o, x, e) & log(r, o, y, d)) >> ((x == y) & (e == d)),
        ),
        meaning="A log has one record at each offset.",
    ),
    auxiliary(
        "no_gaps",
        forall(Replica, Offset, Offset, lambda r, o, p: (has(r, p) & (o < p)) >> has(r, o)),
        meaning="A log has no gaps.",
    ),
    auxiliary(
        "record_was_written",
        forall(Replica, Offset, Record, Epoch, lambda r, o, x, e: log(r, o, x, e) >> (written(x) & ~older(r, e))),
        meaning="Each record of a log was written, and the replica has reached the record's epoch.",
    ),
    auxiliary(
        "record_of_leader",
        forall(
            *(Replica, Offset, Record, Epoch, Replica),
            lambda r, o, x, e, n: (log(r, o, x, e) & request_leader(e, n)) >> ~older(n, e),
        ),
        meaning="An epoch has records only when its leader has reached it.",
    ),
    auxiliary(
        "epochs_ascend",
        forall(
            *(Replica, Offset, Record, Epoch, Offset, Record, Epoch),
            lambda r, o, x, e, p, y, d: (log(r, o, x, e) & log(r, p, y, d) & (o < p)) >> (e <= d),
        ),
        meaning="Epochs never decrease along a log.",
    ),
    auxiliary(
        "logs_match",
        forall(
            *(Replica, Replica, Offset, Record, Epoch, Offset, Record, Epoch),
            lambda r, n, o, x, e, p, y, d: (
                (log(r, o, x, e) & log(n, o, x, e) & (p < o) & log(r, p, y, d)) >> log(n, p, y, d)
            ),
        ),
        meaning="If two logs have a record in common, they have all earlier records in common.",
    ),
    auxiliary(
        "follower_has_prefix",
        forall(
            *(Replica, Replica, Epoch, Offset, Record, Epoch),
            lambda r, n, d, o, x, e: (at(r, d) & leads(n, d) & log(r, o, x, e)) >> log(n, o, x, e),
        ),
        meaning="A leader has all records of the replicas in its epoch.",
    ),
)

COMMITMENTS: tuple[Invariant, ...] = (
    auxiliary(
        "committed_below_end",
        forall(Replica, Offset, lambda r, o: committed(r, o) >> has(r, o)),
        meaning="The high watermark is not beyond the log end offset.",
    ),
    auxiliary(
        "committed_is_chosen",
        forall(
            *(Replica, Offset, Record, Epoch),
            lambda r, o, x, e: (committed(r, o) & log(r, o, x, e)) >> knows(r, o, x, e),
        ),
        meaning="A record below a replica's high watermark was committed in the replica's epoch or before.",
    ),
    auxiliary(
        "chosen_upward",
        forall(
            *(Epoch, Epoch, Offset, Record, Epoch),
            lambda c, d, o, x, e: (chosen(c, o, x, e) & (c < d)) >> chosen(d, o, x, e),
        ),
        meaning="A record stays committed in later epochs.",
    ),
    auxiliary(
        "chosen_of_leader",
        forall(
            *(Epoch, Offset, Record, Epoch, Replica),
            lambda c, o, x, e, n: chosen(c, o, x, e) >> (requested(e) & (request_leader(e, n) >> ~older(n, e))),
        ),
        meaning="The epoch of a committed record was announced, and its leader has reached it.",
    ),
    auxiliary(
        "isr_has_chosen",
        forall(
            *(Epoch, Offset, Record, Epoch, Replica),
            lambda c, o, x, e, m: (chosen(c, o, x, e) & quorum_isr(m)) >> knows(m, o, x, e),
        ),
        meaning="Every member of the ISR has every committed record, and has reached an epoch in which it was committed.",
    ),
    auxiliary(
        "leader_has_chosen",
        forall(
            *(Epoch, Offset, Record, Epoch, Replica),
            lambda d, o, x, e, n: (chosen(d, o, x, e) & request_leader(d, n) & not_beyond(n, d)) >> knows(n, o, x, e),
        ),
        meaning="The same for an announced leader and the records that were committed up to its epoch, until it leaves this epoch.",
    ),
    auxiliary(
        "latest_leader_has_committed",
        forall(
            *(Epoch, Offset, Record, Epoch, Replica),
            lambda c, o, x, e, n: (chosen(c, o, x, e) & leads(n, e) & latest(e)) >> committed(n, o),
        ),
        meaning="A committed record of the latest epoch is below the high watermark of this epoch's leader.",
    ),
)

INVARIANTS = (STRONG_ISR, *EPOCHS, *LOGS, *COMMITMENTS)
