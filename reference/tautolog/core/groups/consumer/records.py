"""The records of consumer groups in `__consumer_offsets`, in the formats of Kafka 4.3. So Kafka's tools can read them.

A key has a 16-bit type, the group id, and for some types the id of a member or a regular expression. All values have version 0:

    3   the group epoch, and a hash of the subscribed topics
    5   a member: who it is and what it subscribes to
    6   the assignment epoch, and the time of the assignment
    7   the target assignment of a member
    8   the current assignment of a member
    16  the topics that match a regular expression

Kafka has another hash. After a move from Kafka to Tautolog or back, each group computes its target assignment once more.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Final

from tautolog.core.groups import epoch_records
from tautolog.core.groups.epoch_member import Assignment, ClassicMember, MemberState, Subscription
from tautolog.core.groups.epoch_records import (
    EpochKey,
    RecordKind,
    assignment_epoch_value,
    encode_key,
    end_with_tag,
    read_topic_partitions,
    target_value,
    value_reader,
    write_texts,
    write_topic_partitions,
)
from tautolog.core.groups.reader import FieldReader
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Pair
from tautolog.protocol.records.varint import write_compact_bytes, write_compact_string, write_unsigned
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_INT32: Final = Struct(">i")
_INT64: Final = Struct(">q")
_VERSION: Final = b"\0\0"


# -- writing


def epoch_record(group_id: str, epoch: int, topics_hash: int) -> Pair:
    """The group epoch."""
    out = bytearray(_VERSION + _INT32.pack(epoch))
    if topics_hash:
        end_with_tag(out, _INT64.pack(topics_hash))
    else:
        out.append(0)
    return encode_key(RecordKind.EPOCH, group_id), bytes(out)


def member_record(group_id: str, member_id: str, member: Subscription | None) -> Pair:
    """A member, or a tombstone."""
    key = encode_key(RecordKind.MEMBER, group_id, member_id)
    if member is None:
        return key, None
    out = bytearray(_VERSION)
    for text in (member.instance_id, member.rack_id, member.client_id, member.client_host):
        write_compact_string(out, text)
    write_texts(out, member.topics)
    write_compact_string(out, member.pattern)
    out += _INT32.pack(member.rebalance_timeout_ms)
    write_compact_string(out, member.assignor)
    # Without this field, Kafka reads a classic member.
    end_with_tag(out, b"\0" if member.classic is None else _classic(member.classic))
    return key, bytes(out)


def _classic(member: ClassicMember) -> bytes:
    out = bytearray(b"\1" + _INT32.pack(member.session_timeout_ms))
    write_unsigned(out, len(member.protocols) + 1)
    for name, metadata in member.protocols:
        write_compact_string(out, name)
        write_compact_bytes(out, metadata)
        out.append(0)
    out.append(0)
    return bytes(out)


def assignment_epoch_record(group_id: str, epoch: int, wall_ms: int) -> Pair:
    """The assignment epoch."""
    return encode_key(RecordKind.ASSIGNMENT_EPOCH, group_id), assignment_epoch_value(epoch, wall_ms)


def target_record(group_id: str, member_id: str, partitions: Iterable[TopicIdPartition] | None) -> Pair:
    """The target assignment of a member, or a tombstone."""
    return encode_key(RecordKind.TARGET, group_id, member_id), target_value(partitions)


def assignment_record(group_id: str, member_id: str, current: Assignment | None) -> Pair:
    """The current assignment of a member, or a tombstone."""
    key = encode_key(RecordKind.ASSIGNMENT, group_id, member_id)
    if current is None:
        return key, None
    out = bytearray(_VERSION + _INT32.pack(current.epoch) + _INT32.pack(current.previous_epoch))
    out.append(current.state)
    write_topic_partitions(out, current.assigned, with_epochs=True)
    write_topic_partitions(out, current.revoking, with_epochs=True)
    out.append(0)
    return key, bytes(out)


def matches_record(group_id: str, pattern: str, topics: tuple[str, ...] | None, wall_ms: int) -> Pair:
    """The topics that match a regular expression, or a tombstone."""
    key = encode_key(RecordKind.MATCHES, group_id, pattern)
    if topics is None:
        return key, None
    out = bytearray(_VERSION)
    write_texts(out, topics)
    out += _INT64.pack(0) + _INT64.pack(wall_ms)  # the version of the metadata, which nobody needs
    out.append(0)
    return key, bytes(out)


def group_tombstones(group_id: str) -> list[Pair]:
    """The tombstones of a group that has no members."""
    return [(encode_key(RecordKind.ASSIGNMENT_EPOCH, group_id), None), (encode_key(RecordKind.EPOCH, group_id), None)]


# -- reading: each of these functions raises `RecordsError` if the value is damaged


def read_consumer_key(kind: int, reader: FieldReader) -> EpochKey | None:
    """Decode a key after its type. Return None if it is not a key of a consumer group."""
    if kind not in set(RecordKind):
        return None
    named = kind not in {RecordKind.EPOCH, RecordKind.ASSIGNMENT_EPOCH}
    return EpochKey(RecordKind(kind), reader.string(), reader.string() if named else "")


read_epoch = read_assignment_epoch = epoch_records.read_epoch
read_target = epoch_records.read_target


def read_member(raw: Buffer) -> Subscription:
    """Decode a member."""
    reader = value_reader(raw)
    instance_id, rack_id, client_id, client_host = (reader.nullable() for _ in range(4))
    topics = tuple(reader.string() for _ in range(reader.count()))
    pattern = reader.nullable() or ""
    rebalance_timeout_ms = reader.int32()
    assignor = reader.nullable()
    classic = reader.tagged().get(0)
    return Subscription(
        instance_id,
        rack_id,
        client_id or "",
        client_host or "",
        topics,
        pattern,
        rebalance_timeout_ms,
        assignor,
        _read_classic(classic) if classic else None,
    )


def _read_classic(raw: bytes) -> ClassicMember | None:
    reader = FieldReader(raw)
    reader.flexible = True
    if not reader.int8():
        return None
    session_timeout_ms = reader.int32()
    protocols = []
    for _ in range(reader.count()):
        protocols.append((reader.string(), reader.blob()))
        reader.tagged()
    return ClassicMember(session_timeout_ms, protocols)


def read_assignment(raw: Buffer) -> Assignment:
    """Decode a current assignment."""
    reader = value_reader(raw)
    epoch, previous_epoch, state = reader.int32(), reader.int32(), reader.int8()
    if state not in set(MemberState):
        raise RecordsError(f"a member has the unknown state {state}")
    assigned, revoking = read_topic_partitions(reader), read_topic_partitions(reader)
    reader.tagged()
    return Assignment(epoch, previous_epoch, MemberState(state), assigned, revoking)


def read_matches(raw: Buffer) -> tuple[str, ...]:
    """Decode the topics that match a regular expression."""
    reader = value_reader(raw)
    return tuple(reader.string() for _ in range(reader.count()))
