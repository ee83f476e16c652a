"""The header of a record batch, format v2: parse it, check it, and write the fields that the broker sets.

The header is never compressed, and has all that a log needs to store a batch. It has 61 bytes:

    base offset 8 · length 4 · leader epoch 4 · magic 1 · crc 4 · attributes 2 · last offset delta 4 · base timestamp 8 ·
    max timestamp 8 · producer id 8 · producer epoch 2 · base sequence 4 · record count 4

`length` counts from the leader epoch on. The checksum covers all bytes from the attributes on, so the broker can set the base
offset and the leader epoch without a new checksum. Formats 0 and 1 are refused, because Kafka 4 does not write them.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct
from typing import Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.errors import RecordsError

HEADER: Final = Struct(">qiibIhiqqqhii")
HEADER_SIZE: Final = 61
OVERHEAD: Final = 12
"""The number of bytes before the part that `length` counts."""
MAGIC: Final = 2

COMPRESSION_MASK: Final = 0x07
LOG_APPEND_TIME: Final = 0x08
TRANSACTIONAL: Final = 0x10
CONTROL: Final = 0x20
DELETE_HORIZON: Final = 0x40
"""With this bit, the base timestamp is the time from which on compaction may remove the tombstones of this batch (KIP-534)."""

NO_TIMESTAMP: Final = -1
NO_PRODUCER_ID: Final = -1
NO_SEQUENCE: Final = -1
MAX_SEQUENCE: Final = 0x7FFFFFFF
MAX_TIMESTAMP: Final = 2**63 - 1

_CRC_AT: Final = 17
_ATTRIBUTES_AT: Final = 21
CHECKED_FROM: Final = _ATTRIBUTES_AT
"""The position of the first byte that the checksum covers."""
_write_start: Final = Struct(">qii").pack_into
_read_length: Final = Struct(">8xI").unpack_from


class Batch:
    """One parsed header. It is a plain class with slots, because every batch needs one.

    `position` is the position of the batch in its buffer or file. `size` is its length in bytes with the whole header. Timestamps
    are milliseconds since the Unix epoch, or -1.
    """

    __slots__ = (
        "attributes",
        "base_offset",
        "base_sequence",
        "base_timestamp",
        "crc",
        "last_offset_delta",
        "leader_epoch",
        "magic",
        "max_timestamp",
        "position",
        "producer_epoch",
        "producer_id",
        "record_count",
        "size",
    )

    def __init__(
        self,
        position: int,
        base_offset: int,
        length: int,
        leader_epoch: int,
        magic: int,
        crc: int,
        attributes: int,
        last_offset_delta: int,
        base_timestamp: int,
        max_timestamp: int,
        producer_id: int,
        producer_epoch: int,
        base_sequence: int,
        record_count: int,
    ) -> None:
        self.position = position
        self.base_offset = base_offset
        self.size = length + OVERHEAD
        self.leader_epoch = leader_epoch
        self.magic = magic
        self.crc = crc
        self.attributes = attributes
        self.last_offset_delta = last_offset_delta
        self.base_timestamp = base_timestamp
        self.max_timestamp = max_timestamp
        self.producer_id = producer_id
        self.producer_epoch = producer_epoch
        self.base_sequence = base_sequence
        self.record_count = record_count

    @property
    def last_offset(self) -> int:
        """The offset of the last record that the batch had at first. Compaction may have removed this record."""
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        """The offset after the batch."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record, or -1 if the batch has none. After 2^31-1 follows 0."""
        if self.base_sequence < 0:
            return NO_SEQUENCE
        return self.base_sequence + self.last_offset_delta & MAX_SEQUENCE

    @property
    def compression(self) -> int:
        """0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
        return self.attributes & COMPRESSION_MASK

    @property
    def is_control(self) -> bool:
        """Whether its records are control records of the broker, and not data of a client."""
        return self.attributes & CONTROL != 0

    @property
    def is_transactional(self) -> bool:
        """Whether it belongs to a transaction."""
        return self.attributes & TRANSACTIONAL != 0

    @property
    def log_append_time(self) -> bool:
        """Whether `max_timestamp`, which the broker has set, is the timestamp of all records."""
        return self.attributes & LOG_APPEND_TIME != 0

    @property
    def delete_horizon_ms(self) -> int | None:
        """The time from which on compaction may remove tombstones, or None before the first compaction (KIP-534)."""
        return self.base_timestamp if self.attributes & DELETE_HORIZON else None

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)}" for name in self.__slots__)
        return f"Batch({fields})"


def wrapped(timestamp: int) -> int:
    """Return a sum or a difference of timestamps as Kafka and its clients compute it: in 64 bits, with overflow."""
    if -MAX_TIMESTAMP <= timestamp <= MAX_TIMESTAMP:
        return timestamp
    return (timestamp + 2**63) % 2**64 - 2**63


def parse(buffer: Buffer, position: int = 0) -> Batch:
    """Parse the header at `position`. Raises `RecordsError` if the buffer does not contain a whole batch there."""
    available = len(buffer) - position
    if available >= HEADER_SIZE:
        batch = Batch(position, *HEADER.unpack_from(buffer, position))
        if batch.magic == MAGIC and HEADER_SIZE <= batch.size <= available:
            return batch
    raise RecordsError(*_what_is_wrong(buffer, position, available))


def _what_is_wrong(buffer: Buffer, position: int, available: int) -> tuple[str, ErrorCode]:
    if available < _CRC_AT:
        return f"{available} bytes are too few for a record batch", ErrorCode.INVALID_RECORD
    magic = buffer[position + _CRC_AT - 1]
    if magic < MAGIC:
        return f"record format v{magic} is not supported, only v2", ErrorCode.INVALID_RECORD
    if magic != MAGIC:
        return f"unknown record format (magic {magic})", ErrorCode.CORRUPT_MESSAGE
    size = int.from_bytes(buffer[position + 8 : position + OVERHEAD], "big", signed=True) + OVERHEAD
    if size < HEADER_SIZE:
        return f"a batch of {size} bytes is smaller than its header", ErrorCode.CORRUPT_MESSAGE
    return f"a batch of {size} bytes has only {available} left", ErrorCode.INVALID_RECORD


def batches(buffer: Buffer, position: int = 0) -> Iterator[Batch]:
    """Yield all headers from `position` to the end. Raises `RecordsError` at the first byte that does not belong to a batch."""
    end = len(buffer)
    while position < end:
        batch = parse(buffer, position)
        yield batch
        position += batch.size


def has_records(buffer: Buffer) -> bool:
    """Whether any of these whole batches has a record. A batch without one is only a header."""
    end = HEADER_SIZE
    while buffer[end - 4 : end] == b"\0\0\0\0":  # the count is the last field
        end += HEADER_SIZE
    return end - HEADER_SIZE < len(buffer)


def without_empty_batches(buffer: Buffer) -> Buffer:
    """Remove the batches without records from these whole batches, except the last batch.

    It reads only the lengths, and copies nothing unless it removes a batch, because most fetches call it.
    """
    view = memoryview(buffer)
    parts: list[Buffer] = []
    position = kept_from = 0
    last_header = len(buffer) - HEADER_SIZE
    while position < last_header:
        size = _read_length(buffer, position)[0] + OVERHEAD
        if size == HEADER_SIZE:
            parts.append(view[kept_from:position])
            kept_from = position + size
        position += size
    return b"".join([*parts, view[kept_from:]]) if parts else buffer


def check(buffer: Buffer, position: int, batch: Batch) -> bool:
    """Whether the checksum of the batch at `position` is right."""
    # A slice of `bytes` is a copy. Only for a small batch is that cheaper than a view.
    view = buffer if batch.size < 2048 and isinstance(buffer, bytes) else memoryview(buffer)
    return crc32c(view[position + _ATTRIBUTES_AT : position + batch.size]) == batch.crc


def assign(buffer: bytearray | memoryview, batch: Batch, base_offset: int, leader_epoch: int) -> None:
    """Write the base offset and the leader epoch into the batch at `batch.position`. The checksum does not cover them."""
    _write_start(buffer, batch.position, base_offset, batch.size - OVERHEAD, leader_epoch)
    batch.base_offset = base_offset
    batch.leader_epoch = leader_epoch


def stamp(buffer: bytearray | memoryview, batch: Batch, timestamp: int, *, log_append_time: bool) -> None:
    """Write the max timestamp, its type and the new checksum into the batch at `batch.position`."""
    attributes = batch.attributes | LOG_APPEND_TIME if log_append_time else batch.attributes & ~LOG_APPEND_TIME
    view = memoryview(buffer)[batch.position : batch.position + batch.size]
    view[_ATTRIBUTES_AT : _ATTRIBUTES_AT + 2] = attributes.to_bytes(2, "big", signed=True)
    view[35:43] = timestamp.to_bytes(8, "big", signed=True)
    batch.attributes = attributes
    batch.max_timestamp = timestamp
    batch.crc = crc32c(view[_ATTRIBUTES_AT:])
    view[_CRC_AT:_ATTRIBUTES_AT] = batch.crc.to_bytes(4, "big")
