"""The record of a classic group in `__consumer_offsets`, in the format of Kafka: its generation, and all members with their assignments.

It is written in version 3. All versions can be read.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.reader import FieldReader
from tautolog.core.groups.records import pack_string
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_INT16: Final = Struct(">h")
_INT32: Final = Struct(">i")
_INT64: Final = Struct(">q")


def group_value(group: ClassicGroup, assignments: dict[str, bytes] | None = None) -> bytes:
    """Encode the value of a group with its members. `assignments` are the new assignments by member id, if there are any."""
    parts = [
        _INT16.pack(3),
        pack_string(group.protocol_type or ""),
        _INT32.pack(group.generation),
        _nullable(group.protocol_name),
        _nullable(group.leader_id),
        _INT64.pack(-1 if group.state_since_ms is None else group.state_since_ms),
        _INT32.pack(len(group.members)),
    ]
    for member in group.members.values():
        assignment = member.assignment if assignments is None else assignments.get(member.member_id, b"")
        parts += (
            pack_string(member.member_id),
            _nullable(member.instance_id),
            pack_string(member.client_id),
            pack_string(member.client_host),
            _INT32.pack(member.rebalance_timeout_ms),
            _INT32.pack(member.session_timeout_ms),
            _bytes(member.metadata(group.protocol_name)),
            _bytes(assignment),
        )
    return b"".join(parts)


def _nullable(text: str | None) -> bytes:
    return b"\xff\xff" if text is None else pack_string(text)


def _bytes(raw: bytes) -> bytes:
    return _INT32.pack(len(raw)) + raw


def read_group(group_id: str, raw: Buffer) -> ClassicGroup:
    """Decode the value of a group. The group is Stable if it has members, else Empty. Raises `RecordsError`."""
    reader = FieldReader(raw)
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


def _read_member(reader: FieldReader, version: int, protocol_name: str | None) -> ClassicGroupMember:
    member_id = reader.string()
    instance_id = reader.nullable() if version >= 3 else None
    client_id, client_host = reader.string(), reader.string()
    rebalance_timeout_ms = reader.int32() if version >= 1 else -1
    session_timeout_ms = reader.int32()
    metadata, assignment = reader.blob(), reader.blob()
    reader.tagged()
    return ClassicGroupMember(
        member_id,
        instance_id,
        client_id=client_id,
        client_host=client_host,
        session_timeout_ms=session_timeout_ms,
        rebalance_timeout_ms=session_timeout_ms if rebalance_timeout_ms < 0 else rebalance_timeout_ms,
        protocols=[(protocol_name or "", metadata)],
        assignment=assignment,
    )
