"""Builds a drawn record batch, perhaps with damage, and lists the records of a fetched one."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import shake_128
from typing import Final
from zlib import crc32

from tautolog.protocol.records import batch, codecs, record
from tautolog.protocol.records.crc32c import crc32c
from tautolog.testing.conformance.compare.requests import Values

_CRC_AT: Final = 17
_CHECKED_FROM: Final = 21
_CONTROL: Final = 0x20
_LONGEST_SHOWN_BYTES: Final = 24
TOO_HIGH_MS: Final = 1000
"""By how much a damaged header overstates the max timestamp."""
CONTENT: Final = ("key", "value", "headers")
_OF_PRODUCER: Final = ("producer_id", "producer_epoch", "base_sequence", "transactional")


def encode(drawn: Values) -> bytes:
    """The bytes of a batch whose symbols are resolved."""
    entries = [
        record.Record(
            0,
            entry["timestamp"],
            _content(entry["key"]),
            _content(entry["value"]),
            [(name, _content(value)) for name, value in entry["headers"]],
        )
        for entry in drawn["entries"]
    ]
    data = record.build(entries * drawn["copies"], **{name: drawn[name] for name in _OF_PRODUCER if name in drawn})
    packed = codecs.packed(data, batch.parse(data), codecs.Codec[drawn["codec"]])[0]
    return _damaged(bytes(packed), drawn["damage"])


def contents(drawn: Values) -> Iterator[tuple[str | None, str | None, str]]:
    """The `CONTENT` of each record of a drawn batch, as `decode` has it."""
    for entry in drawn["entries"]:
        headers = [(name, _shown(_content(value))) for name, value in entry["headers"]]
        yield _shown(_content(entry["key"])), _shown(_content(entry["value"])), repr(headers)


def _content(drawn: str | int | None) -> bytes | None:
    """A number stands for so many bytes that no codec makes shorter, so that sizes hardly depend on its library."""
    if isinstance(drawn, int):
        return shake_128(b"%d" % drawn).digest(drawn)
    return None if drawn is None else drawn.encode("latin-1")


def _damaged(data: bytes, damage: str | None) -> bytes:
    header = batch.parse(data)
    match damage:
        case None:
            return data
        case "wrong checksum":
            return data[:_CRC_AT] + bytes(4) + data[_CHECKED_FROM:]
        case "two batches":
            return data * 2
        case "cut":
            return data[:-1]
        case "no batch":
            return b""
    position, size, value = {
        "base offset 7": (0, 8, 7),
        "leader epoch 7": (12, 4, 7),
        "control batch": (21, 2, header.attributes | _CONTROL),
        "log append time": (21, 2, header.attributes | batch.LOG_APPEND_TIME),
        "last offset too high": (23, 4, header.last_offset_delta + 1),
        "no max timestamp": (35, 8, -1),
        "max timestamp too high": (35, 8, header.max_timestamp + TOO_HIGH_MS),
        "unknown format": (16, 1, 3),
        "count too low": (57, 4, header.record_count - 1),
        "count too high": (57, 4, header.record_count + 1),
    }[damage]
    data = data[:position] + value.to_bytes(size, signed=True) + data[position + size :]
    return data[:_CRC_AT] + crc32c(data[_CHECKED_FROM:]).to_bytes(4) + data[_CHECKED_FROM:]


def split(data: bytes) -> Iterator[bytes]:
    """The whole batches. Apache Kafka cuts the last one at the size limit of a fetch."""
    start = 0
    while (end := start + batch.OVERHEAD + int.from_bytes(data[start + 8 : start + batch.OVERHEAD])) <= len(data):
        yield data[start:end]
        start = end


def decode(data: bytes) -> list[Values]:
    """Each record of one batch, with the fields of that batch. Raises `RecordsError`."""
    header = batch.parse(data)
    shared = {
        "is_control": header.is_control,
        "is_transactional": header.is_transactional,
        "has_log_append_time": header.log_append_time,
        "has_valid_checksum": batch.check(data, 0, header),
        "codec": header.compression,
        "leader_epoch": header.leader_epoch,
        "producer_id": header.producer_id,
        "producer_epoch": header.producer_epoch,
        "base_sequence": header.base_sequence,
        "max_timestamp": header.max_timestamp,
        "batch": f"{header.base_offset}-{header.last_offset}",
    }
    return [
        {
            "offset": entry.offset,
            "timestamp": entry.timestamp,
            "key": _shown(entry.key),
            # The rest of a marker is the epoch of its coordinator.
            "value": _shown(entry.value[:2] if header.is_control and entry.value else entry.value),
            "headers": repr([(name, _shown(value)) for name, value in entry.headers]),
            **shared,
        }
        for entry in record.batch_records(data, header)
    ]


def _shown(content: bytes | None) -> str | None:
    if content is not None and len(content) > _LONGEST_SHOWN_BYTES:
        return f"{len(content)} bytes with the CRC {crc32(content):08x}"
    return None if content is None else content.decode("latin-1")
