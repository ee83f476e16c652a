"""Writes what each transactional id did in a run as a trace of the model `transactions`.

`TransactionsTrace.watch` sees each state that a coordinator writes to its log, with the request that caused it, and
each transactional batch and marker that a leader appends. The brokers do not know it.

The trace has only what is in the logs at the end of the run: a broker that crashes may lose more, but it has not answered that.
What a client did is known from its requests. So a client begins and sends in the trace when its request reaches a broker. A client may
abort a transaction that the coordinator has already aborted. It then gets the new epoch, as in Kafka. In the trace, its request comes first.

A client of the model commits only when all its batches are stored. A real one may give up on a partition, and commit
the others. The trace leaves such a partition out of that transaction.

A part begins when no transaction is open: after eight epochs, with a new producer id, or after a step that the model
cannot follow. Its epoch 0 stands for all earlier epochs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.runtime.ports import Instant
from tautolog.core.transactions.records import read_transaction
from tautolog.core.transactions.transaction import COMMITTED, DECIDED, State, Transaction
from tautolog.invariants.coordinators.transactions import repeats_init
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.replication.history import PartitionHistory
from tautolog.invariants.refinement.replication.watching import PartitionHistories
from tautolog.invariants.refinement.subjects import SubjectTrace, UnknownStep
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.record import batch_records
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import probes

MODEL: Final = "transactions"
MOST_EPOCHS: Final = 8
"""After so many epochs, a new part begins as soon as no transaction is open. That keeps the states small."""
END_WITH_EPOCH: Final = 5
"""The first version of EndTxn that belongs to version 2 of the transaction protocol."""

NEW_ID: Final = "the producer id is new"
VERSION_1: Final = "a request has used version 1 of the transaction protocol"
LOST: Final = "a partition has lost committed records, or was deleted"
NOTHING_STORED: Final = "a client has committed a transaction of which no batch is stored"
OPERATOR: Final = "an operator has written a marker that the coordinator has not decided"
_NO_REQUEST: Final = -1, False


class Written(NamedTuple):
    """Where a record is: the partition, the leader epoch and the offset after the record."""

    history: PartitionHistory
    epoch: int
    end: int

    @classmethod
    def last_of(cls, histories: PartitionHistories, partition: Partition) -> Written:
        """The place of the record that a leader has just appended."""
        history = histories.of(partition.topic, partition.topic_id, partition.index)
        return cls(history, partition.leader_epoch, partition.log.end_offset)


@attrs.frozen
class Changed:
    """A coordinator has written a new state. `epoch` is the epoch of the request that caused it, or -1."""

    time_ns: int
    node: str
    written: Written
    transaction: Transaction
    epoch: int
    is_version_1: bool


@attrs.frozen
class Stored:
    """A partition has the first batch of a transaction, or a marker that `commits` or not.

    `is_known` says whether the partition had a state of this producer before.
    """

    time_ns: int
    node: str
    written: Written
    producer_id: int
    epoch: int
    commits: bool | None
    is_known: bool

    @property
    def topic_partition(self) -> TopicPartition:
        return self.written.history.topic, self.written.history.index


class TransactionsTrace:
    """The traces of one run."""

    def __init__(self, histories: PartitionHistories) -> None:
        self._histories = histories
        self._events: list[Changed | Stored] = []
        self._of_operators: set[tuple[int, int]] = set()
        """The producer id and the epoch of each marker that a client has sent."""

    # observing

    def watch(self, broker: Any) -> None:
        """See the states that this broker writes as a coordinator, and the batches that it appends as a leader."""
        coordinator, journal = broker.transactions, broker.transactions.journal
        self._histories.on_new_log(broker, self._watch_log)
        checked: dict[str, int] = {}
        end_versions: dict[str, int] = {}
        asked: dict[str, tuple[int, bool]] = {}
        """The epoch of the request that is being handled, and whether it has version 1."""

        def check(name: str, _producer_id: int, epoch: int) -> None:
            checked[name] = epoch

        def add(real_add: Callable[..., Any], transaction: Transaction, partitions: Any, *, new_epochs: bool) -> Any:
            name = transaction.transactional_id
            asked[name] = checked.get(name, -1), not new_epochs
            error = real_add(transaction, partitions, new_epochs=new_epochs)
            asked.pop(name, None)
            return error

        def end(real_end: Callable[..., None], name: str, producer_id: int, epoch: int, **options: Any) -> None:
            request, waiting, then = (
                (epoch, end_versions.get(name, END_WITH_EPOCH) < END_WITH_EPOCH),
                asked.get(name),
                options["then"],
            )

            def respond(identity: Any) -> None:  # the decision may wait for a new producer id
                if asked.get(name) is request:
                    asked[name] = waiting or _NO_REQUEST
                then(identity)

            asked[name] = request
            real_end(name, producer_id, epoch, **options | {"then": respond})

        def receive(_now: Instant, sender: Peer, request: Request) -> None:
            if type(request.body) is EndTxnRequest:
                end_versions[request.body.transactional_id] = request.version
            elif type(request.body) is WriteTxnMarkersRequest and sender.listener != CONTROLLERS:
                self._of_operators.update(
                    (marker.producer_id, marker.producer_epoch) for marker in request.body.markers
                )

        def write(real_write: Callable[..., Any], name: str, entries: Any) -> Any:
            error = real_write(name, entries)
            value = entries[0][1]
            if not error and value is not None:
                written = Written.last_of(self._histories, journal.partition(name))
                at = self._histories.now_ns(), f"broker-{broker.node_id}", written
                self._events.append(Changed(*at, read_transaction(name, value), *asked.pop(name, _NO_REQUEST)))
            return error

        probes.BROKER_RECEIVE.before(broker, receive)
        probes.TRANSACTIONS_CHECK.before(coordinator, check)
        probes.TRANSACTIONS_ADD.around(coordinator, add)
        probes.TRANSACTIONS_END.around(coordinator, end)
        probes.JOURNAL_WRITE.around(journal, write)

    def _watch_log(self, partition: Partition) -> None:
        probes.LOG_APPEND.around(partition.log, partial(self._append, partition, partition.log))

    def _append(
        self,
        partition: Partition,
        log: Log,
        append: Callable[..., None],
        data: Buffer,
        batches: list[Batch],
        now: Instant,
    ) -> None:
        noted: dict[int, tuple[Batch, bool]] = {}
        for batch in batches if partition.leads else ():
            if batch.is_transactional:
                known = log.producers.producers.get(batch.producer_id)
                is_open = known is not None and known.current_txn_first_offset >= 0
                if known is None or batch.is_control or not is_open or known.epoch != batch.producer_epoch:
                    noted.setdefault(batch.producer_id, (batch, known is not None))
        append(data, batches, now)
        for batch, is_known in noted.values():
            commits = None
            if batch.is_control:
                marker = read_end_marker(next(iter(batch_records(data, batch))))
                commits = marker is not None and marker.type is ControlType.COMMIT
            written = Written.last_of(self._histories, partition)._replace(end=batch.base_offset + 1)
            at = self._histories.now_ns(), f"broker-{partition.node_id}", written
            self._events.append(Stored(*at, batch.producer_id, batch.producer_epoch, commits, is_known))

    # writing

    def traces(self) -> list[SubjectTrace]:
        """Return the trace of each transactional id."""
        names: dict[int, str] = {}
        events: dict[str, list[Changed | Stored]] = {}
        for event in self._events:
            if isinstance(event, Changed):
                name = names[event.transaction.producer_id] = event.transaction.transactional_id
                events.setdefault(name, []).append(event)
            elif event.producer_id in names:
                events[names[event.producer_id]].append(event)
        return [_Parts(self._of_operators).trace(name, own) for name, own in events.items()]


class _Parts:
    """Cuts the events of one transactional id into parts. `of_operators` has the markers that clients have sent."""

    def __init__(self, of_operators: set[tuple[int, int]]) -> None:
        self._of_operators = of_operators
        self._parts: list[tuple[Changed, list[Changed | Stored]]] = []
        self._states: list[Changed] = []
        self._cause = NEW_ID
        """Why no part is open."""
        self._unchecked: Counter[str] = Counter()
        self._unknown: UnknownStep | None = None
        self._stored: set[tuple[int, int]] = set()
        """The producer id and the epoch of each transaction with a batch."""
        self._last: dict[TopicPartition, Stored] = {}
        """The last event of each partition in the open part."""

    def trace(self, name: str, events: Sequence[Changed | Stored]) -> SubjectTrace:
        """Return the trace of these events."""
        for event in events:
            history, epoch, end = event.written
            if not history.keeps(epoch, end):
                if not self._cause and history.has_committed(epoch, end):
                    self._cause = LOST
            elif isinstance(event, Stored):
                self._add_stored(event)
            else:
                self._add_state(event)
        parts = [_TransactionWriter(self._states, first, later).document() for first, later in self._parts if later]
        checked = sum(len(later) for _, later in self._parts)
        ended = next((cause for cause in self._unchecked if cause != NEW_ID), "")
        return SubjectTrace(MODEL, name, parts, checked, self._unchecked, ended, self._unknown)

    def _add(self, event: Changed | Stored) -> None:
        if self._cause:
            self._unchecked[self._cause] += 1
        else:
            self._parts[-1][1].append(event)

    def _add_stored(self, event: Stored) -> None:
        identity = event.producer_id, event.epoch
        if not self._cause and event.producer_id != self._parts[-1][0].transaction.producer_id:
            self._unchecked[NEW_ID] += 1
            return
        if event.commits is None:
            self._stored.add(identity)
        elif identity in self._of_operators and not _is_decided(event, self._states):
            self._cause = self._cause or OPERATOR
        elif _is_decided(event, [state for state in self._states if state.is_version_1]):
            self._cause = self._cause or VERSION_1  # in that version, a partition also appends a repeated marker
        if self._last.get(event.topic_partition, event).written.history is not event.written.history:
            self._cause = self._cause or LOST  # another topic has got this name
        self._last[event.topic_partition] = event
        self._add(event)

    def _add_state(self, event: Changed) -> None:
        new = event.transaction
        self._cause = self._cause or _why_not_followed(self._states[-1].transaction, event, self._stored)
        self._states.append(event)
        self._add(event)
        if new.state is State.ONGOING or new.state in DECIDED:
            return
        first = None if self._cause else self._parts[-1][0].transaction
        if first is not None:
            self._check_markers(event)
        if first is None or new.producer_id != first.producer_id or new.epoch >= first.epoch + MOST_EPOCHS:
            self._parts.append((event, []))
            self._cause = ""
            self._last.clear()

    def _check_markers(self, event: Changed) -> None:
        """The model writes a missing marker when the coordinator gets its confirmation. The code must not."""
        for (topic, index), last in self._last.items():
            if last.commits is None and not last.written.history.is_deleted and self._unknown is None:
                text = f"the coordinator has completed a transaction that has no marker in {topic}-{index}"
                self._unknown = UnknownStep(text, int(event.node.removeprefix("broker-")), event.time_ns)


def _is_decided(marker: Stored, states: Sequence[Changed]) -> bool:
    """Whether a coordinator has had the reason to send this marker."""
    state = State.PREPARE_COMMIT if marker.commits else State.PREPARE_ABORT
    decisions = (event.transaction for event in states if event.transaction.state is state)
    identity = marker.producer_id, marker.epoch
    return any(decided.identity == identity and marker.topic_partition in decided.partitions for decided in decisions)


def _why_not_followed(old: Transaction, event: Changed, stored: set[tuple[int, int]]) -> str:
    """Return the listed cause for which the model has no step to this state, if there is one."""
    new = event.transaction
    is_exhausted = new.next_producer_id >= 0 and new.epoch == old.epoch  # this abort only asks for the next id
    if old.state not in DECIDED and (new.producer_id != old.producer_id or is_exhausted):
        return NEW_ID
    if event.is_version_1:
        return VERSION_1
    if new.state is State.PREPARE_COMMIT and old.identity not in stored:
        return NOTHING_STORED
    return ""


Step: TypeAlias = tuple[str, dict[str, int]]
"""An action and its parameters."""


def _added(old: Transaction, new: Transaction) -> list[TopicPartition]:
    """The new partitions of an ongoing transaction."""
    known = old.partitions if old.state is State.ONGOING else ()
    return [partition for partition in new.partitions if partition not in known]


class _TransactionWriter:
    """Turns one part of the events of a transactional id into events of the model. `own` has the states of all parts.

    In the model, each epoch has one transaction. Epoch 0 stands for all epochs before this part, which are fenced.
    """

    def __init__(self, own: list[Changed], first: Changed, events: list[Changed | Stored]) -> None:
        self.transactions: dict[int, int] = {}
        """Epoch -> the number of its transaction."""
        self.partitions: dict[TopicPartition, int] = {}
        self.ends: dict[int, int] = {}
        """Partition -> the number of transactions in it."""
        self._start = first
        self._events = events
        self._first = self._state = first.transaction
        self._sent: dict[int, dict[TopicPartition, None]] = {}
        """Epoch -> the partitions to which its client has sent a batch."""
        self._used = {
            self._epoch(event.epoch)
            for event in own
            if event.epoch >= 0 and event.transaction.producer_id == self._first.producer_id
        }
        """The epochs in requests of clients."""
        self._known: set[TopicPartition] = set()
        """The partitions that have a state of the producer."""
        self._given_up: set[tuple[int, TopicPartition]] = set()
        """The partitions without a batch in each committed transaction, by the epoch of that transaction."""
        states = [first, *(event for event in events if isinstance(event, Changed))]
        for before, after in pairwise(states):
            if after.transaction.state is State.ONGOING and after.epoch >= self._first.epoch:
                partitions = _added(before.transaction, after.transaction)
                self._sent.setdefault(self._epoch(after.epoch), {}).update(dict.fromkeys(partitions))
            elif after.transaction.state is State.PREPARE_COMMIT:
                epoch = self._number(before.transaction)
                self._given_up.update((epoch, partition) for partition in before.transaction.partitions)
        for event in events:
            if isinstance(event, Stored) and event.commits is None:
                self._given_up.discard((self._epoch(event.epoch), event.topic_partition))

    def document(self) -> list[Line]:
        """Return the header and the events."""
        steps: list[tuple[Changed | Stored, Step]] = [
            (self._start, ("init_producer_id", {"producer": 0, "now": 0, "later": 1}))
        ]
        for event in self._events:
            if isinstance(event, Stored):
                steps += [(event, step) for step in self._stored(event)]
            else:
                asked = self._epoch(event.epoch) if event.epoch >= 0 else -1
                steps += [(event, step) for step in self._changed(event.transaction, asked)]
                self._state = event.transaction
        bounds = {
            "Producer": 1,
            "Transaction": max(1, len(self.transactions)),
            "Partition": max(1, len(self.partitions)),
            "Epoch": 2 + max(max(values.get("now", 0), values.get("later", 0)) for _, (_, values) in steps),
            "Offset": max([1, *self.ends.values()]),
        }
        lines = [
            {"action": action, "values": values, "node": event.node, "time": event.time_ns}
            for event, (action, values) in steps
        ]
        return [{"model": MODEL, "bounds": bounds}, *lines]

    def _in_trace(self, epoch: int, partitions: Iterable[TopicPartition]) -> list[TopicPartition]:
        """The partitions of the transaction of an epoch, without those that its client has given up."""
        return [partition for partition in partitions if (epoch, partition) not in self._given_up]

    def _epoch(self, epoch: int) -> int:
        """The number of a producer epoch in the model."""
        return max(0, epoch - self._first.epoch + 1)

    def _number(self, transaction: Transaction) -> int:
        return self._epoch(transaction.epoch)

    def _partition(self, partition: TopicPartition) -> int:
        return self.partitions.setdefault(partition, len(self.partitions))

    def _begun(self, epoch: int) -> Iterator[Step]:
        """The client with this epoch has begun its transaction."""
        if epoch not in self.transactions:
            number = self.transactions[epoch] = len(self.transactions)
            yield "begin_transaction", {"transaction": number, "producer": 0, "now": epoch}
            for partition in self._in_trace(epoch, self._sent.get(epoch, ())):
                yield "send_batch", {"transaction": number, "partition": self._partition(partition)}

    def _changed(self, new: Transaction, asked: int) -> Iterator[Step]:
        """The coordinator has a new state. `asked` is the epoch in the request of the client."""
        old = self._state
        epochs = {"producer": 0, "now": self._number(old), "later": self._number(new)}
        if new.state is State.EMPTY:
            if not repeats_init(old, new):
                yield "init_producer_id", epochs
        elif new.state is State.ONGOING:
            yield from self._begun(asked)
            for partition in self._in_trace(asked, _added(old, new)):
                at = {"transaction": self.transactions[asked], "partition": self._partition(partition)}
                yield "add_partition", {**at, "producer": 0, "now": self._number(old)}
        elif new.state in DECIDED:
            yield from self._decided(old, epochs, asked, commits=new.state in COMMITTED)
        elif old.partitions:
            action = "confirm_commit_marker" if new.state in COMMITTED else "confirm_abort_marker"
            for partition in self._in_trace(self._number(old) - 1, old.partitions):
                self._known.add(partition)
                yield action, {"producer": 0, "now": self._number(old), "partition": self._partition(partition)}
            yield "complete_transaction", {"producer": 0}

    def _decided(self, old: Transaction, epochs: dict[str, int], asked: int, *, commits: bool) -> Iterator[Step]:
        if asked < 0 and epochs["now"] < epochs["later"] in self._used:
            asked = epochs["now"]  # the client has aborted it, too, and got the new epoch as its answer
        if asked < 0:
            yield "abort_on_timeout", epochs
            return
        yield from self._begun(asked)
        number = self.transactions[asked]
        if commits:
            partition = [*self._in_trace(asked, old.partitions), *old.partitions][0]
            yield "request_commit", {"transaction": number, "partition": self._partition(partition)}
            yield "prepare_commit", {"transaction": number, **epochs}
        else:
            yield "request_abort", {"transaction": number}
            known = old.state is State.ONGOING
            yield "prepare_abort" if known else "abort_unknown_transaction", {"transaction": number, **epochs}

    def _stored(self, event: Stored) -> Iterator[Step]:
        epoch, name = self._epoch(event.epoch), event.topic_partition
        if event.commits is not None and ((epoch - 1, name) in self._given_up or (epoch <= 1 and not event.is_known)):
            return  # a marker for a partition outside the trace, or a repeated one of an earlier part
        partition = self._partition(name)
        if name in self._known and not event.is_known:
            yield "expire_producer_state", {"partition": partition, "producer": 0}
        self._known.add(name)
        if event.commits is not None:
            action = "write_commit_marker" if event.commits else "write_abort_marker"
            yield action, {"producer": 0, "now": epoch, "partition": partition}
            return
        yield from self._begun(epoch)
        offset = self.ends.get(partition, 0)
        self.ends[partition] = offset + 1
        at = {"transaction": self.transactions[epoch], "producer": 0, "now": epoch}
        yield "append", {**at, "partition": partition, "offset": offset}
