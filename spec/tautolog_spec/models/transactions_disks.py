"""Transactions in logs that are synced one by one, as with `--fsync interval`. It adds power cuts to the model `transactions`.

A transaction writes to the log of its coordinator and to the log of each partition. A power cut takes another suffix from each of
them. The transaction stays whole or absent because each write waits until the one before it is *durable*, which means synced on each
in-sync replica:

1. The entry that adds a partition to the transaction is durable before the records. Otherwise no coordinator would end them.
2. The records are durable before their acknowledgement, and so before the decision to commit. Otherwise a part would be committed.
3. The decision is durable before the markers. Otherwise the coordinator could abort what one partition has committed.
4. The markers are durable before the completion. Otherwise nobody would write a lost marker again.

The offsets that a group commits in a transaction are the records of one more partition. A power cut of all brokers is one step for each
log. The client may outlive it, and continue its transaction.

A kill changes no relation, because the page cache survives it, and brokers have no state here besides their logs. So the proof covers a
kill before any step, provided that the new process waits, too: an entry that it finds in a log may not be durable yet.

The model has the transactions of one producer, in their order. It leaves out epochs and late messages (see `transactions`), and changes
of the ISR (see `replication`): a replica must have synced all durable entries before it counts as in sync.
"""

from __future__ import annotations

from collections.abc import Callable

from tautolog_spec.fixes import Fix
from tautolog_spec.language import (
    Configuration,
    Formula,
    Invariant,
    Model,
    Reachable,
    Sort,
    Step,
    Variable,
    action,
    auxiliary,
    exists,
    forall,
    relation,
    safety,
    when,
)
from tautolog_spec.language.relations import Update

Transaction = Sort("Transaction", ordered=True)
Partition = Sort("Partition")
Replica = Sort("Replica")


class Entry:
    """A kind of log entry, as two relations: the leader has written it, and a replica has synced it."""

    def __init__(self, name: str, *sorts: Sort, meaning: str) -> None:
        self.written = relation(name, *sorts, meaning=f"the leader's log has {meaning}")
        self.synced = relation(f"{name}_synced", Replica, *sorts, meaning=f"the replica has synced {meaning}")

    def durable(self, *key: Variable) -> Formula:
        """Each in-sync replica has synced the entry."""
        return forall(Replica, lambda r: self.synced(r, *key))

    def awaited(self, *key: Variable) -> Formula:
        """The next write of the transaction may follow the entry."""
        return when(Fix.TRANSACTION_SYNC_ORDER, self.durable(*key), self.written(*key))


added = Entry("added", Transaction, Partition, meaning="the entry that adds the partition to the transaction")
commit = Entry("commit", Transaction, meaning="the decision to commit")
abort = Entry("abort", Transaction, meaning="the decision to abort")
completion = Entry("completion", Transaction, meaning="the completion of the transaction")
records = Entry("records", Transaction, Partition, meaning="the records of the transaction in the partition")
commit_marker = Entry("commit_marker", Transaction, Partition, meaning="the commit marker in the partition")
abort_marker = Entry("abort_marker", Transaction, Partition, meaning="the abort marker in the partition")
acknowledged = relation("acknowledged", Transaction, Partition, meaning="the client knows that its records are stored")

STATES = (commit, abort, completion)
"""With `added`, the entries of the coordinator's log."""
BATCHES = (records, commit_marker, abort_marker)
"""The entries of a partition's log."""


def decided(transaction: Variable) -> Formula:
    """The coordinator's log has a decision."""
    return commit.written(transaction) | abort.written(transaction)


def marked(transaction: Variable, partition: Variable) -> Formula:
    """The partition has a marker of the transaction."""
    return commit_marker.written(transaction, partition) | abort_marker.written(transaction, partition)


def ongoing(transaction: Variable, partition: Variable) -> Formula:
    """The coordinator will send a marker to the partition, at the latest after the timeout of the transaction."""
    return added.written(transaction, partition) & ~completion.written(transaction)


@action(Transaction, Partition)
def add_partition(transaction: Variable, partition: Variable) -> Step:
    """The coordinator adds a partition to a transaction, after it has completed all earlier ones."""
    return Step(
        requires=(
            ~decided(transaction),
            forall(Transaction, lambda t: (t < transaction) >> completion.written(t)),
        ),
        updates=(added.written.insert(transaction, partition),),
    )


@action(Transaction, Partition)
def append(transaction: Variable, partition: Variable) -> Step:
    """The leader of a partition appends records that the coordinator has verified."""
    return Step(
        requires=(added.awaited(transaction, partition), ~marked(transaction, partition)),
        updates=(records.written.insert(transaction, partition),),
    )


@action(Transaction, Partition)
def acknowledge(transaction: Variable, partition: Variable) -> Step:
    """The client gets the response to its records. It commits only after it has all responses."""
    return Step(
        requires=(records.awaited(transaction, partition),), updates=(acknowledged.insert(transaction, partition),)
    )


def _decide(decision: Entry, transaction: Variable) -> Step:
    return Step(
        requires=(exists(Partition, lambda q: added.written(transaction, q)), ~decided(transaction)),
        updates=(decision.written.insert(transaction),),
    )


@action(Transaction)
def decide_commit(transaction: Variable) -> Step:
    """The client commits."""
    return _decide(commit, transaction)


@action(Transaction)
def decide_abort(transaction: Variable) -> Step:
    """The client aborts, a new client fences it, or the transaction times out."""
    return _decide(abort, transaction)


def _mark(decision: Entry, marker: Entry, transaction: Variable, partition: Variable) -> Step:
    return Step(
        requires=(decision.awaited(transaction), added.written(transaction, partition)),
        updates=(marker.written.insert(transaction, partition),),
    )


@action(Transaction, Partition)
def write_commit_marker(transaction: Variable, partition: Variable) -> Step:
    """The leader of a partition appends a commit marker."""
    return _mark(commit, commit_marker, transaction, partition)


@action(Transaction, Partition)
def write_abort_marker(transaction: Variable, partition: Variable) -> Step:
    """The leader of a partition appends an abort marker."""
    return _mark(abort, abort_marker, transaction, partition)


@action(Transaction)
def complete(transaction: Variable) -> Step:
    """Each partition has confirmed its marker, so the coordinator will send none again."""

    def has_confirmed(q: Variable) -> Formula:
        return commit_marker.awaited(transaction, q) | abort_marker.awaited(transaction, q)

    return Step(
        requires=(decided(transaction), forall(Partition, lambda q: added.written(transaction, q) >> has_confirmed(q))),
        updates=(completion.written.insert(transaction),),
    )


@action(Replica)
def sync_coordinator(replica: Variable) -> Step:
    """The coordinator's log reaches the disk of a replica, by a sync or because the kernel writes it back."""

    def sync(entry: Entry) -> Update:
        return entry.synced.assign(replica, ..., to=entry.written)

    return Step(updates=(added.synced.assign(replica, ..., ..., to=added.written), *map(sync, STATES)))


@action(Replica, Partition)
def sync_partition(replica: Variable, partition: Variable) -> Step:
    """The log of a partition reaches the disk of a replica."""

    def sync(entry: Entry) -> Update:
        return entry.synced.assign(replica, ..., partition, to=lambda t: entry.written(t, partition))

    return Step(updates=tuple(map(sync, BATCHES)))


@action(Replica)
def power_cut_of_coordinator(leader: Variable) -> Step:
    """Any replica leads the coordinator's log with the entries on its disk, and the others truncate their logs to it."""

    def truncate(entry: Entry) -> tuple[Update, Update]:
        return (
            entry.written.assign(..., to=lambda t: entry.synced(leader, t)),
            entry.synced.remove(..., ..., where=lambda _r, t: ~entry.synced(leader, t)),
        )

    return Step(
        updates=(
            added.written.assign(..., ..., to=lambda t, q: added.synced(leader, t, q)),
            added.synced.remove(..., ..., ..., where=lambda _r, t, q: ~added.synced(leader, t, q)),
            *(update for entry in STATES for update in truncate(entry)),
        )
    )


@action(Replica, Partition)
def power_cut_of_partition(leader: Variable, partition: Variable) -> Step:
    """Any replica leads a partition with the entries on its disk, and the others truncate their logs to it."""

    def truncate(entry: Entry) -> tuple[Update, Update]:
        return (
            entry.written.assign(..., partition, to=lambda t: entry.synced(leader, t, partition)),
            entry.synced.remove(..., ..., partition, where=lambda _r, t: ~entry.synced(leader, t, partition)),
        )

    return Step(updates=tuple(update for entry in BATCHES for update in truncate(entry)))


GUARANTEES = (
    safety(
        "committed_is_whole",
        forall(
            *(Transaction, Partition, Partition),
            lambda t, p, q: (
                (commit_marker.written(t, p) & acknowledged(t, q))
                >> (records.written(t, q) & (commit_marker.written(t, q) | (commit.written(t) & ongoing(t, q))))
            ),
        ),
        meaning="If one partition has committed a transaction, all its acknowledged records and offsets are stored, and each "
        "partition has a commit marker or will get one.",
        source="KIP-98",
    ),
    safety(
        "one_outcome",
        forall(
            *(Transaction, Partition, Partition),
            lambda t, p, q: ~(commit_marker.written(t, p) & abort_marker.written(t, q)),
        ),
        meaning="No transaction is committed in one partition and aborted in another.",
        source="KIP-98",
    ),
    safety(
        "no_hanging_transaction",
        forall(Transaction, Partition, lambda t, q: records.written(t, q) >> (marked(t, q) | ongoing(t, q))),
        meaning="The coordinator knows each open transaction of a partition, so it will end it.",
        source="KIP-890",
    ),
    safety(
        "earlier_is_complete",
        forall(
            *(Transaction, Transaction, Partition),
            lambda s, t, q: ((s < t) & records.written(t, q)) >> completion.written(s),
        ),
        meaning="No power cut makes the coordinator repeat a marker that would end the records of a later transaction.",
        source="this design",
    ),
)


def _always(name: str, holds: Callable[[Variable, Variable, Variable], Formula], meaning: str) -> Invariant:
    return auxiliary(name, forall(Replica, Transaction, Partition, holds), meaning=meaning)


LEMMAS = (
    _always(
        "synced_is_written",
        lambda n, t, q: (
            (added.synced(n, t, q) >> added.written(t, q))
            & (commit.synced(n, t) >> commit.written(t))
            & (abort.synced(n, t) >> abort.written(t))
            & (completion.synced(n, t) >> completion.written(t))
            & (records.synced(n, t, q) >> records.written(t, q))
            & (commit_marker.synced(n, t, q) >> commit_marker.written(t, q))
            & (abort_marker.synced(n, t, q) >> abort_marker.written(t, q))
        ),
        "A disk has only entries of the leader's log.",
    ),
    _always(
        "records_follow_entry",
        lambda n, t, q: records.written(t, q) >> added.synced(n, t, q),
        "The entry of a partition is durable before its records exist.",
    ),
    _always(
        "acknowledged_is_durable",
        lambda n, t, q: acknowledged(t, q) >> records.synced(n, t, q),
        "Acknowledged records are durable.",
    ),
    _always(
        "marker_follows_decision",
        lambda n, t, q: (
            (commit_marker.written(t, q) >> commit.synced(n, t)) & (abort_marker.written(t, q) >> abort.synced(n, t))
        ),
        "A decision is durable before its markers exist.",
    ),
    _always(
        "completion_follows_markers",
        lambda n, t, q: (
            (completion.written(t) & added.written(t, q))
            >> (commit_marker.synced(n, t, q) | abort_marker.synced(n, t, q))
        ),
        "All markers are durable before the completion exists.",
    ),
    auxiliary(
        "decided_once",
        forall(Transaction, lambda t: ~(commit.written(t) & abort.written(t))),
        meaning="A log has at most one decision about a transaction.",
    ),
    auxiliary(
        "completion_follows_decision",
        forall(
            *(Replica, Transaction),
            lambda n, t: (
                (completion.written(t) >> decided(t))
                & (completion.synced(n, t) >> (commit.synced(n, t) | abort.synced(n, t)))
            ),
        ),
        meaning="A log or a disk with a completion has the decision.",
    ),
    auxiliary(
        "entry_follows_completion",
        forall(
            *(Replica, Transaction, Transaction, Partition),
            lambda n, s, t, q: (
                (s < t)
                >> ((added.written(t, q) >> completion.written(s)) & (added.synced(n, t, q) >> completion.synced(n, s)))
            ),
        ),
        meaning="A log or a disk with a transaction has the completions of all earlier ones.",
    ),
)

MODEL = Model(
    name="transactions-disks",
    title="Transactions with power cuts",
    description=__doc__ or "",
    relations=(*(part for entry in (added, *STATES, *BATCHES) for part in (entry.written, entry.synced)), acknowledged),
    initial=(),
    actions=(
        *(add_partition, append, acknowledge, decide_commit, decide_abort, write_commit_marker, write_abort_marker),
        *(complete, sync_coordinator, sync_partition, power_cut_of_coordinator, power_cut_of_partition),
    ),
    invariants=(*GUARANTEES, *LEMMAS),
    reachable=(
        Reachable(
            "commits",
            exists(Transaction, Partition, lambda t, q: acknowledged(t, q) & commit.written(t) & completion.durable(t)),
            "A transaction with records is committed and complete.",
        ),
        Reachable(
            "aborts",
            exists(Transaction, Partition, lambda t, q: acknowledged(t, q) & abort.written(t) & completion.durable(t)),
            "A transaction with records is aborted and complete.",
        ),
    ),
    configurations=(
        Configuration(
            {"Transaction": 1, "Partition": 2, "Replica": 2},
            distinct=1_814,
            depth=19,
            unreached=("premise of earlier_is_complete",),
        ),
        Configuration({"Transaction": 2, "Partition": 1, "Replica": 2}, distinct=990, depth=23),
    ),
    redundant={
        f"power_cut_of_partition updates {name}": "an entry that survives a power cut does no harm"
        for name in ("records", "commit_marker", "abort_marker")
    },
    proved=True,
)
