"""The records of `__share_group_state`, in the formats of Kafka.

Each record has the whole state of a share-partition (Kafka's ShareSnapshot). So the topic can be compacted.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.runtime.reloading import Part
from tautolog.core.share.batches import Batch, Stored, encode_batches
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import INT8, INT16, INT32, INT64, Kind, Layout, array
from tautolog.protocol.records.varint import write_unsigned

RELOAD_AFTER_EXCEPTION = Part.SHARE

_VERSION: Final = b"\0\0"
_LENGTH: Final = Struct(">hh")
_PLACE: Final = Struct(">16si")


class Key(NamedTuple):
    """One share-partition: a group and a partition."""

    group_id: str
    topic_id: bytes
    partition: int


class _ShareValue(NamedTuple):
    snapshot_epoch: int
    state_epoch: int
    leader_epoch: int
    start_offset: int
    create_timestamp: int
    write_timestamp: int
    state_batches: Sequence[Batch]
    delivery_complete_count: int = -1


def _write_batches(out: bytearray, batches: Sequence[Batch]) -> None:
    write_unsigned(out, len(batches) + 1)
    out += encode_batches(batches)


_BATCH: Final = Layout(Batch, {"first_offset": INT64, "last_offset": INT64, "state": INT8, "deliveries": INT16})
_LAYOUT: Final = Layout(
    _ShareValue,
    {
        "snapshot_epoch": INT32,
        "state_epoch": INT32,
        "leader_epoch": INT32,
        "start_offset": INT64,
        "create_timestamp": INT64,
        "write_timestamp": INT64,
        "state_batches": Kind(_write_batches, array(_BATCH.kind).read),
    },
    {0: ("delivery_complete_count", INT32)},
)


def encode_key(key: Key) -> bytes:
    """Encode the key of a share-partition."""
    group = key.group_id.encode()
    return _LENGTH.pack(0, len(group)) + group + _PLACE.pack(key.topic_id, key.partition)


def decode_key(raw: Buffer) -> Key:
    """Decode the key of a share-partition. Raises `RecordsError`."""
    data = bytes(raw)
    end = len(data) - _PLACE.size
    if end < _LENGTH.size or _LENGTH.unpack_from(data) != (0, end - _LENGTH.size):
        raise RecordsError("the key of a share-partition is damaged, or has an unknown version")
    try:
        return Key(data[_LENGTH.size : end].decode(), *_PLACE.unpack_from(data, end))
    except UnicodeDecodeError:
        raise RecordsError("the group id of a share-partition is not UTF-8") from None


def encode_state(state: Stored, wall_ms: int) -> bytes:
    """Encode the state of a share-partition."""
    value = _ShareValue(
        0,
        state.state_epoch,
        state.leader_epoch,
        state.start_offset,
        wall_ms,
        wall_ms,
        state.batches,
        state.finished,
    )
    return _VERSION + _LAYOUT.encode(value)


def decode_state(raw: Buffer) -> Stored:
    """Decode the state of a share-partition. Raises `RecordsError`."""
    if bytes(raw[: len(_VERSION)]) != _VERSION:
        raise RecordsError("the state of a share-partition has an unknown version")
    value = _LAYOUT.decode(raw[len(_VERSION) :])
    return Stored(
        value.state_epoch,
        value.leader_epoch,
        value.start_offset,
        tuple(value.state_batches or ()),
        value.delivery_complete_count,
    )
