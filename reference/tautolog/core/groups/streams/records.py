"""The records of streams groups in `__consumer_offsets`, in the formats of Kafka 4.4. So Kafka's tools can read them.

    17  the group epoch, and a hash of the topics and of the assignor's configs
    19  a member
    20  the assignment epoch, and the time of the assignment
    21  the target assignment of a member
    22  the current assignment of a member
    23  the topology

All values have version 0. Reading raises `RecordsError` if a value is damaged.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from tautolog.core.groups import epoch_records
from tautolog.core.groups.epoch_member import Assignment, MemberState, Process, Subscription
from tautolog.core.groups.epoch_records import EpochKey, RecordKind, encode_key
from tautolog.core.groups.reader import FieldReader, answerable
from tautolog.core.groups.streams import topology as streams_topology
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, by_subtopology, task, tasks_in
from tautolog.core.runtime.node import Address
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.streams_group_heartbeat import (
    CopartitionGroup,
    KeyValue,
    Subtopology,
    TopicInfo,
    Topology,
)
from tautolog.protocol.records import fields
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import INT8, INT16, INT32, INT32S, INT64, UINT16, Layout
from tautolog.protocol.records.record import Pair
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_VERSION: Final = b"\0\0"
_TYPES: Final = {
    RecordKind.EPOCH: 17,
    RecordKind.MEMBER: 19,
    RecordKind.ASSIGNMENT_EPOCH: 20,
    RecordKind.TARGET: 21,
    RecordKind.ASSIGNMENT: 22,
    RecordKind.TOPOLOGY: 23,
}
_KINDS: Final = {number: kind for kind, number in _TYPES.items()}


class StreamsKey(EpochKey):
    """The key of a streams group. `kind` says what the record stores."""

    __slots__ = ()


class _TaskIds(NamedTuple):
    subtopology_id: str
    partitions: list[int]
    epochs: list[int] | None = []  # noqa: RUF012  # nothing changes it


def _list(item: fields.Kind) -> fields.Kind:
    """An array that is never null."""
    nullable = fields.array(item)

    def read(buffer: Buffer, position: int) -> tuple[Any, int]:
        values, position = nullable.read(buffer, position)
        return values or [], position

    return fields.Kind(nullable.write, read)


def _short(kind: fields.Kind) -> fields.Kind:
    """A string that fits into an answer."""

    def read(buffer: Buffer, position: int) -> tuple[Any, int]:
        text, position = kind.read(buffer, position)
        return answerable(text), position

    return fields.Kind(kind.write, read)


_STRING: Final = _short(fields.STRING)
_NULLABLE_STRING: Final = _short(fields.NULLABLE_STRING)


def _write_endpoint(out: bytearray, endpoint: Address | None) -> None:
    INT8.write(out, -1 if endpoint is None else 1)
    if endpoint is not None:
        _ENDPOINT.write(out, SimpleNamespace(host=endpoint[0], port=endpoint[1]))


def _read_endpoint(buffer: Buffer, position: int) -> tuple[Address | None, int]:
    present, position = INT8.read(buffer, position)
    if present < 0:
        return None, position
    endpoint, position = _ENDPOINT.read(buffer, position)
    return (endpoint.host, endpoint.port), position


_ENDPOINT: Final = Layout(SimpleNamespace, {"host": _STRING, "port": UINT16})
_PAIRS: Final = _list(Layout(KeyValue, {"key": _STRING, "value": _STRING}).kind)
_TASKS: Final = _list(
    Layout(_TaskIds, {"subtopology_id": _STRING, "partitions": _list(INT32)}, {0: ("epochs", INT32S)}).kind
)
_TOPIC: Final = Layout(
    TopicInfo, {"name": _STRING, "partitions": INT32, "replication_factor": INT16, "topic_configs": _PAIRS}
)
_COPARTITION: Final = Layout(
    CopartitionGroup, dict.fromkeys(["source_topics", "source_topic_regex", "repartition_source_topics"], _list(INT16))
)
_SUBTOPOLOGY: Final = Layout(
    Subtopology,
    {
        "subtopology_id": _STRING,
        "source_topics": _list(_STRING),
        "source_topic_regex": _list(_STRING),
        "state_changelog_topics": _list(_TOPIC.kind),
        "repartition_sink_topics": _list(_STRING),
        "repartition_source_topics": _list(_TOPIC.kind),
        "copartition_groups": _list(_COPARTITION.kind),
    },
)
_TOPOLOGY: Final = Layout(Topology, {"epoch": INT32, "subtopologies": _list(_SUBTOPOLOGY.kind)})

# The fields of the other values, in order. The tasks are active, standby and warm-up tasks.
_EPOCH: Final = (INT32, INT64)
_IDENTITY: Final = (_NULLABLE_STRING, _NULLABLE_STRING, _STRING, _STRING)
_MEMBER: Final = (*_IDENTITY, INT32, INT32, _STRING, fields.Kind(_write_endpoint, _read_endpoint), _PAIRS)
_TARGET: Final = (_TASKS, _TASKS, _TASKS)
_ASSIGNMENT: Final = (INT32, INT32, INT8, *_TARGET, *_TARGET)

# -- writing


def _key(kind: RecordKind, group_id: str, member_id: str | None = None) -> bytes:
    return encode_key(_TYPES[kind], group_id, member_id)


def _value(kinds: Iterable[fields.Kind], *values: object) -> bytes:
    out = bytearray(_VERSION)
    for kind, value in zip(kinds, values, strict=True):
        kind.write(out, value)
    return bytes(out) + b"\0"


def _task_ids(
    tasks: Iterable[TopicIdPartition], epochs: Mapping[TopicIdPartition, int] | None = None
) -> list[list[_TaskIds]]:
    active = [
        _TaskIds(name, indexes, [] if epochs is None else [epochs[task(name, index)] for index in indexes])
        for name, indexes in by_subtopology(tasks, ACTIVE)
    ]
    return [active, [_TaskIds(*ids) for ids in by_subtopology(tasks, STANDBY)], []]


def epoch_record(group_id: str, epoch: int, topics_hash: int) -> Pair:
    """The group epoch."""
    return _key(RecordKind.EPOCH, group_id), _value(_EPOCH, epoch, topics_hash)


def member_record(group_id: str, member_id: str, member: Subscription | None) -> Pair:
    """A member, or a tombstone."""
    key = _key(RecordKind.MEMBER, group_id, member_id)
    if member is None:
        return key, None
    identity = member.instance_id, member.rack_id, member.client_id, member.client_host
    *process, tags = member.process
    return key, _value(_MEMBER, *identity, member.rebalance_timeout_ms, *process, [KeyValue(*tag) for tag in tags])


def assignment_epoch_record(group_id: str, epoch: int, wall_ms: int) -> Pair:
    """The assignment epoch."""
    return _key(RecordKind.ASSIGNMENT_EPOCH, group_id), epoch_records.assignment_epoch_value(epoch, wall_ms)


def target_record(group_id: str, member_id: str, tasks: Iterable[TopicIdPartition] | None) -> Pair:
    """The target assignment of a member, or a tombstone."""
    return _key(RecordKind.TARGET, group_id, member_id), None if tasks is None else _value(
        _TARGET, *_task_ids(list(tasks))
    )


def assignment_record(group_id: str, member_id: str, current: Assignment | None) -> Pair:
    """The current assignment of a member, or a tombstone. The numbers of the states begin with 1."""
    key = _key(RecordKind.ASSIGNMENT, group_id, member_id)
    if current is None:
        return key, None
    tasks = [ids for given in (current.assigned, current.revoking) for ids in _task_ids(given, given)]
    return key, _value(_ASSIGNMENT, current.epoch, current.previous_epoch, current.state + 1, *tasks)


def topology_record(group_id: str, topology: Topology) -> Pair:
    """The topology."""
    return _key(RecordKind.TOPOLOGY, group_id), _VERSION + _TOPOLOGY.encode(topology)


def group_tombstones(group_id: str) -> list[Pair]:
    """The tombstones of a group that has no members."""
    return [
        (_key(kind, group_id), None) for kind in (RecordKind.ASSIGNMENT_EPOCH, RecordKind.TOPOLOGY, RecordKind.EPOCH)
    ]


# -- reading


def read_streams_key(number: int, reader: FieldReader) -> StreamsKey | None:
    """Decode a key after its type. Return None if it is not a key of a streams group."""
    kind = _KINDS.get(number)
    if kind is None:
        return None
    named = kind in {RecordKind.MEMBER, RecordKind.TARGET, RecordKind.ASSIGNMENT}
    return StreamsKey(kind, reader.string(), reader.string() if named else "")


def _read(kinds: Iterable[fields.Kind], raw: Buffer) -> list[Any]:
    values, position = [], len(_VERSION)
    for kind in kinds:
        value, position = kind.read(raw, position)
        values.append(value)
    return values


def _tasks(active: list[_TaskIds], standby: list[_TaskIds], warmup: list[_TaskIds]) -> dict[TopicIdPartition, int]:
    tasks = dict.fromkeys(tasks_in(active, ACTIVE) + tasks_in(standby + warmup, STANDBY), 0)
    for ids in active:
        tasks.update(zip(tasks_in([ids], ACTIVE), ids.epochs or (), strict=False))
    return tasks


def read_epoch(raw: Buffer) -> tuple[int, int]:
    """Return the group epoch and the hash."""
    epoch, topics_hash = _read(_EPOCH, raw)
    return epoch, topics_hash


read_assignment_epoch = epoch_records.read_epoch


def read_member(raw: Buffer) -> Subscription:
    """Decode a member."""
    *identity, timeout_ms, topology_epoch, process_id, endpoint, tags = _read(_MEMBER, raw)
    process = Process(topology_epoch, process_id, endpoint, tuple((tag.key, tag.value) for tag in tags))
    return Subscription(*identity)._replace(rebalance_timeout_ms=timeout_ms, process=process)


def read_target(raw: Buffer) -> frozenset[TopicIdPartition]:
    """Decode a target assignment."""
    return frozenset(_tasks(*_read(_TARGET, raw)))


def read_assignment(raw: Buffer) -> Assignment:
    """Decode a current assignment."""
    epoch, previous_epoch, state, *tasks = _read(_ASSIGNMENT, raw)
    if state - 1 not in set(MemberState):
        raise RecordsError(f"a member has the unknown state {state}")
    return Assignment(epoch, previous_epoch, MemberState(state - 1), _tasks(*tasks[:3]), _tasks(*tasks[3:]))


def read_topology(raw: Buffer) -> Topology:
    """Decode a topology."""
    topology, _ = _TOPOLOGY.read(raw, len(_VERSION))
    problem = streams_topology.problem(topology)
    if problem is not None:
        raise RecordsError(problem)
    return topology
