"""Writes what each transactional id did in a run as a trace of the model `transactions`.

`TransactionsTrace.watch` sees each state that a coordinator writes to its log, with the request that caused it, and
each transactional batch and marker that a leader appends. It also sees the responses that acknowledge such a batch, or
that return it to a consumer with `read_committed`. The brokers do not know it.

The trace has only what is in the logs at the end of the run: a broker that crashes may lose more, but it has not answered that.
What a client did is known from its requests. So a client begins and sends in the trace when its request reaches a broker. A client may
abort a transaction that the coordinator has already aborted. It then gets the new epoch, as in Kafka. In the trace, its request comes first.

A client of the model commits only when all its batches are stored. A real one may give up on a partition, and commit
the others. The trace leaves such a partition out of that transaction, but only if it has neither stored nor
acknowledged a batch of it. A commit of offsets is no acknowledgement, because it need not write an unchanged offset.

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
from tautolog.invariants.refinement.responses import ClientResponses
from tautolog.invariants.refinement.subjects import SubjectTrace, UnknownStep
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tautolog.protocol.records.batch import Batch, batches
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
NOTHING_STORED: Final = "a client has committed a transaction of which no batch is stored or acknowledged"
OPERATOR: Final = "an operator has written a marker that the coordinator has not decided"


class ClientRequest(NamedTuple):
    """The request of a client that has caused a change. `commits` is what an EndTxn has asked for."""

    epoch: int
    is_version_1: bool
    commits: bool | None = None


_NO_REQUEST: Final = ClientRequest(-1, is_version_1=False)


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
    """A coordinator has written a new state."""

    time_ns: int
    node: str
    written: Written
    transaction: Transaction
    asked: ClientRequest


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


@attrs.frozen
class Acknowledged:
    """A leader has responded to a producer that all in-sync replicas have a batch."""

    producer_id: int
    epoch: int
    topic_partition: TopicPartition


@attrs.frozen
class Read:
    """A response with `read_committed` has reached the first batch of a transaction, or a later record."""

    time_ns: int
    node: str
    batch: Stored

    @property
    def producer_id(self) -> int:
        return self.batch.producer_id


Event: TypeAlias = Changed | Stored | Acknowledged | Read


class TransactionsTrace:
    """The traces of one run."""

    def __init__(self, histories: PartitionHistories) -> None:
        self._histories = histories
        self._events: list[Event] = []
        self._unread: dict[PartitionHistory, list[Stored]] = {}
        """The first batches that no response with `read_committed` has reached."""
        self._of_operators: set[tuple[int, int]] = set()
        """The producer id and the epoch of each marker that a client has sent."""

    # observing

    def watch(self, broker: Any) -> Callable[..., None]:
        """Observe a process that has not started yet. Return the function to call after each of its steps."""
        self._histories.on_new_log(broker, self._watch_log)
        journal, requests = broker.transactions.journal, _CoordinatorRequests(broker)

        def receive(_now: Instant, sender: Peer, request: Request) -> None:
            if type(request.body) is WriteTxnMarkersRequest and sender.listener != CONTROLLERS:
                self._of_operators.update(
                    (marker.producer_id, marker.producer_epoch) for marker in request.body.markers
                )

        def write(real_write: Callable[..., Any], name: str, entries: Any) -> Any:
            error = real_write(name, entries)
            value = entries[0][1]
            if not error and value is not None:
                written = Written.last_of(self._histories, journal.partition(name))
                at = self._histories.now_ns(), f"broker-{broker.node_id}", written
                self._events.append(Changed(*at, read_transaction(name, value), requests.take(name)))
            return error

        probes.BROKER_RECEIVE.before(broker, receive)
        probes.JOURNAL_WRITE.around(journal, write)
        return ClientResponses(broker, self._acknowledged, self._read).look

    def _acknowledged(self, topic_partition: TopicPartition, batch: Batch) -> None:
        self._events.append(Acknowledged(batch.producer_id, batch.producer_epoch, topic_partition))

    def _read(self, partition: Partition, records: Buffer) -> None:
        history = self._histories.of(partition.topic, partition.topic_id, partition.index)
        if not self._unread.get(history):
            return
        view = next(view for view in reversed(history.views) if view.node_id == partition.node_id)
        if view.is_damaged:  # no checksum covers the offset of a batch
            return
        end = max(batch.next_offset for batch in batches(records))
        unread = []
        for first in self._unread[history]:
            if first.written.end <= end and view.has(first.written.end - 1, first.written.epoch):
                self._events.append(Read(self._histories.now_ns(), f"broker-{partition.node_id}", first))
            else:
                unread.append(first)
        self._unread[history] = unread

    def _watch_log(self, partition: Partition) -> None:
        probes.LOG_APPEND.around(partition.log, partial(self._append, partition, partition.log))

    def _append(
        self,
        partition: Partition,
        log: Log,
        append: Callable[..., None],
        data: Buffer,
        appended: list[Batch],
        now: Instant,
    ) -> None:
        noted: dict[int, tuple[Batch, bool]] = {}
        for batch in appended if partition.leads else ():
            if batch.is_transactional:
                known = log.producers.producers.get(batch.producer_id)
                is_open = known is not None and known.current_txn_first_offset >= 0
                if known is None or batch.is_control or not is_open or known.epoch != batch.producer_epoch:
                    noted.setdefault(batch.producer_id, (batch, known is not None))
        append(data, appended, now)
        for batch, is_known in noted.values():
            commits = None
            if batch.is_control:
                marker = read_end_marker(next(iter(batch_records(data, batch))))
                commits = marker is not None and marker.type is ControlType.COMMIT
            written = Written.last_of(self._histories, partition)._replace(end=batch.base_offset + 1)
            at = self._histories.now_ns(), f"broker-{partition.node_id}", written
            event = Stored(*at, batch.producer_id, batch.producer_epoch, commits, is_known)
            self._events.append(event)
            if commits is None:
                self._unread.setdefault(written.history, []).append(event)

    # writing

    def traces(self) -> list[SubjectTrace]:
        """Return the trace of each transactional id."""
        names: dict[int, str] = {}
        events: dict[str, list[Event]] = {}
        for event in self._events:
            if isinstance(event, Changed):
                name = names[event.transaction.producer_id] = event.transaction.transactional_id
                events.setdefault(name, []).append(event)
            elif event.producer_id in names:
                events[names[event.producer_id]].append(event)
        return [_Parts(self._of_operators).trace(name, own) for name, own in events.items()]


class _CoordinatorRequests:
    """Knows which request of a client the coordinator of one process is working on."""

    def __init__(self, broker: Any) -> None:
        self._checked: dict[str, int] = {}
        """The epoch in the last request that may add partitions, by transactional id."""
        self._ends: dict[str, ClientRequest] = {}
        """The last EndTxn, as its client has sent it."""
        self._current: dict[str, ClientRequest] = {}
        probes.BROKER_RECEIVE.before(broker, self._receive)
        probes.TRANSACTIONS_CHECK.before(broker.transactions, self._check)
        probes.TRANSACTIONS_ADD.around(broker.transactions, self._add)
        probes.TRANSACTIONS_END.around(broker.transactions, self._end)
        probes.PRODUCER_IDS_TAKE.around(broker.producer_ids, self._take_id)

    def take(self, name: str) -> ClientRequest:
        """Return the request that has caused a write. A request causes at most one."""
        return self._current.pop(name, _NO_REQUEST)

    def _receive(self, _now: Instant, _sender: Peer, request: Request) -> None:
        if type(body := request.body) is EndTxnRequest:
            is_version_1 = request.version < END_WITH_EPOCH
            self._ends[body.transactional_id] = ClientRequest(body.producer_epoch, is_version_1, body.committed)

    def _check(self, name: str, _producer_id: int, epoch: int) -> None:
        self._checked[name] = epoch

    def _add(self, add: Callable[..., Any], transaction: Transaction, partitions: Any, *, new_epochs: bool) -> Any:
        name = transaction.transactional_id
        asked = ClientRequest(self._checked.get(name, -1), is_version_1=not new_epochs)
        return self._within({name: asked}, add, transaction, partitions, new_epochs=new_epochs)

    def _end(self, end: Callable[..., None], name: str, *arguments: Any, **options: Any) -> None:
        self._within({name: self._ends.get(name, _NO_REQUEST)}, end, name, *arguments, **options)

    def _take_id(self, take: Callable[..., None], then: Callable[..., None]) -> None:
        """A decision may wait for a new producer id. A timeout that comes in the meantime is not its effect."""
        take(partial(self._within, self._current, then))

    def _within(
        self, current: dict[str, ClientRequest], work: Callable[..., Any], *arguments: Any, **options: Any
    ) -> Any:
        outer, self._current = self._current, current
        try:
            return work(*arguments, **options)
        finally:
            self._current = outer


class _Parts:
    """Cuts the events of one transactional id into parts. `of_operators` has the markers that clients have sent."""

    def __init__(self, of_operators: set[tuple[int, int]]) -> None:
        self._of_operators = of_operators
        self._parts: list[tuple[Changed, list[Event]]] = []
        self._states: list[Changed] = []
        self._cause = NEW_ID
        """Why no part is open."""
        self._unchecked: Counter[str] = Counter()
        self._unknown: UnknownStep | None = None
        self._stored: set[tuple[int, int]] = set()
        """The producer id and the epoch of each transaction with a stored or acknowledged batch."""
        self._last: dict[TopicPartition, Stored] = {}
        """The last event of each partition in the open part."""
        self._batches: set[Stored] = set()
        """The first batches in the open part."""

    def trace(self, name: str, events: Sequence[Event]) -> SubjectTrace:
        """Return the trace of these events."""
        for event in events:
            if isinstance(event, Acknowledged):
                self._add_acknowledged(event)
            elif isinstance(event, Read):
                if event.batch in self._batches:
                    self._add(event)
            elif not event.written.history.keeps(event.written.epoch, event.written.end):
                if not self._cause and event.written.history.has_committed(event.written.epoch, event.written.end):
                    self._cause = LOST
            elif isinstance(event, Stored):
                self._add_stored(event)
            else:
                self._add_state(event)
        parts = [_TransactionWriter(self._states, first, later).document() for first, later in self._parts if later]
        checked = sum(not isinstance(event, Acknowledged) for _, later in self._parts for event in later)
        ended = next((cause for cause in self._unchecked if cause != NEW_ID), "")
        return SubjectTrace(MODEL, name, parts, checked, self._unchecked, ended, self._unknown)

    def _add(self, event: Event) -> None:
        if self._cause:
            self._unchecked[self._cause] += 1
        else:
            self._parts[-1][1].append(event)

    def _add_acknowledged(self, event: Acknowledged) -> None:
        self._stored.add((event.producer_id, event.epoch))
        if not self._cause and event.producer_id == self._parts[-1][0].transaction.producer_id:
            self._add(event)

    def _add_stored(self, event: Stored) -> None:
        identity = event.producer_id, event.epoch
        if not self._cause and event.producer_id != self._parts[-1][0].transaction.producer_id:
            self._unchecked[NEW_ID] += 1
            return
        if event.commits is None:
            self._stored.add(identity)
            self._batches.add(event)
        elif identity in self._of_operators and not _is_decided(event, self._states):
            self._cause = self._cause or OPERATOR
        elif _is_decided(event, [state for state in self._states if state.asked.is_version_1]):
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
            self._batches.clear()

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
    if event.asked.is_version_1:
        return VERSION_1
    if event.asked.commits and old.identity not in stored:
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

    def __init__(self, own: list[Changed], first: Changed, events: list[Event]) -> None:
        self.transactions: dict[int, int] = {}
        """Epoch -> the number of its transaction."""
        self.partitions: dict[TopicPartition, int] = {}
        self.ends: dict[int, int] = {}
        """Partition -> the number of transactions in it."""
        self._offsets: dict[Stored, int] = {}
        """The offset of each first batch in the model."""
        self._start = first
        self._events = events
        self._first = self._state = first.transaction
        self._sent: dict[int, dict[TopicPartition, None]] = {}
        """Epoch -> the partitions to which its client has sent a batch."""
        self._used = {
            self._epoch(event.asked.epoch)
            for event in own
            if event.asked.epoch >= 0 and event.transaction.producer_id == self._first.producer_id
        }
        """The epochs in requests of clients."""
        self._known: set[TopicPartition] = set()
        """The partitions that have a state of the producer."""
        self._given_up: set[tuple[int, TopicPartition]] = set()
        """The partitions that have neither stored nor acknowledged a batch of a commit, by the epoch of that commit."""
        states = [first, *(event for event in events if isinstance(event, Changed))]
        for before, after in pairwise(states):
            if after.transaction.state is State.ONGOING and after.asked.epoch >= self._first.epoch:
                partitions = _added(before.transaction, after.transaction)
                self._sent.setdefault(self._epoch(after.asked.epoch), {}).update(dict.fromkeys(partitions))
            elif after.asked.commits:
                epoch = self._number(before.transaction)
                self._given_up.update((epoch, partition) for partition in before.transaction.partitions)
        for event in events:
            if isinstance(event, Acknowledged):
                self._sent.setdefault(self._epoch(event.epoch), {})[event.topic_partition] = None
            if isinstance(event, Acknowledged) or (isinstance(event, Stored) and event.commits is None):
                self._given_up.discard((self._epoch(event.epoch), event.topic_partition))

    def document(self) -> list[Line]:
        """Return the header and the events."""
        steps: list[tuple[Changed | Stored | Read, Step]] = [
            (self._start, ("init_producer_id", {"producer": 0, "now": 0, "later": 1}))
        ]
        for event in self._events:
            if isinstance(event, Stored):
                steps += [(event, step) for step in self._stored(event)]
            elif isinstance(event, Read):
                at = {"partition": self._partition(event.batch.topic_partition), "offset": self._offsets[event.batch]}
                steps.append((event, ("read_committed", at)))
            elif isinstance(event, Changed):
                steps += [(event, step) for step in self._changed(event.transaction, event.asked)]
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

    def _changed(self, new: Transaction, request: ClientRequest) -> Iterator[Step]:
        """The coordinator has a new state."""
        old = self._state
        asked = self._epoch(request.epoch) if request.epoch >= 0 else -1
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
            if request.commits is not None:
                yield from self._requested(old, asked, commits=request.commits)
            yield from self._decided(old, epochs, asked, commits=new.state in COMMITTED)
        elif old.partitions:
            action = "confirm_commit_marker" if new.state in COMMITTED else "confirm_abort_marker"
            for partition in self._in_trace(self._number(old) - 1, old.partitions):
                self._known.add(partition)
                yield action, {"producer": 0, "now": self._number(old), "partition": self._partition(partition)}
            yield "complete_transaction", {"producer": 0}

    def _requested(self, old: Transaction, asked: int, *, commits: bool) -> Iterator[Step]:
        """The client with the epoch `asked` has sent an EndTxn."""
        yield from self._begun(asked)
        number = self.transactions[asked]
        if commits:
            partitions = [*self._in_trace(asked, old.partitions), *old.partitions]
            partition = self._partition(partitions[0]) if partitions else 0  # the model rejects an empty commit
            yield "request_commit", {"transaction": number, "partition": partition}
        else:
            yield "request_abort", {"transaction": number}

    def _decided(self, old: Transaction, epochs: dict[str, int], asked: int, *, commits: bool) -> Iterator[Step]:
        """The coordinator has decided. `asked` is the epoch of the EndTxn, or -1 without one."""
        if asked < 0:
            asked = epochs["now"]
            if commits:
                yield from self._begun(asked)
            elif asked < epochs["later"] in self._used:
                # The client has aborted it, too, and got the new epoch as its response.
                yield from self._requested(old, asked, commits=False)
            else:
                yield "abort_on_timeout", epochs
                return
        number = self.transactions[asked]
        if commits:
            yield "prepare_commit", {"transaction": number, **epochs}
        else:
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
        offset = self._offsets[event] = self.ends.get(partition, 0)
        self.ends[partition] = offset + 1
        at = {"transaction": self.transactions[epoch], "producer": 0, "now": epoch}
        yield "append", {**at, "partition": partition, "offset": offset}
