"""Transactions over several partitions, for any number of producers, transactions, partitions, epochs and offsets.

A client has a producer id and an *epoch*. It begins a transaction, sends batches to the leaders of partitions, and asks
the transaction coordinator to commit or to abort (EndTxn). The coordinator knows which partitions take part. It first
writes its decision to its own log and answers the client. Then it sends a *marker* to each of these partitions, and
repeats it until the partition has answered. After that it is ready for the next transaction. With `read_committed`,
consumers see the records before a commit marker and never see the records before an abort marker. A transaction without
a marker is *open*. Consumers wait below its first offset. This point is the last stable offset.

All messages are facts that stay true. So a batch, an EndTxn or a marker may arrive late, twice or never, whatever the
sender has done since. The protocol must tolerate this, and for years it did not:

- Version 1 (KIP-98): a client has one epoch for all its transactions. A batch that arrives after the marker opens a new
  transaction that never ends (a *hanging transaction*). The last stable offset then never increases.
- Version 1 with verification (first part of KIP-890): the leader asks the coordinator whether a batch belongs to an ongoing
  transaction, and asks again if a marker has arrived in the meantime. No transaction hangs any more. But a late batch, EndTxn or
  marker may meet the *next* transaction of the same epoch. Then it joins this transaction, ends it, or splits it.
- Version 2 (second part of KIP-890): every end of a transaction starts a new epoch, and the marker already contains it. So each
  epoch has one transaction, and a late message has the wrong epoch.

A cluster can have producers of both versions, and so can this model: the proof covers any mixture. The guarantees about
visibility are only valid for version 2. Three guarantees are valid for all versions: no transaction hangs, a fenced
producer commits nothing, and a consumer never reads past an open transaction. Without the fix `KIP_890_EPOCH_BUMP`,
version 2 is version 1 with verification. Without `KIP_890_VERIFICATION` too, it is plain version 1. The model
`transactions-1` contains version 1 alone.

Why is the protocol correct? Every verified or open batch in a partition belongs to the coordinator's current
transaction (`verified_in_epoch`, `one_active_transaction`). So each producer has only one active transaction at a time. The first
marker with an epoch later than that of an open transaction is the marker that ends it (`later_marker_is_present`). This
marker agrees with the answer to the client (`open_ends_as_answered`). A partition forgets an idle producer after a day. Then it
can no longer check epochs, but it still verifies batches. So the first part of KIP-890 is necessary even with the
second.

The model simplifies some things. It has no sequence numbers (see `idempotence`), so a transaction sends one batch to a
partition. The logs are not replicated (see `replication`) and lose nothing (see `transactions-disks`), and
a marker takes no offset. A coordinator that moves to
another broker finds its decisions in its log; messages from before are late messages. Offsets that a consumer group
commits in a transaction are a batch for one more partition. The leader's question to the coordinator and the answer are
one step, because a marker between them makes the answer invalid (KAFKA-14884).
"""

from __future__ import annotations

from tautolog_spec.language import (
    Configuration,
    Formula,
    Liveness,
    Model,
    Reachable,
    Variable,
    exists,
    forall,
)
from tautolog_spec.language.models import Facts, Sizes
from tautolog_spec.models.transactions.actions import (
    ACTIONS,
    RELATIONS,
    Epoch,
    Offset,
    Partition,
    Producer,
    Transaction,
    aborted,
    aborting,
    answered_abort,
    answered_commit,
    client_epoch,
    committed,
    committing,
    epoch,
    is_open,
    stable,
    uses_version_2,
    zombie,
)
from tautolog_spec.models.transactions.invariants import INVARIANTS


def all_use_version_2(sizes: Sizes) -> tuple[Sizes, Facts]:
    """In a finite instance all producers use version 2."""
    return {}, {uses_version_2.name: frozenset((number,) for number in range(sizes[Producer.name]))}


def first(now: Variable) -> Formula:
    """No epoch is earlier."""
    return forall(Epoch, lambda e: now <= e)


FAIR = ("abort_on_timeout", "confirm_commit_marker", "confirm_abort_marker", "complete_transaction")
"""The actions that the coordinator repeats until they succeed."""

LIVENESS = (
    Liveness(
        "no_transaction_hangs",
        trigger=exists(Transaction, Partition, is_open),
        goal=forall(Transaction, Partition, lambda t, q: ~is_open(t, q)),
        fair=FAIR,
        meaning="Every open transaction ends, by its client or by the coordinator's timeout.",
        source="KIP-890, KIP-664",
    ),
    Liveness(
        "decisions_are_carried_out",
        trigger=exists(Producer, lambda p: committing(p) | aborting(p)),
        goal=forall(Producer, lambda p: ~committing(p) & ~aborting(p)),
        fair=FAIR,
        meaning="A coordinator that has decided finally becomes ready for the next transaction.",
        source="KIP-98, KAFKA-19999",
    ),
)

SOMETIMES = (
    Reachable(
        "goes_on",
        exists(
            *(Transaction, Partition, Transaction),
            lambda t, q, s: committed(t, q) & is_open(s, q) & answered_commit(t) & ~answered_commit(s) & (t != s),
        ),
        "One transaction is committed, and a later one is open.",
    ),
    Reachable("commits", exists(Transaction, Partition, committed), "A transaction is committed in a partition."),
    Reachable("aborts", exists(Transaction, Partition, aborted), "A transaction is aborted in a partition."),
    Reachable(
        "answers_abort",
        exists(Transaction, Partition, lambda t, q: answered_abort(t) & aborted(t, q)),
        "A client learns that its transaction is aborted, and a part of it was stored.",
    ),
    Reachable("fences", exists(Transaction, zombie), "A client is fenced during a transaction."),
    Reachable("is_read", exists(Partition, Offset, stable), "A consumer reads a record with `read_committed`."),
)

NOTHING_TO_END = "a marker in a partition that takes no part in the transaction would end nothing"

REDUNDANT = {
    "send_batch requires ¬end_txn_abort(transaction)": "a client that has asked for an abort sends no more batches; a further "
    "batch would be aborted or refused",
    "append requires ¬fenced(partition, producer, now)": "verification is stronger; without KIP_890_VERIFICATION "
    "only this fence refuses a late batch, until the partition forgets the producer",
    "confirm_commit_marker requires added(producer, partition)": NOTHING_TO_END,
    "confirm_abort_marker requires added(producer, partition)": NOTHING_TO_END,
    "complete_transaction requires committing(producer) ∨ aborting(producer)": "without a decision this step changes nothing",
}

MODEL = Model(
    name="transactions",
    title="Transactions over several partitions",
    description=__doc__ or "",
    relations=RELATIONS,
    initial=(
        epoch.assign(..., ..., to=lambda _, e: first(e)),
        client_epoch.assign(..., ..., to=lambda _, e: first(e)),
    ),
    actions=ACTIONS,
    invariants=INVARIANTS,
    reachable=SOMETIMES,
    liveness=LIVENESS,
    configurations=(
        Configuration(
            {"Producer": 1, "Transaction": 2, "Partition": 1, "Epoch": 3, "Offset": 2},
            distinct=3_277,
            depth=20,
            live=True,
        ),
        Configuration(
            {"Producer": 2, "Transaction": 2, "Partition": 1, "Epoch": 2, "Offset": 2}, distinct=25_902, depth=20
        ),
        Configuration(
            {"Producer": 1, "Transaction": 2, "Partition": 2, "Epoch": 3, "Offset": 2},
            distinct=160_981,
            depth=31,
            nightly=True,
        ),
    ),
    frame=all_use_version_2,
    redundant=REDUNDANT,
    proved=True,
)
