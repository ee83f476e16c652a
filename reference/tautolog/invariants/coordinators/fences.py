"""A coordinator accepts a current member or producer, and refuses each other one with the error that tells it what to do next.

The right error is computed from the state before the request. So the senders need no model, and faults need no exceptions.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final, TypeAlias

from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import LEFT_FOR_A_MOMENT
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.transactions.transaction import COMMITTED, DECIDED, State, Transaction
from tautolog.invariants.cluster.confirmations import error_codes
from tautolog.invariants.coordinators.owners import is_unread
from tautolog.invariants.observer import Asked, Node, Observer, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.leave_group import LeaveGroupRequest
from tautolog.protocol.messages.offset_commit import OffsetCommitRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

Right: TypeAlias = Collection[ErrorCode]
"""The right errors. Without any, the answer depends on later events."""

_ACCEPTED: Final = (ErrorCode.NONE,)
_UNKNOWN: Final = (ErrorCode.UNKNOWN_MEMBER_ID,)
_REJOIN: Final = (ErrorCode.REBALANCE_IN_PROGRESS,)
_OLD_GENERATION: Final = (ErrorCode.ILLEGAL_GENERATION,)
_OLD_EPOCH: Final = (ErrorCode.FENCED_MEMBER_EPOCH,)
_STALE: Final = (ErrorCode.STALE_MEMBER_EPOCH,)
_REPLACED: Final = (ErrorCode.FENCED_INSTANCE_ID,)
_UNRELEASED: Final = (ErrorCode.UNRELEASED_INSTANCE_ID,)
_FENCED: Final = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH)
_OTHER_ID: Final = (ErrorCode.INVALID_PRODUCER_ID_MAPPING,)
_WRONG_STATE: Final = (ErrorCode.INVALID_TXN_STATE,)
_LATER: Final = (ErrorCode.CONCURRENT_TRANSACTIONS,)
_JUDGED: Final = frozenset().union(
    _ACCEPTED, _UNKNOWN, _REJOIN, _OLD_GENERATION, _OLD_EPOCH, _STALE, _REPLACED, _UNRELEASED, _FENCED, _OTHER_ID, _WRONG_STATE
)  # fmt: skip
"""Other errors come from faults, permissions or invalid fields."""
HEARTBEATS: Final[dict[type[Message], str]] = {
    ConsumerGroupHeartbeatRequest: "consumer",
    ShareGroupHeartbeatRequest: "share",
    StreamsGroupHeartbeatRequest: "streams",
}
"""The type of group to which each request belongs."""
_NEW_EPOCH_SINCE: Final = 5
_LEAVERS_SINCE: Final = 3


def serves(journal: Journal, name: str) -> bool:
    """Whether a coordinator has loaded a group or a transactional id. Unlike `Journal.check`, this starts no load."""
    partition = journal.partition(name)
    loaded = partition is not None and partition.index in journal.epochs and partition.index not in journal.unread
    return loaded and name not in journal.busy


def _check_answer(node: Node, asked: Asked, right: Right, answer: Any, sender: str, guarantee: Guarantee) -> None:
    error = next(filter(None, error_codes(answer)), 0)
    if right and error in _JUDGED and error not in right:
        request, wanted = type(asked.body).__name__.removesuffix("Request"), " or ".join(one.name for one in right)
        text = f"the {request} of {sender} gets {ErrorCode(error).name}, but must get {wanted}"
        node.fail(text, Guarantee.PROGRESS if ErrorCode.NONE in right else guarantee)


class MemberFences(Rule):
    """Checks the errors for the members of groups."""

    requests = (
        JoinGroupRequest,
        SyncGroupRequest,
        HeartbeatRequest,
        LeaveGroupRequest,
        OffsetCommitRequest,
        *HEARTBEATS,
    )

    def received(self, node: Node, asked: Asked) -> None:
        """Compute the right errors."""
        body = asked.body
        group = node.broker.groups.groups.get(body.group_id)
        right: Right = ()
        if isinstance(group, ClassicGroup | EpochGroup) and serves(node.broker.groups.journal, body.group_id):
            if type(body) in HEARTBEATS:
                matches = isinstance(group, EpochGroup) and group.type == HEARTBEATS[type(body)]
                right = _of_heartbeat(group, body) if matches and isinstance(group, EpochGroup) else ()
            elif isinstance(body, OffsetCommitRequest):
                right = _of_commit(node, group, body)
            elif isinstance(group, ClassicGroup | ConsumerGroup):
                right = _of_classic_request(group, body, asked.version)
        asked.notes[self] = right

    def handled(self, node: Node, asked: Asked) -> None:
        """The request may have started a load. A classic heartbeat may have computed the target assignment that it is told about."""
        body, groups = asked.body, node.broker.groups
        if not serves(groups.journal, body.group_id):
            asked.notes[self] = ()
        elif isinstance(body, HeartbeatRequest) and (group := groups.groups.of_type(ConsumerGroup, body.group_id)):
            asked.notes[self] = asked.notes[self] and _of_classic_request(group, body, asked.version)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        sender = f"{asked.body.member_id!r} in group {asked.body.group_id}"
        _check_answer(node, asked, asked.notes[self], answer, sender, Guarantee.FENCED_MEMBER)


def _holder(group: ClassicGroup | EpochGroup, instance_id: str | None) -> str | None:
    found = (name for name, member in group.members.items() if member.instance_id == instance_id)
    return None if instance_id is None else next(found, None)


def _stranger(group: ClassicGroup | EpochGroup, member_id: str, instance_id: str | None) -> Right:
    """The error for a sender that is no member, or not the one with its instance id."""
    if instance_id is not None and (holder := _holder(group, instance_id)) != member_id:
        return _UNKNOWN if holder is None else _REPLACED
    return () if member_id in group.members else _UNKNOWN


def _of_classic_request(group: ClassicGroup | ConsumerGroup, body: Any, version: int) -> Right:
    reserved = group.pending_joins if isinstance(group, ClassicGroup) else {}
    if isinstance(body, LeaveGroupRequest):
        if version < _LEAVERS_SINCE or len(body.members) != 1 or body.members[0].member_id in reserved:
            return ()
        instance_id = body.members[0].group_instance_id
        return (
            _stranger(group, body.members[0].member_id or _holder(group, instance_id) or "", instance_id) or _ACCEPTED
        )
    stranger = _stranger(group, body.member_id, body.group_instance_id)
    if isinstance(body, JoinGroupRequest):
        # a consumer group reserves no ids, so it takes each one
        known = body.group_instance_id is not None or (
            isinstance(group, ClassicGroup) and body.member_id not in reserved
        )
        return stranger if body.member_id and known else ()
    if stranger or isinstance(group, ConsumerGroup):
        return stranger or _in_consumer_group(group, body)
    if body.generation_id != group.generation:
        return _OLD_GENERATION
    if group.state is GroupState.PREPARING_REBALANCE:
        return _REJOIN
    waits = group.state is GroupState.COMPLETING_REBALANCE and body.member_id != group.leader_id
    return () if waits and isinstance(body, SyncGroupRequest) else _ACCEPTED


def _in_consumer_group(group: Any, body: HeartbeatRequest | SyncGroupRequest) -> Right:
    current = group.assignments[body.member_id]
    if group.members[body.member_id].classic is None:
        return _UNKNOWN
    if body.generation_id != current.epoch:
        return _OLD_GENERATION
    behind = current.epoch != group.assignment_epoch
    if isinstance(body, SyncGroupRequest):
        return _REJOIN if behind and not current.revoking else _ACCEPTED
    return _REJOIN if behind or current.revoking or _rest_is_free(group, body.member_id) else _ACCEPTED


def _rest_is_free(group: EpochGroup, member_id: str) -> bool:
    """Whether a member lacks partitions of its target, and nobody has any of them.

    As in Kafka, a member is not told to join for a part of them, because it would have to join again for the others.
    """
    missing = group.targets.get(member_id, frozenset()).difference(group.assignments[member_id].assigned)
    used = (part for current in group.assignments.values() for part in (*current.assigned, *current.revoking))
    return bool(missing) and missing.isdisjoint(used)


def owned_in(body: ConsumerGroupHeartbeatRequest) -> set[TopicIdPartition] | None:
    """The partitions that a member says it owns."""
    topics = body.topic_partitions
    return None if topics is None else {(topic.topic_id, index) for topic in topics for index in topic.partitions}


def _of_heartbeat(group: EpochGroup, body: Any) -> Right:
    epoch, instance_id = body.member_epoch, getattr(body, "instance_id", None)
    if not epoch:
        holder = _holder(group, instance_id)
        if holder is None or holder == body.member_id or group.members[holder].classic is not None:
            return _ACCEPTED
        return _ACCEPTED if group.assignments[holder].epoch == LEFT_FOR_A_MOMENT else _UNRELEASED
    if stranger := _stranger(group, body.member_id, instance_id):
        return stranger
    current = group.assignments[body.member_id]
    if epoch < 0 or epoch == current.epoch:
        return _ACCEPTED
    if not epoch == current.previous_epoch < current.epoch:
        return _OLD_EPOCH
    if isinstance(group, ConsumerGroup):  # the last answer may be lost, but the member must not work on lost partitions
        owned = owned_in(body)
        return _ACCEPTED if owned is not None and owned <= current.assigned.keys() else _OLD_EPOCH
    return (*_ACCEPTED, *_OLD_EPOCH) if isinstance(group, ExclusiveGroup) else _ACCEPTED


def _of_commit(node: Node, group: ClassicGroup | EpochGroup, body: OffsetCommitRequest) -> Right:
    epoch, image = body.generation_id_or_member_epoch, node.broker.image
    if epoch < 0 and group.is_empty():
        return _ACCEPTED
    if isinstance(group, ClassicGroup):
        if stranger := _stranger(group, body.member_id, body.group_instance_id):
            return stranger
        if epoch != group.generation:
            return _OLD_GENERATION
        return _REJOIN if group.state is GroupState.COMPLETING_REBALANCE else _ACCEPTED
    if body.member_id not in group.members:
        return _UNKNOWN
    current = group.assignments[body.member_id]
    stale = _STALE if group.members[body.member_id].classic is None else _OLD_GENERATION
    if not 0 <= epoch <= current.epoch:
        return stale
    topics = [(image.topics.get(one.name) or image.by_id.get(one.topic_id), one.partitions) for one in body.topics]
    wanted = [(known and known.topic_id, part.partition_index) for known, parts in topics for part in parts]
    if not isinstance(group, ConsumerGroup) or not all(known for known, _ in topics):
        return ()
    had = [part for part, since in (*current.assigned.items(), *current.revoking.items()) if since <= epoch]
    if all(part in had for part in wanted):
        return _ACCEPTED
    if epoch < current.epoch:
        return stale
    for known, parts in topics:
        assert known is not None
        for part in parts:
            partition = known.topic_id, part.partition_index
            if is_unread(group, known.name, partition):
                continue
            stored = node.broker.groups.offsets.fetch(group.group_id, known.name, *partition)
            offset = None if stored is None else stored.offset
            # `offsets` compares this position with the log.
            last = group.former_positions.last(body.member_id, partition, partition, offset)
            is_known = group.former_positions.knows(body.member_id, partition)
            if partition not in had and not (is_known and part.committed_offset == last):
                return _UNKNOWN if stale is _STALE else stale  # no newer epoch can help
    return _ACCEPTED


class ProducerFences(Rule):
    """Checks the errors for transactional producers."""

    requests = (InitProducerIdRequest, AddPartitionsToTxnRequest, AddOffsetsToTxnRequest, EndTxnRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._highest_epoch = 0
        self._raised: dict[tuple[int, int], Transaction] = {}
        """The state after each request with which a producer has raised its own epoch. Only then it may come with the old one."""
        self._given_up: set[tuple[int, int]] = set()
        """The producers that have asked for a new epoch in an open transaction. The abort may come later, or from a successor."""
        self._taken_over: set[int] = set()
        """The producer ids that a new producer has got. The producer with the id before has no claim to them."""
        self._early: set[str] = set()
        """The transactional ids that have tried to begin a transaction while the markers of their last one were missing."""

    def watch(self, node: Node) -> None:
        """All brokers of a run have the same limits."""
        self._highest_epoch = node.broker.limits.highest_producer_epoch

    def received(self, node: Node, asked: Asked) -> None:
        """Compute the right errors. A producer that has used its last epoch may still ask for the id that has replaced its own."""
        body, coordinator = asked.body, node.broker.transactions
        name, *identity = _producer(body)
        state = coordinator.transactions.get(name)
        right: Right = ()
        if state is not None and state.state is State.ONGOING:
            self._early.discard(name)
        if state is not None and state.state in DECIDED:
            if isinstance(body, AddPartitionsToTxnRequest | AddOffsetsToTxnRequest):
                self._early.add(name)
            right = () if isinstance(body, AddOffsetsToTxnRequest) else _LATER  # this one may wait for a new topic
            next_one = state.state in COMMITTED and not state.new_epochs and tuple(identity) == state.identity
            if next_one and isinstance(body, AddPartitionsToTxnRequest):
                right = (*_LATER, *_ACCEPTED)  # it may wait for the markers
        elif state is not None:
            producer_id, epoch = identity
            follows = producer_id == state.previous_producer_id and not state.epoch
            follows = follows and state.producer_id not in self._taken_over
            ends = isinstance(body, EndTxnRequest) and (producer_id, epoch + 1) == (state.producer_id, state.epoch)
            if epoch < self._highest_epoch or not (follows or ends):
                right = self._right(body, asked.version, state, *identity)
        asked.notes[self] = right, state

    def _right(self, body: Any, version: int, state: Transaction, producer_id: int, epoch: int) -> Right:
        current = (producer_id, epoch) == (state.producer_id, state.epoch)
        last = (producer_id, epoch + 1) == (state.producer_id, state.epoch)
        if isinstance(body, InitProducerIdRequest):
            raised = self._raised.get((state.producer_id, state.epoch)) if last else None
            if current and state.state is State.ONGOING:
                self._given_up.add(state.identity)
            if producer_id < 0 or current or raised == state:
                return _ACCEPTED
            asked_for = raised is not None or (last and (producer_id, epoch) in self._given_up)
            return (*_ACCEPTED, *_FENCED) if asked_for else _FENCED  # the record of its request may be lost
        if producer_id != state.producer_id:
            return _OTHER_ID
        if epoch > self._highest_epoch:
            return _FENCED
        if isinstance(body, EndTxnRequest) and not (current and state.state is State.ONGOING):
            ended, raises = state.state not in {State.EMPTY, State.ONGOING}, version >= _NEW_EPOCH_SINCE
            if ended and (last and state.new_epochs if raises else current):
                other_end: Right = _FENCED if raises and body.committed else _WRONG_STATE
                if not raises and not body.committed and body.transactional_id in self._early:
                    other_end = (*_ACCEPTED, *_WRONG_STATE)  # it may mean the transaction that could not begin
                return _ACCEPTED if body.committed == (state.state in COMMITTED) else other_end
            if current and (not raises or body.committed):
                return _WRONG_STATE
        return _ACCEPTED if current else _FENCED

    def handled(self, node: Node, asked: Asked) -> None:
        """Note a producer that has raised its epoch."""
        body, (_, before) = asked.body, asked.notes[self]
        name, *identity = _producer(body)
        after = node.broker.transactions.transactions.get(name)
        if (
            before is not None
            and before.is_exhausted(self._highest_epoch)
            and probes.waiting_producers_of(node.broker.producer_ids)
        ):
            asked.notes[self] = (), before  # the state may change until the next producer id arrives
        if before is None or after is None or after is before:
            return
        begins = isinstance(body, InitProducerIdRequest) and after.state is State.EMPTY
        if begins and after.timeout_ms != body.transaction_timeout_ms:
            text = f"transaction {name} gets a timeout of {after.timeout_ms} ms, not {body.transaction_timeout_ms} ms"
            node.fail(text, Guarantee.NO_EARLY_EXPIRY)
        if (begins or isinstance(body, EndTxnRequest)) and identity == [after.producer_id, after.epoch - 1]:
            self._raised[after.producer_id, after.epoch] = after

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        name, producer_id, epoch = _producer(asked.body)
        sender = f"producer {producer_id} with epoch {epoch} of {name}"
        _check_answer(node, asked, asked.notes[self][0], answer, sender, Guarantee.FENCED_PRODUCER)
        if name and isinstance(asked.body, InitProducerIdRequest | EndTxnRequest) and not answer.error_code:
            if answer.producer_epoch > self._highest_epoch:
                text = f"{sender} gets epoch {answer.producer_epoch}, with which it cannot begin a transaction"
                node.fail(text, Guarantee.PROGRESS)
            if producer_id < 0 and not answer.producer_epoch:
                self._taken_over.add(answer.producer_id)


def _producer(body: Any) -> tuple[str, int, int]:
    """The transactional id, the producer id and the epoch. The questions of other brokers have no transactional id here."""
    if isinstance(body, AddPartitionsToTxnRequest):
        return body.v3_and_below_transactional_id, body.v3_and_below_producer_id, body.v3_and_below_producer_epoch
    return body.transactional_id or "", body.producer_id, body.producer_epoch
