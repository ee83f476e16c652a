"""The records of share groups in `__consumer_offsets`, in the formats of Kafka 4.3. So Kafka's tools can read them.

`epoch_records` has the form of the keys. All values have version 0:

    10  a member: who it is and what it subscribes to
    11  the group epoch, and a hash of the subscribed topics
    12  the assignment epoch, and the time of the assignment
    13  the target assignment of a member
    14  the current assignment of a member
    15  the share-partitions: those whose state is being initialized, is initialized, or is being deleted

Record 15 can have a tagged field that Kafka ignores. It has `old_counts` and `awaited` of `SharePartitions`. Without
it, exactly the partitions in the record are old.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from struct import Struct
from typing import Final

from tautolog.core.groups import epoch_records
from tautolog.core.groups.epoch_member import Assignment, MemberState, Subscription, by_topic
from tautolog.core.groups.epoch_records import (
    EpochKey,
    RecordKind,
    encode_key,
    read_topic_partitions,
    value_reader,
    write_texts,
    write_topic_partitions,
)
from tautolog.core.groups.reader import FieldReader
from tautolog.core.groups.share.partitions import SharePartitions, counts_of
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Pair
from tautolog.protocol.records.varint import write_compact_string, write_unsigned
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_INT32: Final = Struct(">i")
_EPOCHS: Final = Struct(">hii")
_EPOCH: Final = Struct(">hiq")
_VERSION: Final = b"\0\0"

_INTEREST_TAG: Final = 10_000  # far from the tags that Kafka may add
_MEMBER, _EPOCH_KEY, _ASSIGNMENT_EPOCH, _TARGET, _ASSIGNMENT, _PARTITIONS = range(10, 16)
_KINDS: Final = {
    _MEMBER: RecordKind.MEMBER,
    _EPOCH_KEY: RecordKind.EPOCH,
    _ASSIGNMENT_EPOCH: RecordKind.ASSIGNMENT_EPOCH,
    _TARGET: RecordKind.TARGET,
    _ASSIGNMENT: RecordKind.ASSIGNMENT,
    _PARTITIONS: RecordKind.SHARE_PARTITIONS,
}


class ShareKey(EpochKey):
    """The key of a share group. `kind` says what the record stores."""

    __slots__ = ()


# -- writing


def epoch_record(group_id: str, epoch: int, topics_hash: int) -> Pair:
    """The group epoch."""
    return encode_key(_EPOCH_KEY, group_id), _EPOCH.pack(0, epoch, topics_hash) + b"\0"


def member_record(group_id: str, member_id: str, member: Subscription | None) -> Pair:
    """A member, or a tombstone."""
    key = encode_key(_MEMBER, group_id, member_id)
    if member is None:
        return key, None
    out = bytearray(_VERSION)
    for text in (member.rack_id, member.client_id, member.client_host):
        write_compact_string(out, text)
    write_texts(out, member.topics)
    out.append(0)
    return key, bytes(out)


def assignment_epoch_record(group_id: str, epoch: int, wall_ms: int) -> Pair:
    """The assignment epoch."""
    return encode_key(_ASSIGNMENT_EPOCH, group_id), epoch_records.assignment_epoch_value(epoch, wall_ms)


def target_record(group_id: str, member_id: str, partitions: Iterable[TopicIdPartition] | None) -> Pair:
    """The target assignment of a member, or a tombstone."""
    return encode_key(_TARGET, group_id, member_id), epoch_records.target_value(partitions)


def assignment_record(group_id: str, member_id: str, current: Assignment | None) -> Pair:
    """The current assignment of a member, or a tombstone."""
    key = encode_key(_ASSIGNMENT, group_id, member_id)
    if current is None:
        return key, None
    out = bytearray(_EPOCHS.pack(0, current.epoch, current.previous_epoch))
    out.append(current.state)
    write_topic_partitions(out, current.assigned, with_epochs=False)
    out.append(0)
    return key, bytes(out)


def partitions_record(group_id: str, partitions: SharePartitions | None) -> Pair:
    """The share-partitions, or a tombstone."""
    key = encode_key(_PARTITIONS, group_id)
    if partitions is None:
        return key, None
    out = bytearray(_VERSION)
    _write_topics(out, partitions.initializing, partitions.names)
    _write_topics(out, partitions.initialized, partitions.names)
    write_unsigned(out, len(partitions.deleting) + 1)
    for topic_id in sorted(partitions.deleting):
        out += topic_id
        write_compact_string(out, partitions.names[topic_id])
        out.append(0)
    _write_interest(out, partitions)
    return key, bytes(out)


def _write_interest(out: bytearray, partitions: SharePartitions) -> None:
    implied = counts_of(partitions.initializing | partitions.initialized)
    counts = sorted(partitions.old_counts.items() - implied.items())
    if not counts and not partitions.awaited:
        out.append(0)
        return
    field = bytearray()
    write_unsigned(field, len(counts) + 1)
    for topic_id, count in counts:
        field += topic_id + _INT32.pack(count)
    write_texts(field, partitions.awaited)
    for number in (1, _INTEREST_TAG, len(field)):
        write_unsigned(out, number)
    out += field


def group_tombstones(group_id: str) -> list[Pair]:
    """The tombstones of a group that has no members."""
    return [(encode_key(kind, group_id), None) for kind in (_ASSIGNMENT_EPOCH, _PARTITIONS, _EPOCH_KEY)]


def _write_topics(out: bytearray, partitions: Iterable[TopicIdPartition], names: Mapping[bytes, str]) -> None:
    topics = by_topic(partitions)
    write_unsigned(out, len(topics) + 1)
    for topic_id, parts in topics.items():
        out += topic_id
        write_compact_string(out, names[topic_id])
        write_unsigned(out, len(parts) + 1)
        out += b"".join(map(_INT32.pack, parts))
        out.append(0)


# -- reading: each of these functions raises `RecordsError` if the value is damaged

read_assignment_epoch = epoch_records.read_epoch
read_target = epoch_records.read_target


def read_share_key(kind: int, reader: FieldReader) -> ShareKey | None:
    """Decode a key after its type. Return None if it is not a key of a share group."""
    if kind not in _KINDS:
        return None
    named = kind in {_MEMBER, _TARGET, _ASSIGNMENT}
    return ShareKey(_KINDS[kind], reader.string(), reader.string() if named else "")


def read_epoch(raw: Buffer) -> tuple[int, int]:
    """Return the group epoch and the hash of the topics."""
    reader = value_reader(raw)
    epoch = reader.int32(), reader.int64()
    reader.tagged()
    return epoch


def read_member(raw: Buffer) -> Subscription:
    """Decode a member."""
    reader = value_reader(raw)
    rack_id, client_id, client_host = reader.nullable(), reader.string(), reader.string()
    topics = tuple(reader.string() for _ in range(reader.count()))
    reader.tagged()
    return Subscription(None, rack_id, client_id, client_host, topics)


def read_assignment(raw: Buffer) -> Assignment:
    """Decode a current assignment."""
    reader = value_reader(raw)
    epoch, previous_epoch, state = reader.int32(), reader.int32(), reader.int8()
    if state not in set(MemberState):
        raise RecordsError(f"a member has the unknown state {state}")
    assigned = read_topic_partitions(reader)
    reader.tagged()
    return Assignment(epoch, previous_epoch, MemberState(state), assigned)


def read_partitions(raw: Buffer) -> SharePartitions:
    """Decode the share-partitions."""
    reader = value_reader(raw)
    names: dict[bytes, str] = {}
    initializing, initialized = _read_topics(reader, names), _read_topics(reader, names)
    deleting = set()
    for _ in range(reader.count()):
        topic_id = reader.uuid()
        names[topic_id] = reader.string()
        deleting.add(topic_id)
        reader.tagged()
    interest = FieldReader(reader.tagged().get(_INTEREST_TAG, b"\0\0"))
    interest.flexible = True
    stored = {interest.uuid(): interest.int32() for _ in range(interest.count())}
    counts = {key: stored.get(key, count) for key, count in counts_of(initializing | initialized).items()}
    awaited = tuple(interest.string() for _ in range(interest.count()))
    return SharePartitions(initializing, initialized, frozenset(deleting), names, counts, awaited)


def _read_topics(reader: FieldReader, names: dict[bytes, str]) -> frozenset[TopicIdPartition]:
    partitions: set[TopicIdPartition] = set()
    for _ in range(reader.count()):
        topic_id = reader.uuid()
        names[topic_id] = reader.string()
        partitions.update((topic_id, reader.int32()) for _ in range(reader.count()))
        reader.tagged()
    return frozenset(partitions)
