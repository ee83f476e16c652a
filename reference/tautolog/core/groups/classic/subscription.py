"""Reads the metadata of classic consumers, and reads and writes their assignments.

Version 0 is the beginning of all later versions (`ConsumerProtocolSubscription`), so one function is enough for all
clients. Other metadata belongs to other protocols and is ignored.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import error, pack, unpack_from
from typing import Final

from tautolog.core.groups.reader import FieldReader
from tautolog.core.groups.records import pack_string
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name

RELOAD_AFTER_EXCEPTION = Part.GROUPS

NO_USER_DATA: Final = b"\xff\xff\xff\xff"


def topics_of(metadata: bytes) -> list[str] | None:
    r"""Return the subscribed topics of a member, or None if the metadata has another format.

    >>> topics_of(b"\x00\x03" + b"\x00\x00\x00\x01" + b"\x00\x06orders" + b"\xff\xff\xff\xff")
    ['orders']
    >>> topics_of(b"another protocol") is None
    True
    """
    try:
        version, count = unpack_from(">hi", metadata)
        if version < 0 or not 0 <= count <= len(metadata) // 2:
            return None
        topics = []
        position = 6
        for _ in range(count):
            (length,) = unpack_from(">h", metadata, position)
            position += 2
            if length < 0 or position + length > len(metadata):
                return None
            topics.append(metadata[position : position + length].decode())
            position += length
        (length,) = unpack_from(">i", metadata, position)
    except (error, UnicodeDecodeError):
        return None
    return topics if position + 4 + max(length, 0) <= len(metadata) else None


def owned_by(metadata: bytes) -> list[TopicPartition]:
    r"""Return the partitions that a member still owns, by topic name. Before version 1 it owns none when it joins.

    >>> owned_by(b"\x00\x01\x00\x00\x00\x00\xff\xff\xff\xff\x00\x00\x00\x01\x00\x01t\x00\x00\x00\x01\x00\x00\x00\x02")
    [('t', 2)]
    """
    reader = FieldReader(metadata)
    if reader.version() == 0:
        return []
    for _ in range(reader.count()):
        reader.string()
    reader.user_data()
    return read_partitions(reader)


def read_assignment(assignment: bytes) -> list[TopicPartition]:
    r"""Return the partitions in the assignment of a classic member, by topic name. Raises `RecordsError`.

    >>> read_assignment(write_assignment(1, [("t", 0), ("t", 2)]))
    [('t', 0), ('t', 2)]
    """
    reader = FieldReader(assignment)
    if not assignment:
        return []
    reader.version()
    return read_partitions(reader)


def has_user_data(assignment: bytes) -> bool:
    """Return whether an assignor has sent more than the partitions. Raises `RecordsError`.

    >>> has_user_data(write_assignment(1, [("t", 0)]))
    False
    """
    reader = FieldReader(assignment)
    if assignment:
        reader.version()
        read_partitions(reader)
    return reader.position < len(assignment) and bool(reader.user_data())


def write_assignment(version: int, partitions: Iterable[TopicPartition]) -> bytes:
    """Encode an assignment (`ConsumerProtocolAssignment`)."""
    return pack(">h", version) + pack_partitions(partitions) + NO_USER_DATA


def pack_partitions(partitions: Iterable[TopicPartition]) -> bytes:
    """Encode the partitions in an assignment or a subscription."""
    topics = by_topic_name(partitions)
    parts = [pack_string(name) + pack(f">i{len(indexes)}i", len(indexes), *indexes) for name, indexes in topics.items()]
    return pack(">i", len(parts)) + b"".join(parts)


def read_partitions(reader: FieldReader) -> list[TopicPartition]:
    """Decode the partitions in an assignment or a subscription."""
    partitions = []
    for _ in range(reader.count()):
        name = reader.string()
        partitions += [(name, reader.int32()) for _ in range(reader.count())]
    return partitions
