"""The producers and consumers of a `Cluster`. Each runs a client of the simulator, and tells the model and the history what it sees."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Choices
from tautolog.sim.clients import consumer as events
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.fetching import Consumed
from tautolog.sim.clients.producer import Producer
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.testing.stateful.history import ClusterHistory, Operation
from tautolog.testing.stateful.model import Commit, Model, Ownership, Sent, Transaction
from tautolog.testing.stateful.results import STATUS_OF, CallResult, NumberedRecord, error_name
from tautolog.testing.stateful.transport import Transport

REQUEST_MS: Final = 2000
RETRY_MS: Final = 10_000
"""How long a client repeats a send or a commit of offsets."""
SESSION_MS: Final = 6000
"""The least session timeout that Kafka allows by default."""
TRANSACTION_MS: Final = 20_000
POLL_MS: Final = 100


@attrs.frozen
class Surroundings:
    """What all clients of a run share."""

    transport: Transport
    choices: Choices
    model: Model
    history: ClusterHistory


class _Client:
    """A client node on its host. `_look` takes its results after each of its steps."""

    def __init__(self, around: Surroundings, name: str, kind: Callable[..., ClusterClient], **options: Any) -> None:
        self.name = name
        self._model, self._history, self._prefix = around.model, around.history, around.transport.prefix
        common = {"bootstrap": around.transport.bootstrap, "client_id": name, "request_timeout_ms": REQUEST_MS}
        self._node: Any = kind(around.choices.stream(f"client/{name}"), **common, **options)
        self.host = around.transport.start_client(name, self._node)
        self.host.on_step = lambda _: self._look()

    def _act(self, action: Callable[[Instant], object]) -> None:
        self.host.resume()
        self.host.act(action)

    def _look(self) -> None:
        """Handle the results of the node."""


class RecordedProducer(_Client):
    """A producer without transactions. Without idempotence it never retries, so that it writes no duplicates."""

    def __init__(
        self, around: Surroundings, name: str, kind: Callable[..., Producer] = Producer, **options: Any
    ) -> None:
        self.started = CallResult("ok")
        self._identity = around.model.moment()
        self._sends: dict[int, tuple[Sent, CallResult, Operation | None]] = {}
        self._unsent = 0
        if not options.get("idempotent", True):
            options |= {"retries": 0, "max_in_flight": 1}
        super().__init__(
            around, name, kind, linger_ms=0, delivery_timeout_ms=RETRY_MS, allow_auto_create=False, **options
        )

    @property
    def is_idle(self) -> bool:
        """Whether each call has ended."""
        return not self._sends and not self._unsent

    def send(self, record: NumberedRecord, padding: int) -> CallResult:
        result = CallResult(value=record)
        operation = self._history.begin(self.name, "send", [((record.topic, record.partition), result)])
        self._history.sends[record.number] = operation
        self._send(result, padding, None, operation)
        return result

    def _send(
        self, result: CallResult, padding: int, transaction: Transaction | None, operation: Operation | None
    ) -> None:
        record: NumberedRecord = result.value
        sent = self._model.send(record, self._identity, transaction)
        key, value = None if record.key is None else record.key.encode(), b"%d %b" % (record.number, b"." * padding)

        def send(now: Instant) -> None:
            ticket = self._node.send(now, self._prefix + record.topic, value, key=key, partition=record.partition)
            self._sends[ticket] = sent, result, operation
            self._unsent -= 1

        self._unsent += 1
        self._act(send)

    def _look(self) -> None:
        for delivery in self._node.take():
            sent, result, operation = self._sends.pop(delivery.ticket)
            result.status = STATUS_OF[delivery.outcome]
            result.error = "" if result.ok else error_name(delivery.error) or delivery.reason
            result.value = result.value._replace(offset=None if delivery.offset < 0 else delivery.offset)
            self._model.sent(sent, result.status, result.value.offset)
            if operation is not None:
                self._history.end(operation, delivery.outcome)


class RecordedTransactions(RecordedProducer):
    """A producer whose first send begins a transaction."""

    def __init__(self, around: Surroundings, name: str, transactional_id: str, version: int) -> None:
        self._transactional_id = transactional_id
        self._predecessors = around.model.ownerships(transactional_id)
        self._ownership: Ownership | None = None
        self._open: tuple[Transaction, Operation] | None = None
        self._ending: tuple[bool, CallResult] | None = None
        options = {"transaction_timeout_ms": TRANSACTION_MS, "version": version}
        real_id = around.transport.prefix + transactional_id
        super().__init__(around, name, TransactionalProducer, transactional_id=real_id, **options)
        self.started = CallResult()
        self._act(self._node.initialise)

    @property
    def is_idle(self) -> bool:
        """Whether the producer has started, and has no transaction."""
        return self.started.ok and self._open is None

    def send(self, record: NumberedRecord, padding: int) -> CallResult:
        """Send a record in the open transaction, or in a new one."""
        if self._ending is not None:
            return CallResult("refused", record, "the last transaction has not ended yet")
        if self._open is None:
            self._open = self._model.begin(self._transactional_id), self._history.begin(self.name, "txn")
            self._note_ownership()
            self._act(self._node.begin)
        transaction, operation = self._open
        result = CallResult(value=record)
        operation.parts.append(((record.topic, record.partition), result))
        self._history.sends[record.number] = operation
        self._send(result, padding, transaction, None)
        return result

    def end(self, *, commit: bool) -> CallResult:
        """Commit or abort the open transaction."""
        if self._open is None or self._ending is not None:
            return CallResult("refused", error="no transaction is open")
        result = CallResult()
        self._ending = commit, result
        self._model.end(self._open[0], commit=commit)
        self._act(lambda now: self._node.end(now, commit=commit))
        return result

    def _look(self) -> None:
        super()._look()
        self._note_ownership()
        if not self.started.ok and self._node.producer_id >= 0:
            self.started.status = "ok"
            self._model.fenced(self._predecessors)
        for ended in self._node.take_ended():
            assert self._open is not None
            assert self._ending is not None
            (transaction, operation), (commit, result) = self._open, self._ending
            self._open = self._ending = None
            self._model.ended(transaction, STATUS_OF[ended.outcome])
            self._history.end(operation, ended.outcome)
            result.status = STATUS_OF[ended.outcome] if commit else "ok"
            result.error = "" if result.ok else ended.reason or "no response"

    def _note_ownership(self) -> None:
        """After an error the client asks for its transactional id again, as a restarted program does, and then rightly commits."""
        if self._node.producer_id < 0:
            self._ownership = None
            return
        self._ownership = self._ownership or self._model.initialised(self._transactional_id)
        if self._open is not None:
            self._model.belongs_to(self._open[0], self._ownership)


class RecordedConsumer(_Client):
    """A consumer with `read_committed` that begins at the first offset. Without a group, it reads the partitions of `assign`."""

    def __init__(self, around: Surroundings, name: str, group: str | None = None, protocol: str = "classic") -> None:
        self.group = group
        self.process = around.history.new_process(name)
        self.topics: Sequence[str] = ()
        self.started = CallResult()
        self._next: dict[TopicPartition, int | None] = {}
        """The offset after the last polled record. None while the consumer asks for the first offset."""
        self._lookups: dict[int, tuple[Operation, int]] = {}
        self._commits: dict[int, tuple[Operation, list[Commit]]] = {}
        self._results: dict[int, CallResult] = {}
        super().__init__(
            around,
            name,
            Consumer,
            group_id=None if group is None else around.transport.prefix + group,
            group_protocol=protocol,
            session_timeout_ms=SESSION_MS,
            max_poll_interval_ms=SESSION_MS,
            heartbeat_interval_ms=500,
            api_timeout_ms=RETRY_MS,
            auto_offset_reset="earliest",
            committed_only=True,
        )

    def assign(self, places: Sequence[TopicPartition]) -> None:
        """Read these partitions."""
        self._history.whole(self.process, "assign", [(place, None) for place in places])
        real_places = [(self._prefix + topic, index) for topic, index in places]
        self._node.fetcher.markers = {real: set() for real in real_places}
        self._act(lambda now: self._node.assign(now, real_places))

    @property
    def markers(self) -> dict[TopicPartition, list[int]]:
        """The offsets of the transaction markers that it has passed in the partitions of `assign`."""
        return {self._place(real): sorted(offsets) for real, offsets in self._node.fetcher.markers.items()}

    def subscribe(self, topics: Sequence[str]) -> None:
        """Join the group. The member takes part in rebalances between its calls, too, as a running application does."""

        def stay() -> None:
            self._node.poll(self._node.now, 0)
            self._node.after(POLL_MS, stay)

        def subscribe(now: Instant) -> None:
            self._node.subscribe(now, [self._prefix + topic for topic in topics])
            stay()

        self.topics = topics
        self._act(subscribe)

    @property
    def is_idle(self) -> bool:
        """Whether each commit has ended."""
        return not self._results

    @property
    def has_records(self) -> bool:
        """Whether a poll would return records."""
        return any(position.buffered for position in self._node.positions.values())

    def has_reached(self, place: TopicPartition, offset: int) -> bool:
        """Whether the consumer owns the partition, and has no record below the offset left to read."""
        position = self._node.positions.get((self._prefix + place[0], place[1]))
        return position is not None and position.next_offset >= offset

    def poll(self, max_records: int) -> CallResult:
        """Take the records that have arrived. In a group, they count as processed."""
        result = CallResult()

        def poll(now: Instant) -> None:
            self._node.poll(now, 0)
            self._look()  # a rebalance comes before the records
            records = [self._numbered(consumed) for consumed in self._node.poll(now, max_records)]
            result.status, result.value = "ok", records
            parts = [((record.topic, record.partition), record) for record in records]
            self._history.whole(self.process, "poll", parts, **({} if self.group is None else {"group": self.group}))
            for place, record in parts:
                assert record.offset is not None
                self._model.polled(record, self._next[place] or 0)
                self._next[place] = record.offset + 1
                if self.group is not None:
                    self._history.whole(self.process, "process", [(place, record.offset)], group=self.group)

        self._act(poll)
        return result

    def commit(self) -> CallResult:
        """Commit the offsets after the polled records."""
        result = CallResult()
        self._act(lambda now: self._results.update({self._node.commit(now): result}))
        return result

    def close(self) -> None:
        """Leave the group, and read no more."""
        self._act(self._node.close)

    def _numbered(self, consumed: Consumed) -> NumberedRecord:
        number = bytes(consumed.value or b"").partition(b" ")[0]
        key = None if consumed.key is None else bytes(consumed.key).decode(errors="replace")
        topic, index = self._place((consumed.topic, consumed.partition))
        return NumberedRecord(topic, index, key, int(number) if number.isdigit() else 0, consumed.offset)

    def _place(self, real: TopicPartition) -> TopicPartition:
        return real[0].removeprefix(self._prefix), real[1]

    def _look(self) -> None:
        for event in self._node.take_events():
            match event:
                case events.Assigned() | events.Revoked():
                    self._rebalanced(event)
                case events.Looking():
                    asked = [(self._place(real), None) for real in event.partitions]
                    operation = self._history.begin(self.name, "committed", asked, group=self.group)
                    self._lookups[event.ticket] = operation, self._model.moment()
                case events.Found():
                    self._found(event)
                case events.Committing():
                    self._committing(event)
                case events.Committed():
                    self._committed(event)
                case events.Trouble(error=ErrorCode.OFFSET_OUT_OF_RANGE):
                    self._history.whole(self.process, "seek", [(self._place(event.partition), None)])
        for real, position in self._node.positions.items():
            place = self._place(real)
            if position.resetting:
                self._next[place] = None
            elif position.fetch_offset >= 0 and self._next.get(place) is None:
                if place in self._next:
                    self._model.begins_at(place, position.fetch_offset)
                self._next[place] = position.fetch_offset

    def _rebalanced(self, event: events.Assigned | events.Revoked) -> None:
        for real in event.partitions:
            self._next.pop(self._place(real), None)
        fields = {"group": self.group, "member": self._node.membership.member_id}
        if isinstance(event, events.Assigned):
            self.started.status = "ok"
            fields |= self._generation(event.generation)
        self._history.whole(self.process, "assigned", [(self._place(real), None) for real in event.held], **fields)

    def _generation(self, generation: int) -> dict[str, int]:
        """With the protocol `consumer`, each member has its own epoch, which the checkers cannot compare."""
        return {"generation": generation} if self._node.membership.numbered else {}

    def _found(self, event: events.Found) -> None:
        operation, asked = self._lookups.pop(event.ticket)
        if event.offsets is not None:
            offsets = {self._place(real): offset for real, offset in event.offsets.items()}
            operation.parts = [(place, offsets.get(place)) for place, _ in operation.parts]
            for place, offset in operation.parts:
                self._model.fetched_offset(str(self.group), place, offset, asked)
        self._history.end(operation, "fail" if event.offsets is None else "ok")

    def _committing(self, event: events.Committing) -> None:
        parts = [(self._place(real), offset) for real, offset in event.offsets.items()]
        operation = self._history.begin(
            self.name, "commit", parts, group=self.group, **self._generation(event.generation)
        )
        self._commits[event.ticket] = operation, [self._model.commit(str(self.group), *part) for part in parts]

    def _committed(self, event: events.Committed) -> None:
        (operation, commits), result = self._commits.pop(event.ticket), self._results.pop(event.ticket)
        result.status, result.value = STATUS_OF[event.outcome], dict(operation.parts)
        result.error = "" if result.ok else error_name(event.error) or "no response"
        for commit in commits:
            self._model.committed(commit, result.status, may_arrive_again=event.unanswered)
        self._history.end(operation, event.outcome)
        if result.ok and event.unanswered:  # the first attempt is a commit of its own, whose result is unknown
            self._history.end(self._history.begin(self.name, "commit", operation.parts, **operation.fields), "info")
