"""The requests between a transaction coordinator and the leaders of partitions are repeated, and late answers to them do not count.

* A decided transaction has a marker under way, or waits only for the next attempt.
* A batch begins a transaction only if the coordinator was asked after the last marker, and in this leader epoch (KAFKA-14884).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from tautolog.core.coordinator import backlog
from tautolog.core.runtime.node import Outcome
from tautolog.core.transactions import markers
from tautolog.core.transactions.transaction import DECIDED
from tautolog.invariants.coordinators.fences import serves
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Due, Node, Observer, Replica, Rule
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from tautolog.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class MarkerRequests(Rule):
    """Observes the channel to the brokers, because a request to the same broker is no effect."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._questions: dict[tuple[Replica, int], tuple[int, int, bool]] = {}
        """The leader epoch and the end of the log at the last question for each producer id, and whether sequence 0 must follow."""
        self._under_way: Counter[tuple[Node, int]] = Counter()
        self._attempts: Counter[tuple[Node, int | str]] = Counter()
        """The markers for each producer id, and the records for each transactional id."""

    def watch(self, node: Node) -> None:
        """Count the attempts."""

        def write(write: Callable[..., Any], name: str, *arguments: Any) -> Any:
            self._attempts[node, name] += 1
            return write(name, *arguments)

        probes.JOURNAL_WRITE.around(node.broker.transactions.journal, write)
        probes.BROKER_CHANNEL_SEND.around(probes.channel_of(node.broker.verification), partial(self._send, node))

    def _send(self, node: Node, send: Callable[..., None], *arguments: Any, **options: Any) -> None:
        *others, body, then = arguments
        if isinstance(body, AddPartitionsToTxnRequest):
            for asked in body.transactions:
                for key in [(topic.name, index) for topic in asked.topics for index in topic.partitions]:
                    if (replica := node.replica(*key)) is not None:
                        first = not asked.verify_only and asked.producer_id not in replica.log.producers.producers
                        self._questions[replica, asked.producer_id] = replica.leader_epoch, replica.end, first
        elif isinstance(body, WriteTxnMarkersRequest):
            sender = node, body.markers[0].producer_id
            self._attempts[sender] += 1
            self._under_way[sender] += 1
            then = partial(self._answered, sender, then)
        send(*others, body, then, **options)

    def _answered(self, sender: tuple[Node, int], then: Callable[[Outcome], None], outcome: Outcome) -> None:
        self._under_way[sender] -= 1
        then(outcome)

    def appending(self, replica: Replica, entry: Entry) -> None:
        """The answer that lets a batch begin a transaction is not out of date."""
        producer_id = entry.batch.producer_id
        question, known = self._questions.get((replica, producer_id)), replica.log.producers.producers.get(producer_id)
        if question is None or known is None or known.current_txn_first_offset != entry.base:
            return
        (leader_epoch, end, first), last = question, replica.last_of.get(producer_id)
        what = f"producer {producer_id} begins a transaction at offset {entry.base}, but its coordinator was asked"
        if leader_epoch != replica.leader_epoch:
            replica.fail(f"{what} in the leader epoch {leader_epoch}", Guarantee.ATOMIC_TRANSACTIONS)
        if last is not None and last.batch.is_control and last.base >= end:
            replica.fail(f"{what} before the marker at {last.base}", Guarantee.ATOMIC_TRANSACTIONS)
        if first and entry.batch.base_sequence > 0:  # with transaction version 2, each transaction counts from 0
            text = f"producer {producer_id} begins a transaction with sequence {entry.batch.base_sequence}"
            replica.fail(text, Guarantee.IDEMPOTENCE)

    def due(self, node: Node) -> Iterator[Due]:
        """A transaction whose decision is committed does not rest before it is complete."""
        journal = node.broker.transactions.journal
        for name, state in node.broker.transactions.transactions.items():
            if state.state not in DECIDED or self._under_way[node, state.producer_id] or not serves(journal, name):
                continue
            partition = journal.partition(name)
            if partition is not None and partition.high_watermark == partition.log.end_offset:
                attempts = self._attempts[node, name] + self._attempts[node, state.producer_id]
                limit_ms = max(markers.RETRY_MS[1], backlog.RETRY_MS)
                yield f"transaction {name} is decided, and does not go on after {attempts} attempts", limit_ms
