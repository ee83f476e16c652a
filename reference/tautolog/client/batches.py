"""Splits the records of an answer to Fetch into batches, without I/O. The commands and the worker both use it.

A consumer sees neither the markers of transactions nor aborted records. Apache Kafka still serves what was written in the formats 0
and 1, before version 0.11, so they are read here, too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from struct import error as struct_error
from typing import Any, Final

from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.records.batch import (
    COMPRESSION_MASK,
    CONTROL,
    HEADER,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    MAGIC,
    OVERHEAD,
    TRANSACTIONAL,
    Batch,
    parse,
)
from tautolog.protocol.records.codecs import plain
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record

CHECKED_FROM: Final = 21
OLD_CHECKED_FROM: Final = 16
"""Where the bytes under the checksum begin: in a batch of format 2, and in an entry of an old format."""

_START: Final = Struct(">qiIb")  # all formats: offset, length, a checksum or the leader epoch, magic
_FIELDS: Final = Struct(">12xixIhi16xq")  # format 2: leader epoch, checksum, attributes, last offset delta, producer id
_INT, _LONG = Struct(">i"), Struct(">q")
_LZ4_OF_FORMAT_0, _LZ4 = b"\x04\x22\x4d\x18\x60\x40\x1a", b"\x04\x22\x4d\x18\x60\x40\x82"
"""Format 0 has a wrong checksum in the header of an LZ4 frame (KIP-57)."""


def split(records: Buffer, aborted: Iterable[Any]) -> Iterator[tuple[int, int, int, int, int, int, int, bool]]:
    """Yield each whole batch. `aborted` are the aborted transactions of the answer. Raises `RecordsError` at an invalid header.

    The fields are: where the batch starts and stops in `records`, its format, the offset in its header, the offset after its last
    record, its leader epoch or -1, its checksum, and whether a consumer sees its records. They have no names, because a batch often
    has one message, and then this is the worker's path for each message.
    """
    beginning = sorted(((one.first_offset, one.producer_id) for one in aborted), reverse=True)
    aborting: set[int] = set()
    at, size = 0, len(records)
    while size - at > OLD_CHECKED_FROM:
        offset, length, checksum, magic = _START.unpack_from(records, at)
        stop = at + OVERHEAD + length
        if not 0 <= magic <= MAGIC:
            raise RecordsError(f"unknown record format (magic {magic})")
        if stop - at < (HEADER_SIZE if magic == MAGIC else _START.size + 1):
            raise RecordsError(f"a batch of {stop - at} bytes is smaller than its header")
        if stop > size:
            return  # Apache Kafka cuts an answer at its limit of bytes
        if magic == MAGIC:
            epoch, checksum, attributes, delta, producer = _FIELDS.unpack_from(records, at)
            end = offset + delta + 1
            while beginning and beginning[-1][0] < end:
                aborting.add(beginning.pop()[1])
            if attributes & CONTROL:  # the marker ends the transaction, and the producer's next one may be committed
                aborting.discard(producer)
                visible = False
            else:
                visible = not (attributes & TRANSACTIONAL and producer in aborting)
            yield at, stop, magic, offset, end, epoch, checksum, visible
        else:
            yield at, stop, magic, offset, offset + 1, -1, checksum, True
        at = stop


def headers(data: PartitionData) -> Iterator[tuple[Batch, bool]]:
    """Yield the header of each batch, and whether a consumer sees its records. Raises `RecordsError`, also for an old format."""
    records = data.records or b""
    for start, *_, visible in split(records, data.aborted_transactions or ()):
        yield parse(records, start), visible


def expand(offset: int, compression: int, body: bytes) -> bytes:
    """Decompress the records of the batch at this offset, within the limit of `codecs`. Raises `RecordsError`."""
    buffer = HEADER.pack(offset, HEADER_SIZE - OVERHEAD + len(body), 0, MAGIC, 0, compression, *[0] * 7) + body
    return bytes(memoryview(plain(buffer, parse(buffer))[0])[HEADER_SIZE:])


def old_records(offset: int, body: bytes, expand: Callable[[int, int, bytes], bytes] = expand) -> Iterator[Record]:
    """Decode an entry of format 0 or 1 from its bytes under the checksum. Raises `RecordsError`."""
    attributes, timestamp, key, value = _old_fields(body)
    if not attributes & COMPRESSION_MASK:
        yield Record(offset, timestamp, key, value)
        return
    magic, packed = body[0], value or b""
    if magic == 0 and packed.startswith(_LZ4_OF_FORMAT_0):
        packed = _LZ4 + packed[len(_LZ4) :]
    inner = expand(offset, attributes & COMPRESSION_MASK, packed)
    # In format 1 the inner offsets are relative, and the outer one is that of the last record.
    shift = offset - max((own for own, _ in _old_entries(inner)), default=0) if magic == 1 else 0
    for own, entry in _old_entries(inner):
        _, own_timestamp, key, value = _old_fields(entry)
        yield Record(own + shift, timestamp if attributes & LOG_APPEND_TIME else own_timestamp, key, value)


def _old_entries(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The offset of each record of an old format, and its bytes from the magic on."""
    at = 0
    while at < len(data):
        offset, length, _, _ = _START.unpack_from(data, at) if len(data) - at >= _START.size else (0, -1, 0, 0)
        if not 0 < length <= len(data) - at - OVERHEAD:
            raise RecordsError("a record runs past the end of its batch")
        yield offset, data[at + OLD_CHECKED_FROM : at + OVERHEAD + length]
        at += OVERHEAD + length


def _old_fields(body: bytes) -> tuple[int, int, bytes | None, bytes | None]:
    """The attributes, timestamp, key and value of a record of an old format."""
    try:
        timestamp, at = (_LONG.unpack_from(body, 2)[0], 10) if body[0] else (-1, 2)
        fields = []
        for _ in range(2):
            (length,) = _INT.unpack_from(body, at)
            start, at = at + _INT.size, at + _INT.size + max(0, length)
            fields.append(body[start:at] if length >= 0 else None)
    except (struct_error, IndexError):
        at = -1
    if at != len(body):
        raise RecordsError("the fields of a record do not fit its length")
    return body[1], timestamp, fields[0], fields[1]
