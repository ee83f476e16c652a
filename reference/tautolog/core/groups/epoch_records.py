"""What the records of consumer groups, share groups and streams groups have in common.

A key has a 16-bit type, the group id, and for some types a name. Each type of group has other numbers for the same `RecordKind` of content,
and its `records` module has the rest of its formats.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.groups.reader import FieldReader
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.varint import write_compact_string, write_unsigned
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_INT16: Final = Struct(">h")
_INT32: Final = Struct(">i")
_INT64: Final = Struct(">q")
_VERSION: Final = b"\0\0"


class RecordKind(IntEnum):
    """The content of a record. The numbers are the types of the keys of consumer groups."""

    EPOCH = 3
    MEMBER = 5
    ASSIGNMENT_EPOCH = 6
    TARGET = 7
    ASSIGNMENT = 8
    SHARE_PARTITIONS = 15
    """Only share groups have records of this kind."""
    MATCHES = 16
    TOPOLOGY = 23
    """Only streams groups have records of this kind."""


class EpochKey(NamedTuple):
    """The key of a record of a group with epochs. `name` is a member id, a regular expression, or empty."""

    kind: RecordKind
    group_id: str
    name: str


# -- writing


def encode_key(kind: int, group_id: str, name: str | None = None) -> bytes:
    """Encode a key with this type."""
    texts = [text.encode() for text in (group_id, name) if text is not None]
    return _INT16.pack(kind) + b"".join(_INT16.pack(len(text)) + text for text in texts)


def end_with_tag(out: bytearray, value: bytes) -> None:
    """End a structure with one tagged field, tag 0."""
    out += b"\1\0"
    write_unsigned(out, len(value))
    out += value


def assignment_epoch_value(epoch: int, wall_ms: int) -> bytes:
    """The assignment epoch and the time of the assignment."""
    out = bytearray(_VERSION + _INT32.pack(epoch))
    end_with_tag(out, _INT64.pack(wall_ms))
    return bytes(out)


def target_value(partitions: Iterable[TopicIdPartition] | None) -> bytes | None:
    """The partitions that a member shall get, or a tombstone."""
    if partitions is None:
        return None
    out = bytearray(_VERSION)
    write_topic_partitions(out, dict.fromkeys(partitions, 0), with_epochs=False)
    out.append(0)
    return bytes(out)


def write_texts(out: bytearray, texts: tuple[str, ...]) -> None:
    """Write an array of strings."""
    write_unsigned(out, len(texts) + 1)
    for text in texts:
        write_compact_string(out, text)


def write_topic_partitions(out: bytearray, partitions: Mapping[TopicIdPartition, int], *, with_epochs: bool) -> None:
    """Write partitions, grouped by topic. The tagged field has their epochs (KIP-1251)."""
    topics: dict[bytes, list[tuple[int, int]]] = {}
    for (topic_id, index), epoch in sorted(partitions.items()):
        topics.setdefault(topic_id, []).append((index, epoch))
    write_unsigned(out, len(topics) + 1)
    for topic_id, parts in topics.items():
        out += topic_id
        write_unsigned(out, len(parts) + 1)
        out += b"".join(_INT32.pack(index) for index, _ in parts)
        if with_epochs:
            epochs = bytearray()
            write_unsigned(epochs, len(parts) + 1)
            epochs += b"".join(_INT32.pack(epoch) for _, epoch in parts)
            end_with_tag(out, bytes(epochs))
        else:
            out.append(0)


# -- reading: each of these functions raises `RecordsError` if the value is damaged


def value_reader(raw: Buffer) -> FieldReader:
    """Return a reader behind the version of a value."""
    reader = FieldReader(raw)
    reader.version()
    reader.flexible = True
    return reader


def read_epoch(raw: Buffer) -> tuple[int, int]:
    """Return the group epoch and the hash of the topics, or the assignment epoch and its time."""
    reader = value_reader(raw)
    return reader.int32(), int.from_bytes(reader.tagged().get(0, b"")[:8], "big", signed=True)


def read_target(raw: Buffer) -> frozenset[TopicIdPartition]:
    """Decode a target assignment."""
    reader = value_reader(raw)
    partitions = frozenset(read_topic_partitions(reader))
    reader.tagged()
    return partitions


def read_topic_partitions(reader: FieldReader) -> dict[TopicIdPartition, int]:
    """Read partitions with their epochs. Kafka before 4.3 wrote none; they are read as 0, which allows commits of each epoch."""
    partitions: dict[TopicIdPartition, int] = {}
    for _ in range(reader.count()):
        topic_id = reader.uuid()
        parts = [reader.int32() for _ in range(reader.count())]
        tagged = FieldReader(reader.tagged().get(0, b"\0"))
        tagged.flexible = True
        epochs = [tagged.int32() for _ in range(tagged.count())]
        partitions.update(zip([(topic_id, part) for part in parts], epochs or [0] * len(parts), strict=False))
    return partitions
