"""Checks a client's batch before it is appended, and compresses it if the topic wants this.

The order of the checks is that of Kafka, because the first failed check decides the error. The header is always checked: format,
size, checksum, kind, compression, base offset, record count, max timestamp and sequence number. The records are checked only in
these cases:

* their keys, if the topic is compacted, because compaction needs keys;
* their timestamps, if the max timestamp in the header is out of bounds, or if the topic sets `message.timestamp.before.max.ms`;
* their number, if they are few or large (`_WALK_RECORDS`, `_WALK_BYTES`).

Kafka also parses each record, and corrects the max timestamp in the header. In Python this takes ten times as long as the append of
small records. So a batch with a valid header and checksum but invalid records may be appended, and consumers then report an error.
The number of compressed records is not checked.
"""

from __future__ import annotations

from itertools import islice
from typing import Final, NamedTuple

from tautolog.core.errors import ErrorCode
from tautolog.core.log.config import ANY_RECORD_BYTES, LogConfig
from tautolog.core.messages._base import Buffer
from tautolog.core.records.batch import (
    COMPRESSION_MASK,
    CONTROL,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    OVERHEAD,
    TRANSACTIONAL,
    Batch,
    check,
    parse,
)
from tautolog.core.records.codecs import packed, plain
from tautolog.core.records.errors import RecordsError
from tautolog.core.records.record import spans
from tautolog.core.records.varint import read_varint

NO_TIMESTAMP: Final = -1
ZSTD: Final = 4
_NEVER_TOO_OLD: Final = 2**63 - 1
_UP_TO_MAGIC: Final = 17
_UP_TO_ATTRIBUTES: Final = 23
_SMALLEST_BATCH: Final = 14
_SMALLEST_RECORD: Final = 7
_WALK_RECORDS: Final = 8
_WALK_BYTES: Final = 512
_MOST_ERRORS: Final = 1000
"""An answer names at most so many invalid records. A small compressed batch can have millions."""


class InvalidBatch(NamedTuple):
    """The reason why a batch is refused.

    `message` is for the log of the client. `record_errors` names the invalid records by their index in the batch,
    if Kafka names them. `before_log` says that Kafka refuses the batch before it looks at the log, so the answer has
    no log start offset.
    """

    code: ErrorCode
    message: str | None = None
    record_errors: list[tuple[int, str]] | None = None
    before_log: bool = False


_INVALID: Final = InvalidBatch(ErrorCode.INVALID_RECORD)
_NO_BATCH: Final = InvalidBatch(ErrorCode.INVALID_RECORD, before_log=True)
_CORRUPT: Final = InvalidBatch(ErrorCode.CORRUPT_MESSAGE, before_log=True)


def marked_transactional(records: Buffer | None) -> bool:
    """Whether the header of the first batch has the transactional bit. Nothing else is checked."""
    return records is not None and len(records) >= _UP_TO_ATTRIBUTES and records[22] & TRANSACTIONAL != 0


def marked_zstd(records: Buffer | None) -> bool:
    """Whether the header of the first batch says that it is compressed with zstd. Nothing else is checked."""
    return records is not None and len(records) >= _UP_TO_ATTRIBUTES and records[22] & COMPRESSION_MASK == ZSTD


def only_batch(records: Buffer | None) -> Batch | InvalidBatch:
    """Return the header of the batch in `records`, or a refusal if there is not exactly one batch.

    A few bytes after the batch are ignored. The records in the batch are not checked.
    """
    if not records:
        return _NO_BATCH
    try:
        batch = parse(records)
    except RecordsError as error:
        return _not_a_batch(records, error)
    rest = len(records) - batch.size
    if rest >= OVERHEAD:
        length = int.from_bytes(records[batch.size + 8 : batch.size + OVERHEAD], "big", signed=True)
        if length < _SMALLEST_BATCH or (rest >= _UP_TO_MAGIC and records[batch.size + 16] > 2):
            return _CORRUPT
        if rest >= length + OVERHEAD:
            return InvalidBatch(ErrorCode.INVALID_RECORD, "More than one batch for one partition", before_log=True)
    return batch


def _not_a_batch(records: Buffer, error: RecordsError) -> InvalidBatch:
    """Return the refusal for bytes that are not a batch. An impossible length or format is CORRUPT_MESSAGE."""
    available = len(records)
    if available >= OVERHEAD:
        length = int.from_bytes(records[8:OVERHEAD], "big", signed=True)
        if length < _SMALLEST_BATCH:
            return InvalidBatch(ErrorCode.CORRUPT_MESSAGE, f"A batch cannot be {length} bytes long", before_log=True)
        if available >= _UP_TO_MAGIC and records[16] > 2:
            return InvalidBatch(ErrorCode.CORRUPT_MESSAGE, str(error), before_log=True)
        if available < length + OVERHEAD:
            return _NO_BATCH
    return InvalidBatch(error.code, before_log=True)


def check_batch(records: Buffer, batch: Batch, config: LogConfig, now_ms: int) -> InvalidBatch | None:
    """Return the refusal of a batch for a topic with `config` at the time `now_ms`, or None if the batch is valid."""
    if batch.base_offset:
        return _INVALID
    if batch.size > config.max_message_bytes:
        return InvalidBatch(ErrorCode.MESSAGE_TOO_LARGE, before_log=True)
    if not check(records, 0, batch):
        return _CORRUPT
    attributes = batch.attributes
    compression = attributes & COMPRESSION_MASK
    if compression > ZSTD:
        return InvalidBatch(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"Compression type {compression} is unknown")
    count = batch.record_count
    if count <= 0 or batch.last_offset_delta != count - 1 or attributes & CONTROL:
        return _INVALID
    if batch.base_sequence < 0 <= batch.producer_id:
        return _INVALID
    if not compression:
        body = batch.size - HEADER_SIZE
        if body < _SMALLEST_RECORD * count:
            return _INVALID
        if (count <= _WALK_RECORDS or body >= _WALK_BYTES * count) and not filled(records, batch.size, count):
            return _INVALID
    elif config.max_decompressed_message_bytes != ANY_RECORD_BYTES and not _small_records(records, batch, config):
        return _INVALID
    if config.compacts and (refusal := _check_keys(records, batch)):
        return refusal
    if config.message_timestamp_type == "LogAppendTime":
        if attributes & LOG_APPEND_TIME:
            return _named(ErrorCode.INVALID_TIMESTAMP, [(0, "Only brokers set the timestamp type LogAppendTime")])
    elif (
        batch.max_timestamp > now_ms + config.message_timestamp_after_max_ms
        or config.message_timestamp_before_max_ms != _NEVER_TOO_OLD
    ) and (refusal := _check_timestamps(records, batch, config, now_ms)):
        return refusal
    if batch.size > config.segment_bytes:
        return InvalidBatch(ErrorCode.RECORD_LIST_TOO_LARGE)
    return None


def recompressed(records: Buffer, batch: Batch, config: LogConfig) -> tuple[Buffer, Batch] | InvalidBatch:
    """Return a valid batch with the compression that the topic wants (`compression.type`)."""
    codec = config.codec
    if codec is None or codec[0] == batch.compression:
        return records, batch
    try:
        records, batch = plain(records, batch)
    except RecordsError as error:
        return InvalidBatch(error.code)
    if not filled(records, batch.size, batch.record_count):
        return _INVALID
    records, batch = packed(records, batch, *codec)
    if batch.size > config.max_message_bytes:
        return InvalidBatch(ErrorCode.MESSAGE_TOO_LARGE)
    return (records, batch) if batch.size <= config.segment_bytes else InvalidBatch(ErrorCode.RECORD_LIST_TOO_LARGE)


def filled(records: Buffer, end: int, count: int) -> bool:
    """Whether `count` records fill the batch exactly, from the end of its header to `end`."""
    position = HEADER_SIZE
    try:
        for _ in range(count):
            length = records[position]
            if length & 1:  # zigzag: a negative length
                return False
            if length < 0x80:
                position += 1 + (length >> 1)
                continue
            byte = records[position + 1]
            if byte < 0x80:
                position += 2 + (byte << 6 | (length & 0x7F) >> 1)
                continue
            length, position = read_varint(records, position)
            position += length
    except (IndexError, RecordsError):
        return False
    return position == end


def _small_records(records: Buffer, batch: Batch, config: LogConfig) -> bool:
    """Whether each record of a compressed batch is within `max.decompressed.message.bytes`."""
    position = HEADER_SIZE
    try:
        records, batch = plain(records, batch)
        for _ in range(batch.record_count):
            length, position = read_varint(records, position)
            if not 0 <= length <= config.max_decompressed_message_bytes:
                return False
            position += length
    except (IndexError, RecordsError):
        return False
    return True


def _check_keys(records: Buffer, batch: Batch) -> InvalidBatch | None:
    try:
        records, batch = plain(records, batch)
        without_key = (index for index, span in enumerate(spans(records, batch)) if span.key_end < 0)
        missing = list(islice(without_key, _MOST_ERRORS))
    except RecordsError:
        return _INVALID
    if not missing:
        return None
    return _named(ErrorCode.INVALID_RECORD, [(index, "A record of a compacted topic needs a key") for index in missing])


def _check_timestamps(records: Buffer, batch: Batch, config: LogConfig, now_ms: int) -> InvalidBatch | None:
    """Compare each record's timestamp with both bounds."""
    earliest = now_ms - config.message_timestamp_before_max_ms
    latest = now_ms + config.message_timestamp_after_max_ms
    try:
        records, batch = plain(records, batch)
        stamps = (batch.base_timestamp + span.timestamp_delta for span in spans(records, batch))
        found = (
            (index, f"Timestamp {stamp} is not within [{earliest}, {latest}]")
            for index, stamp in enumerate(stamps)
            if stamp != NO_TIMESTAMP and not earliest <= stamp <= latest
        )
        outside = list(islice(found, _MOST_ERRORS))
    except RecordsError:
        return _INVALID
    if not outside:
        return None
    return _named(ErrorCode.INVALID_TIMESTAMP, outside)


def _named(code: ErrorCode, record_errors: list[tuple[int, str]]) -> InvalidBatch:
    reason = "because of their timestamps" if code == ErrorCode.INVALID_TIMESTAMP else "because they have no key"
    return InvalidBatch(code, f"One or more records have been refused {reason}", record_errors)
