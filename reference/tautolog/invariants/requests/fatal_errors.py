"""A client that follows the protocol gets no fatal error without a reason.

A real client stops after such an error (`client_errors.py`). A simulated one starts again, so its history would show nothing.

Only the answers that reach a client of the workload count: the operators break the protocol on purpose, and nobody reads the answer to a
late copy of a request. A reason is an event of the run, never a state that passes, such as a load, an election or missing markers:

* A successor, a timeout or the expiry of its transactional id has ended the epoch of a producer.
* An earlier batch of a producer is not confirmed, or the partition has forgotten the producer or the batch.
* Another member has come with the same instance id.
* A group has expired, or has changed its type.
* An unclean election has lost records of the partition or of the coordinator.
* Faults have set the leader's clock so far back that a batch's timestamp is too far ahead of it.

Other checks say whether these events were right. The workload keeps its topics and its permissions, so it has no other reasons.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Any, Final

import attrs

from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.loading import read_key as read_group_key
from tautolog.core.groups.records import GroupKey
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import Request
from tautolog.core.transactions.records import read_key, read_transaction
from tautolog.core.transactions.transaction import State
from tautolog.invariants import Heard
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.invariants.requests.client_errors import errors_of, is_fatal
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.record import Record
from tautolog.sim.guarantees import CheckFailed, Guarantee

_OF_AN_ENDED_EPOCH: Final = {
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_TXN_STATE,
    ErrorCode.TRANSACTION_ABORTABLE,
}
_OF_A_GAP: Final = {ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID}
_OF_A_RIVAL: Final = {ErrorCode.FENCED_INSTANCE_ID, ErrorCode.UNRELEASED_INSTANCE_ID}
_ALL_EPOCHS: Final = 1 << 16
_REMEMBERED_BATCHES: Final = 5
_NEW_EPOCH_SINCE: Final = 5


@attrs.define
class _Numbers:
    """The sequence numbers of one epoch of a producer in one partition."""

    confirmed_below: int = 0
    """The client knows that the lower ones are written."""
    appended: dict[int, int] = attrs.field(factory=dict)
    """The first one of each batch that a leader has appended, and the time of day at which a partition without a later batch may forget the
    producer. A later marker or a remembered refusal then hides this."""
    forgotten: bool = False
    """Whether a leader has taken a batch out of order, because it did not know the producer."""

    def may_not_fit(self, sequence: int, wall_ms: int) -> bool:
        """Whether a leader may refuse a batch that begins here."""
        too_old = sum(other > sequence for other in self.appended) >= _REMEMBERED_BATCHES
        # A new leader may lack the batches that are not confirmed, so each since the last confirmed one may be its latest.
        kept = max((first for first in self.appended if first < self.confirmed_below), default=0)
        expired = any(first >= kept and expires_ms <= wall_ms for first, expires_ms in self.appended.items())
        return sequence > self.confirmed_below or self.forgotten or too_old or expired


class FatalErrors(Rule):
    """Collects the reasons in the brokers, and looks for one when a client gets a fatal error."""

    requests = (JoinGroupRequest, ConsumerGroupHeartbeatRequest, StreamsGroupHeartbeatRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._ids: dict[str, set[int]] = {}
        """The producer ids that each transactional id has had."""
        self._ended_below: Counter[int] = Counter()
        """For each producer id: the lower epochs have ended, and not by an EndTxn."""
        self._begun: set[tuple[int, int]] = set()
        """The producers of transaction version 1 that know of a partition in their transaction."""
        self._numbers: defaultdict[tuple[int, int, str, int], _Numbers] = defaultdict(_Numbers)
        """By producer id, epoch, topic and partition."""
        self._claims: dict[tuple[str, str], set[object]] = {}
        """For each group and instance id: the members that have asked for it."""
        self._removed_groups: set[str] = set()

    # the reasons

    def received(self, node: Node, asked: Asked) -> None:  # noqa: ARG002  # any coordinator
        """Note a new static member. A classic one has no id yet, so each of its requests is another member."""
        body = asked.body
        if (instance_id := _instance_id(body)) is not None and not (
            body.member_id if isinstance(body, JoinGroupRequest) else body.member_epoch
        ):
            self._claims.setdefault((body.group_id, instance_id), set()).add(body.member_id or asked)

    def appending(self, replica: Replica, entry: Entry) -> None:
        """Note what a coordinator ends, and the sequence numbers of producers."""
        topic = replica.committed.topic
        if topic == TRANSACTIONS_TOPIC:
            self._changed(replica.node, entry.records[0])
        elif topic == OFFSETS_TOPIC and not entry.batch.is_control:
            for key in (read_group_key(one.key) for one in entry.records if one.key and one.value is None):
                if isinstance(key, GroupKey) or (isinstance(key, EpochKey) and key.kind is RecordKind.EPOCH):
                    self._removed_groups.add(key.group_id)
        elif entry.batch.base_sequence >= 0:
            self._numbered(replica, entry.batch)

    def _numbered(self, replica: Replica, batch: Batch) -> None:
        who = batch.producer_id, batch.producer_epoch
        earlier = (one.batch for one in reversed(replica.entries) if not one.batch.is_control)
        last = next((one for one in earlier if (one.producer_id, one.producer_epoch) == who), None)
        numbers = self._numbers[*who, replica.committed.topic, replica.committed.partition]
        expiration_ms = replica.node.broker.config.get_int("producer.id.expiration.ms")
        numbers.appended[batch.base_sequence] = batch.max_timestamp + expiration_ms
        numbers.forgotten |= batch.base_sequence != (last.base_sequence + last.last_offset_delta + 1 if last else 0)

    def _changed(self, node: Node, record: Record) -> None:
        name = read_key(record.key or b"")
        state = None if record.value is None else read_transaction(name, record.value)
        ids = self._ids.setdefault(name, set())
        if state is not None:
            ids.add(state.producer_id)
            body = node.request and node.request.body
            # An EndTxn that needs the next producer id may be handled in a later step.
            asked_for = (
                isinstance(body, EndTxnRequest) and body.transactional_id == name
            ) or state.next_producer_id >= 0
            if state.state is not State.EMPTY and (state.state is not State.PREPARE_ABORT or asked_for):
                return
        for producer_id in ids:
            below = state.epoch if state is not None and state.producer_id == producer_id else _ALL_EPOCHS
            self._ended_below[producer_id] = max(below, self._ended_below[producer_id])  # a former leader is behind

    def _has_lost_records(self, topic: str) -> bool:
        return any(one.topic == topic and one.unclean for one in self.observer.committed.values())

    # the answers

    def heard(self, heard: Heard) -> None:
        """Fail if the answer has a fatal error without a reason."""
        request = heard.request
        if isinstance(request.body, ProduceRequest):
            self._produced(heard, request.body)
            return
        errors = list(errors_of(heard.answer))
        if self._ends_nothing(request, succeeded=not errors):
            return
        for error in errors:
            if is_fatal(request.key, request.version, error) and not self._has_reason(request.body, error):
                _fail(heard, error, f"the request was {request.body!r:.400}")

    def _ends_nothing(self, request: Request, *, succeeded: bool) -> bool:
        """Whether a producer of version 1 ends a transaction without partitions. A simulated one may, but real ones send no request."""
        body = request.body
        if succeeded and isinstance(body, AddPartitionsToTxnRequest | AddOffsetsToTxnRequest):
            self._begun.add(_identity(body))
        if not isinstance(body, EndTxnRequest) or request.version >= _NEW_EPOCH_SINCE:
            return False
        if succeeded:
            self._begun.discard(_identity(body))
        return _identity(body) not in self._begun

    def _has_reason(self, body: Any, error: int) -> bool:
        if error in _OF_AN_ENDED_EPOCH:
            return self._has_ended(*_identity(body))
        if error in _OF_A_RIVAL:
            return len(self._claims.get((body.group_id, _instance_id(body) or ""), ())) > 1
        if error == ErrorCode.GROUP_ID_NOT_FOUND:
            return getattr(body, "group_id", None) in self._removed_groups or self._has_lost_records(OFFSETS_TOPIC)
        return False

    def _has_ended(self, producer_id: int, epoch: int) -> bool:
        return producer_id >= 0 and (
            epoch < self._ended_below[producer_id] or self._has_lost_records(TRANSACTIONS_TOPIC)
        )

    def _produced(self, heard: Heard, body: ProduceRequest) -> None:
        sent = {(one.name or one.topic_id, data.index): data for one in body.topic_data for data in one.partition_data}
        for topic in heard.answer.responses:
            for part in topic.partition_responses:
                batch, error = parse(sent[topic.name or topic.topic_id, part.index].records or b""), part.error_code
                known = self.observer.committed.get((topic.topic_id, part.index))
                name = topic.name if known is None else known.topic
                numbers = self._numbers[batch.producer_id, batch.producer_epoch, name, part.index]
                if not error:
                    numbers.confirmed_below = max(numbers.confirmed_below, batch.base_sequence + batch.record_count)
                elif is_fatal(heard.request.key, heard.request.version, error) and not (
                    self._may_be_refused(batch, error, numbers)
                    or self._has_lost_records(name)
                    or (error == ErrorCode.INVALID_TIMESTAMP and self._is_ahead_of(heard.node_id, name, batch))
                ):
                    who = f"producer {batch.producer_id} with epoch {batch.producer_epoch}"
                    _fail(heard, error, f"{who} has sent sequence number {batch.base_sequence} to {name}-{part.index}")

    def _is_ahead_of(self, node_id: int, name: str, batch: Batch) -> bool:
        broker = self.observer.nodes[node_id].broker
        limit_ms = broker.config.get_int("log.message.timestamp.after.max.ms")
        if (topic := broker.image.topics.get(name)) is not None:
            limit_ms = int(topic.configs.get("message.timestamp.after.max.ms", limit_ms))
        return batch.max_timestamp - broker.now.wall_ms > limit_ms

    def _may_be_refused(self, batch: Batch, error: int, numbers: _Numbers) -> bool:
        if error in _OF_A_GAP and numbers.may_not_fit(batch.base_sequence, self.observer.latest_wall_ms):
            return True
        ended = batch.is_transactional and self._has_ended(batch.producer_id, batch.producer_epoch)
        return ended and error in _OF_AN_ENDED_EPOCH | _OF_A_GAP


def _identity(body: Any) -> tuple[int, int]:
    if isinstance(body, AddPartitionsToTxnRequest):
        return body.v3_and_below_producer_id, body.v3_and_below_producer_epoch
    return getattr(body, "producer_id", -1), getattr(body, "producer_epoch", -1)


def _instance_id(body: Any) -> str | None:
    return getattr(body, "group_instance_id", None) or getattr(body, "instance_id", None)


def _fail(heard: Heard, error: int, details: str) -> None:
    api = f"{type(heard.request.body).__name__.removesuffix('Request')} {heard.request.version}"
    text = f"the {api} of {heard.client} gets the fatal error {ErrorCode(error).name} without a reason; {details}"
    raise CheckFailed(heard.node_id, text, Guarantee.NO_FATAL_ERRORS)
