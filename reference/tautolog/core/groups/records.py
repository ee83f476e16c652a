"""The records of `__consumer_offsets`, in the formats of Kafka. So Kafka's tools can read them.

A key begins with a 16-bit type: 1 for an offset, 2 for a classic group. `consumer_records` and `share_records` have the types of their
groups. Other types belong to streams groups, which are not supported, and are ignored. A value begins with its version. A record without a value is a tombstone. Offsets are written in version 4, which has the
topic id, or in version 1 if the client has set an expiry. Groups are written in version 3. All versions can be read. Versions after
4 are read as version 4, because they may only add tagged fields (KIP-915).

`coordinator` uses these functions to load groups.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import Member
from tautolog.core.groups.consumer.records import ConsumerKey, read_consumer_key
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.groups.reader import Reader
from tautolog.core.groups.share.records import read_share_key
from tautolog.core.groups.streams.records import read_streams_key
from tautolog.core.messages._base import ZERO_UUID, Buffer
from tautolog.core.records.errors import RecordsError
from tautolog.core.records.varint import write_compact_string

MAX_STRING: Final = 32767
"""The longest string that most of these records can hold, in bytes of UTF-8."""

_INT16: Final = Struct(">h")
_INT32: Final = Struct(">i")
_INT64: Final = Struct(">q")
_OFFSET: Final = Struct(">hqi")
_OFFSET_TYPE: Final = b"\0\1"
_GROUP_TYPE: Final = b"\0\2"
_TOPIC_ID_TAG: Final = b"\1\0\20"  # one tagged field: tag 0, sixteen bytes


class OffsetKey(NamedTuple):
    """The key of one committed offset."""

    group_id: str
    topic: str
    partition: int


class GroupKey(NamedTuple):
    """The key of one classic group."""

    group_id: str


def too_long(text: str) -> bool:
    """Whether a string does not fit into a record."""
    return len(text) > MAX_STRING // 3 and len(text.encode()) > MAX_STRING


def _string(text: str) -> bytes:
    raw = text.encode()
    return _INT16.pack(len(raw)) + raw


def _nullable(text: str | None) -> bytes:
    return b"\xff\xff" if text is None else _string(text)


def _bytes(raw: bytes) -> bytes:
    return _INT32.pack(len(raw)) + raw


def offset_key(group_id: str, topic: str, partition: int) -> bytes:
    """Encode the key of a committed offset."""
    return _OFFSET_TYPE + _string(group_id) + _string(topic) + _INT32.pack(partition)


def group_key(group_id: str) -> bytes:
    """Encode the key of a classic group."""
    return _GROUP_TYPE + _string(group_id)


def offset_value(committed: CommittedOffset) -> bytes:
    """Encode the value of a committed offset."""
    if committed.expires_ms is not None:
        stamps = _INT64.pack(committed.timestamp_ms) + _INT64.pack(committed.expires_ms)
        return _INT16.pack(1) + _INT64.pack(committed.offset) + _string(committed.metadata) + stamps
    out = bytearray(_OFFSET.pack(4, committed.offset, committed.leader_epoch))
    write_compact_string(out, committed.metadata)
    out += _INT64.pack(committed.timestamp_ms)
    if committed.topic_id == ZERO_UUID:
        out.append(0)
    else:
        out += _TOPIC_ID_TAG
        out += committed.topic_id
    return bytes(out)


def group_value(group: ClassicGroup, assignments: dict[str, bytes] | None = None) -> bytes:
    """Encode the value of a group with its members. `assignments` are the new assignments by member id, if there are any."""
    parts = [
        _INT16.pack(3),
        _string(group.protocol_type or ""),
        _INT32.pack(group.generation),
        _nullable(group.protocol_name),
        _nullable(group.leader_id),
        _INT64.pack(-1 if group.state_since_ms is None else group.state_since_ms),
        _INT32.pack(len(group.members)),
    ]
    for member in group.members.values():
        assignment = member.assignment if assignments is None else assignments.get(member.member_id, b"")
        parts += (
            _string(member.member_id),
            _nullable(member.instance_id),
            _string(member.client_id),
            _string(member.client_host),
            _INT32.pack(member.rebalance_timeout_ms),
            _INT32.pack(member.session_timeout_ms),
            _bytes(member.metadata(group.protocol_name)),
            _bytes(assignment),
        )
    return b"".join(parts)


def read_key(raw: Buffer) -> OffsetKey | GroupKey | ConsumerKey | None:
    """Decode the key of a record. Return None if it belongs to an unsupported group protocol. Raises `RecordsError`."""
    reader = Reader(raw)
    kind = reader.int16()
    if kind in {0, 1}:
        return OffsetKey(reader.string(), reader.string(), reader.int32())
    if kind == 2:
        return GroupKey(reader.string())
    return read_share_key(kind, reader) or read_streams_key(kind, reader) or read_consumer_key(kind, reader)


def read_offset(raw: Buffer) -> CommittedOffset:
    """Decode the value of a committed offset. Raises `RecordsError`."""
    reader = Reader(raw)
    version = reader.version()
    reader.flexible = version >= 4
    offset = reader.int64()
    leader_epoch = reader.int32() if version >= 3 else -1
    metadata = reader.string()
    timestamp_ms = reader.int64()
    expires_ms = reader.int64() if version == 1 else -1
    topic_id = reader.tagged().get(0, ZERO_UUID)
    return CommittedOffset(
        offset,
        leader_epoch,
        metadata,
        timestamp_ms,
        None if expires_ms < 0 else expires_ms,
        topic_id if len(topic_id) == 16 else ZERO_UUID,
    )


def read_group(group_id: str, raw: Buffer) -> ClassicGroup:
    """Decode the value of a group. The group is Stable if it has members, else Empty. Raises `RecordsError`."""
    reader = Reader(raw)
    version = reader.version()
    reader.flexible = version >= 4
    protocol_type = reader.string()
    group = ClassicGroup(group_id)
    group.generation = reader.int32()
    group.protocol_name = reader.nullable()
    leader_id = reader.nullable()
    since_ms = reader.int64() if version >= 2 else -1
    for _ in range(reader.count()):
        member = _read_member(reader, version, group.protocol_name)
        if member.member_id in group.members or member.instance_id in group.static:
            raise RecordsError("two members have the same id")
        group.add(member, protocol_type)
    reader.tagged()
    group.protocol_type = protocol_type or None
    if group.members:
        group.state = GroupState.STABLE
        group.leader_id = leader_id if leader_id is None or leader_id in group.members else group.leader_id
    group.state_since_ms = None if since_ms < 0 else since_ms
    group.learn_subscription()
    return group


def _read_member(reader: Reader, version: int, protocol_name: str | None) -> Member:
    member_id = reader.string()
    instance_id = reader.nullable() if version >= 3 else None
    client_id, client_host = reader.string(), reader.string()
    rebalance_timeout_ms = reader.int32() if version >= 1 else -1
    session_timeout_ms = reader.int32()
    metadata, assignment = reader.blob(), reader.blob()
    reader.tagged()
    return Member(
        member_id,
        instance_id,
        client_id=client_id,
        client_host=client_host,
        session_timeout_ms=session_timeout_ms,
        rebalance_timeout_ms=session_timeout_ms if rebalance_timeout_ms < 0 else rebalance_timeout_ms,
        protocols=[(protocol_name or "", metadata)],
        assignment=assignment,
    )
