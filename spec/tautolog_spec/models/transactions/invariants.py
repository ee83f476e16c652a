"""The invariants of the transactions model: its guarantees, and the auxiliary invariants that the proof needs."""

from __future__ import annotations

from tautolog_spec.language import Formula, Invariant, Variable, auxiliary, exists, forall, safety
from tautolog_spec.models.reasons import BY_CONSTRUCTION
from tautolog_spec.models.transactions.actions import (
    Epoch,
    Offset,
    Partition,
    Producer,
    Transaction,
    abort_marker,
    aborted,
    aborting,
    added,
    answered_abort,
    answered_commit,
    begun,
    client_epoch,
    commit_marker,
    committed,
    committing,
    end_txn_abort,
    end_txn_commit,
    epoch,
    epoch_of,
    fenced,
    is_open,
    known,
    log,
    ongoing,
    past,
    producer_of,
    sent,
    stable,
    stored,
    used,
    uses_version_2,
    verified,
    zombie,
)

KIP_890 = "KIP-890"


def active(producer: Variable) -> Formula:
    """The coordinator knows a transaction of the producer that has not ended."""
    return ongoing(producer) | prepared(producer)


def prepared(producer: Variable) -> Formula:
    """The coordinator has decided and waits for the partitions."""
    return committing(producer) | aborting(producer)


def reached(producer: Variable, now: Variable) -> Formula:
    """The coordinator has reached the epoch."""
    return epoch(producer, now) | past(producer, now)


def version_2(transaction: Variable, producer: Variable) -> Formula:
    """The transaction uses version 2."""
    return uses_version_2(producer) & producer_of(transaction, producer)


def in_play(transaction: Variable, partition: Variable) -> Formula:
    """The transaction's batch is open in the partition, or can still be appended."""
    return verified(transaction, partition) | is_open(transaction, partition)


def version_2_in(transaction: Variable, producer: Variable, now: Variable) -> Formula:
    """The transaction uses version 2 and has this epoch."""
    return version_2(transaction, producer) & epoch_of(transaction, now)


GUARANTEES: tuple[Invariant, ...] = (
    safety(
        "no_hanging_transaction",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (producer_of(t, p) & is_open(t, q)) >> (active(p) & added(p, q)),
        ),
        meaning="If a transaction is open in a partition, the coordinator will end it there. Valid for every version.",
        source="KIP-890 part 1, KIP-664",
    ),
    safety(
        "no_aborted_read",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (version_2(t, p) & committed(t, q)) >> (answered_commit(t) & ~end_txn_abort(t)),
        ),
        meaning="A transaction is visible only if its client has asked for a commit and the coordinator has decided "
        "to commit.",
        source=KIP_890,
    ),
    safety(
        "committed_is_whole",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (
                (version_2(t, p) & answered_commit(t) & sent(t, q))
                >> (stored(t, q) & ~aborted(t, q) & (committed(t, q) | (committing(p) & added(p, q))))
            ),
        ),
        meaning="If a client has received the answer `committed`, every batch of the transaction is visible, or its "
        "commit marker is in flight.",
        source="KIP-98",
    ),
    safety(
        "one_outcome",
        forall(
            *(Transaction, Producer, Partition, Partition),
            lambda t, p, q, o: (version_2(t, p) & committed(t, q)) >> ~aborted(t, o),
        ),
        meaning="No transaction is committed in one partition and aborted in another.",
        source="KIP-98",
    ),
    safety(
        "zombie_is_fenced",
        forall(Transaction, lambda t: zombie(t) >> ~answered_commit(t)),
        meaning="A transaction is never committed after its producer was fenced or the coordinator has aborted it. "
        "Valid for every version.",
        source="KIP-98",
    ),
    safety(
        "stable_is_decided",
        forall(
            *(Partition, Offset, Transaction),
            lambda q, o, t: (stable(q, o) & log(q, o, t)) >> (committed(t, q) | aborted(t, q)),
        ),
        meaning="Every transaction that was read with `read_committed` is decided: the last stable offset never "
        "passes an open transaction.",
        source="KIP-98, KAFKA-9807",
    ),
    safety(
        "decided_once",
        forall(Transaction, Partition, lambda t, q: ~(committed(t, q) & aborted(t, q))),
        meaning="A batch does not change between visible and not visible. Valid for every version. "
        f"{BY_CONSTRUCTION}: a marker ends only open batches.",
        source="KIP-98",
    ),
)

EPOCHS: tuple[Invariant, ...] = (
    auxiliary(
        "past_is_earlier",
        forall(Producer, Epoch, Epoch, lambda p, e, d: epoch(p, e) >> past(p, d).iff(d < e)),
        meaning="A producer has one epoch, and exactly the epochs before it are past.",
    ),
    auxiliary(
        "client_epoch_reached",
        forall(Producer, Epoch, lambda p, e: client_epoch(p, e) >> reached(p, e)),
        meaning="Clients have only epochs that the coordinator has reached.",
    ),
    auxiliary(
        "epoch_of_given",
        forall(
            Transaction,
            Producer,
            Epoch,
            lambda t, p, e: (producer_of(t, p) & epoch_of(t, e)) >> (client_epoch(p, e) & reached(p, e)),
        ),
        meaning="Transactions have only epochs that the coordinator has given to a client.",
    ),
    auxiliary(
        "known_reached",
        forall(Partition, Producer, Epoch, lambda q, p, e: known(q, p, e) >> reached(p, e)),
        meaning="No partition knows a later epoch than the coordinator.",
    ),
    auxiliary(
        "known_past_fenced",
        forall(
            *(Partition, Producer, Epoch, Epoch),
            lambda q, p, e, d: known(q, p, e) >> fenced(q, p, d).iff(d < e),
        ),
        meaning="A partition fences exactly the epochs before the one that it knows.",
    ),
)

CLIENTS: tuple[Invariant, ...] = (
    auxiliary(
        "one_producer",
        forall(Transaction, Producer, Producer, lambda t, p, r: (producer_of(t, p) & producer_of(t, r)) >> (p == r)),
        meaning="A transaction has one producer.",
    ),
    auxiliary(
        "one_epoch_each",
        forall(Transaction, Epoch, Epoch, lambda t, e, d: (epoch_of(t, e) & epoch_of(t, d)) >> (e == d)),
        meaning="A transaction has one epoch.",
    ),
    auxiliary(
        "begun_has_producer",
        forall(
            Transaction,
            lambda t: (
                begun(t) >> (exists(Producer, lambda p: producer_of(t, p)) & exists(Epoch, lambda e: epoch_of(t, e)))
            ),
        ),
        meaning="A transaction that has begun has a producer and an epoch.",
    ),
    auxiliary(
        "only_begun",
        forall(
            *(Transaction, Producer, Epoch, Partition),
            lambda t, p, e, q: (
                (producer_of(t, p) | epoch_of(t, e) | sent(t, q) | end_txn_commit(t) | end_txn_abort(t) | zombie(t))
                >> begun(t)
            ),
        ),
        meaning="Nothing happens in a transaction before it begins.",
    ),
    auxiliary(
        "one_in_an_epoch",
        forall(
            *(Transaction, Transaction, Producer, Epoch),
            lambda t, s, p, e: (version_2_in(t, p, e) & version_2_in(s, p, e)) >> (t == s),
        ),
        meaning="In version 2 an epoch has one transaction.",
        source=KIP_890,
    ),
    auxiliary(
        "one_end_txn",
        forall(Transaction, lambda t: ~(end_txn_commit(t) & end_txn_abort(t))),
        meaning="A client asks either for a commit or for an abort.",
    ),
    auxiliary(
        "answer_matches_end_txn",
        forall(
            Transaction, lambda t: (answered_commit(t) >> end_txn_commit(t)) & (answered_abort(t) >> end_txn_abort(t))
        ),
        meaning="The coordinator's answer matches the client's request.",
    ),
    auxiliary(
        "end_txn_commit_when_stored",
        forall(Transaction, Partition, lambda t, q: (end_txn_commit(t) & sent(t, q)) >> stored(t, q)),
        meaning="A client asks for a commit only when all its batches are stored.",
    ),
    auxiliary(
        "answered_is_past",
        forall(
            *(Transaction, Producer, Epoch),
            lambda t, p, e: (version_2_in(t, p, e) & (answered_commit(t) | answered_abort(t))) >> past(p, e),
        ),
        meaning="In version 2 the end of a transaction ends its epoch.",
        source=KIP_890,
    ),
    auxiliary(
        "zombie_is_past",
        forall(
            Transaction, Producer, Epoch, lambda t, p, e: (zombie(t) & producer_of(t, p) & epoch_of(t, e)) >> past(p, e)
        ),
        meaning="The epoch of a fenced transaction is past.",
    ),
    auxiliary(
        "past_is_answered_or_fenced",
        forall(
            *(Transaction, Producer, Epoch),
            lambda t, p, e: (
                (producer_of(t, p) & epoch_of(t, e) & past(p, e))
                >> (zombie(t) | answered_commit(t) | answered_abort(t))
            ),
        ),
        meaning="If the epoch of a transaction is past, the transaction has ended as its client asked, or it is "
        "fenced.",
    ),
)

COORDINATOR: tuple[Invariant, ...] = (
    auxiliary(
        "one_mode",
        forall(
            Producer,
            lambda p: ~(ongoing(p) & prepared(p)) & ~(committing(p) & aborting(p)),
        ),
        meaning="A transaction is either ongoing, or being committed, or being aborted.",
    ),
    auxiliary(
        "added_when_active",
        forall(Producer, Partition, lambda p, q: added(p, q) >> active(p)),
        meaning="Only a transaction that has not ended has partitions.",
    ),
    auxiliary(
        "marker_reached",
        forall(
            Producer,
            Epoch,
            Partition,
            lambda p, e, q: (commit_marker(p, e, q) | abort_marker(p, e, q)) >> reached(p, e),
        ),
        meaning="Markers contain only epochs that the coordinator has reached.",
    ),
    auxiliary(
        "marker_on_its_way",
        forall(
            *(Producer, Epoch, Partition),
            lambda p, e, q: (
                (epoch(p, e) & added(p, q))
                >> ((committing(p) >> commit_marker(p, e, q)) & (aborting(p) >> abort_marker(p, e, q)))
            ),
        ),
        meaning="The coordinator has sent a marker to every partition that it waits for.",
    ),
    auxiliary(
        "marker_of_decision",
        forall(
            *(Producer, Epoch, Partition),
            lambda p, e, q: (
                (uses_version_2(p) & epoch(p, e))
                >> (~(commit_marker(p, e, q) & aborting(p)) & ~(abort_marker(p, e, q) & committing(p)))
            ),
        ),
        meaning="In version 2 all markers of an epoch contain the same decision.",
        source=KIP_890,
    ),
)

PARTITIONS: tuple[Invariant, ...] = (
    auxiliary(
        "stored_sent",
        forall(Transaction, Partition, lambda t, q: (stored(t, q) | verified(t, q)) >> sent(t, q)),
        meaning="Partitions store only batches that were sent.",
    ),
    auxiliary(
        "decided_stored",
        forall(Transaction, Partition, lambda t, q: (committed(t, q) | aborted(t, q)) >> stored(t, q)),
        meaning="Markers end only stored batches.",
    ),
    auxiliary(
        "log_stored",
        forall(Partition, Offset, Transaction, lambda q, o, t: log(q, o, t) >> (stored(t, q) & used(q, o))),
        meaning="Every batch in the log is stored.",
    ),
    auxiliary(
        "stored_is_in_log",
        forall(Transaction, Partition, lambda t, q: stored(t, q) >> exists(Offset, lambda o: log(q, o, t))),
        meaning="Every stored batch has an offset.",
    ),
    auxiliary(
        "one_batch_at_an_offset",
        forall(
            Partition, Offset, Transaction, Transaction, lambda q, o, t, s: (log(q, o, t) & log(q, o, s)) >> (t == s)
        ),
        meaning="There is one batch at each offset.",
    ),
    auxiliary(
        "stable_used",
        forall(Partition, Offset, lambda q, o: stable(q, o) >> used(q, o)),
        meaning="Every offset below the last stable offset is below the log end offset.",
    ),
    auxiliary(
        "used_downward",
        forall(Partition, Offset, Offset, lambda q, o, n: (used(q, n) & (o < n)) >> used(q, o)),
        meaning="A log has no gaps.",
    ),
    auxiliary(
        "verified_is_added",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (producer_of(t, p) & verified(t, q)) >> (active(p) & added(p, q)),
        ),
        meaning="Every verified batch belongs to a transaction that has not ended in this partition.",
        source="KIP-890 part 1, KAFKA-14884",
    ),
    auxiliary(
        "verified_in_epoch",
        forall(
            *(Transaction, Producer, Epoch, Partition),
            lambda t, p, e, q: (
                (version_2_in(t, p, e) & in_play(t, q)) >> ((ongoing(p) >> epoch(p, e)) & (prepared(p) >> past(p, e)))
            ),
        ),
        meaning="In version 2 every verified or open batch belongs to the coordinator's current transaction.",
        source=KIP_890,
    ),
    auxiliary(
        "one_active_transaction",
        forall(
            *(Transaction, Transaction, Producer, Partition, Partition),
            lambda t, s, p, q, o: (version_2(t, p) & version_2(s, p) & in_play(t, q) & in_play(s, o)) >> (t == s),
        ),
        meaning="In version 2 two transactions of one producer never have verified or open batches at the same time.",
        source=KIP_890,
    ),
    auxiliary(
        "open_is_known",
        forall(
            *(Transaction, Producer, Epoch, Partition),
            lambda t, p, e, q: (version_2_in(t, p, e) & is_open(t, q)) >> known(q, p, e),
        ),
        meaning="A partition with an open transaction knows its epoch, and no later one.",
    ),
    auxiliary(
        "marker_seen_nothing_verified",
        forall(
            *(Transaction, Producer, Epoch, Partition),
            lambda t, p, e, q: (version_2(t, p) & prepared(p) & epoch(p, e) & known(q, p, e)) >> ~verified(t, q),
        ),
        meaning="After the current marker was written to a partition, no batch is verified there.",
        source="KAFKA-14884",
    ),
)


def later_marker(producer: Variable, now: Variable, seen: Variable, partition: Variable) -> Formula:
    """A marker with a later epoch exists."""
    return (now < seen) & (commit_marker(producer, seen, partition) | abort_marker(producer, seen, partition))


OUTCOMES: tuple[Invariant, ...] = (
    auxiliary(
        "later_marker_is_present",
        forall(
            *(Transaction, Producer, Epoch, Partition, Epoch, Partition),
            lambda t, p, e, q, d, o: (
                (version_2_in(t, p, e) & in_play(t, q) & later_marker(p, e, d, o)) >> (epoch(p, d) & prepared(p))
            ),
        ),
        meaning="The first marker with an epoch later than that of an open transaction is the marker that ends it.",
        source="KIP-890, KIP-1228",
    ),
    auxiliary(
        "open_ends_as_answered",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (
                (version_2(t, p) & in_play(t, q))
                >> ((committing(p) >> answered_commit(t)) & (aborting(p) >> ~answered_commit(t)))
            ),
        ),
        meaning="An open transaction will end as its client was told.",
    ),
    auxiliary(
        "decided_is_past",
        forall(
            *(Transaction, Producer, Epoch, Partition),
            lambda t, p, e, q: (version_2_in(t, p, e) & (committed(t, q) | aborted(t, q))) >> past(p, e),
        ),
        meaning="If a transaction of version 2 has ended in some partition, its epoch is past.",
    ),
    auxiliary(
        "aborted_not_answered_commit",
        forall(
            *(Transaction, Producer, Partition),
            lambda t, p, q: (version_2(t, p) & aborted(t, q)) >> ~answered_commit(t),
        ),
        meaning="If a transaction was aborted in some partition, its client was not told `committed`.",
    ),
)

INVARIANTS = (*GUARANTEES, *EPOCHS, *CLIENTS, *COORDINATOR, *PARTITIONS, *OUTCOMES)
