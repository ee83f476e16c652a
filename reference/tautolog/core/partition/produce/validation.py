"""Checks a client's batch before it is appended, and compresses it if the topic wants this.

The order of the checks is that of Kafka, because the first failed check decides the error. The header is always checked: format,
size, checksum, kind, compression, base offset, record count and sequence number.

Kafka also parses each record, and corrects the max timestamp in the header. In Python this takes ten times as long as the append of
small records. So a batch takes a fast path if its header is *plausible*:

* a few records (`_FEW_RECORDS`) fill the batch, and their largest timestamp is that of the header;
* of more records, the last one has the offset and the timestamp that the header states; if they are large, they fill the batch;
* a compressed batch is small enough to be checked in this way after its decompression, or it is large and its count and timestamps are possible.

The records of all other batches are read, and so are those that the topic's configs have a rule for. This can be long work (`reading`).
A batch with a plausible header but invalid records may be appended, and consumers then report an error.

To add a rule about single records, list it in `_record_rules`. Every path asks that function, so none skips the rule.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, TypeAlias

from tautolog.common.steps import ENTRY, Steps, bytes_cost
from tautolog.core.log.config import ANY_RECORD_BYTES, LogConfig
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import (
    CHECKED_FROM,
    COMPRESSION_MASK,
    CONTROL,
    HEADER,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    MAGIC,
    OVERHEAD,
    Batch,
    parse,
    stamp,
    wrapped,
)
from tautolog.protocol.records.codecs import Codec, packing, unpacked
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Fields, Span, all_fields
from tautolog.protocol.records.timestamps import ABSURD, DAY_MS, ends_as_stated, filled, walk
from tautolog.protocol.records.varint import read_varint

NO_TIMESTAMP: Final = -1
ZSTD: Final = 4
_NEVER_TOO_OLD: Final = 2**63 - 1
_UP_TO_MAGIC: Final = 17
_UP_TO_ATTRIBUTES: Final = 23
_SMALLEST_BATCH: Final = 14
_SMALLEST_RECORD: Final = 7
_FEW_RECORDS: Final = 16
_LARGE_RECORD: Final = 512
_SMALL_COMPRESSED: Final = 8 << 10
"""The full batches of a busy producer are larger."""
_PIECE: Final = 2000
_START: Final = Span._fields.index("start")
_TIMESTAMP_DELTA: Final = Span._fields.index("timestamp_delta")
_KEY_END: Final = Span._fields.index("key_end")
_MOST_RATIO: Final = 1 << 15
"""No compression expands more than zstd, with 128 KiB from four bytes."""
MOST_EXPANDED: Final = 32 << 20
"""The size that compressed records may have when the broker reads them, unless `max.message.bytes` is larger."""
_MOST_ERRORS: Final = 1000
"""The most invalid records that a response names, because a small compressed batch can have millions."""
_read_header: Final = HEADER.unpack_from


class InvalidBatch(NamedTuple):
    """The reason why a batch is refused.

    `message` is for the log of the client. `record_errors` names the invalid records by their index in the batch,
    if Kafka names them. `before_log` says that Kafka refuses the batch before it looks at the log, so the response has
    no log start offset.
    """

    code: ErrorCode
    message: str | None = None
    record_errors: list[tuple[int, str]] | None = None
    before_log: bool = False


Checked: TypeAlias = InvalidBatch | Batch | tuple[Batch, bytearray]
"""A refusal, or the header of a valid batch, with the bytes to append if they are not those of the client."""

_INVALID: Final = InvalidBatch(ErrorCode.INVALID_RECORD)
_NO_BATCH: Final = InvalidBatch(ErrorCode.INVALID_RECORD, before_log=True)
_CORRUPT: Final = InvalidBatch(ErrorCode.CORRUPT_MESSAGE, before_log=True)
_REFUSED: Final = "One or more records have been refused"
_MISSING_KEYS: Final = InvalidBatch(ErrorCode.INVALID_RECORD, f"{_REFUSED} because they have no key")
_WRONG_TIMESTAMPS: Final = InvalidBatch(ErrorCode.INVALID_TIMESTAMP, f"{_REFUSED} because of their timestamps")

_Violation: TypeAlias = tuple[InvalidBatch, str | None]
"""The refusal of a batch, and the text that names its invalid record. Without a text, the batch is refused at once."""
_RecordRule: TypeAlias = Callable[[Buffer, Fields, int, LogConfig, int], _Violation | None]
"""Checks one record. It gets the buffer, the fields, the timestamp, the topic's configs and the time of day."""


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


def check_quickly(records: Buffer | None, config: LogConfig, now_ms: int) -> InvalidBatch | Batch | None:
    """Return the refusal or the header of a batch for a topic with `config`, or None if its records must be read."""
    if not records:
        return _NO_BATCH
    size = len(records)
    batch = Batch(0, *_read_header(records)) if size >= HEADER_SIZE else None
    if batch is None or batch.size != size or batch.magic != MAGIC:
        found = only_batch(records)
        if isinstance(found, InvalidBatch):
            return found
        batch, size = found, found.size
    if batch.base_offset:
        return _INVALID
    if size > config.max_message_bytes:
        return InvalidBatch(ErrorCode.MESSAGE_TOO_LARGE, before_log=True)
    if crc32c(records[CHECKED_FROM:size]) != batch.crc:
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
    if not compression and size - HEADER_SIZE < _SMALLEST_RECORD * count:
        return _INVALID
    is_rewritten = attributes & LOG_APPEND_TIME or (
        config.compression_type != "producer" and Codec[config.compression_type] != compression
    )
    if is_rewritten or _record_rules(batch, config, now_ms):
        return None
    is_plausible = _trusted(batch) if compression else _plausible(records, batch)
    if not is_plausible:
        return None
    return batch if size <= config.segment_bytes else InvalidBatch(ErrorCode.RECORD_LIST_TOO_LARGE)


def _record_rules(
    batch: Batch,
    config: LogConfig,
    now_ms: int,
    trusts_header: bool = True,  # noqa: FBT001, FBT002  # a keyword-only parameter would slow the fast path
) -> tuple[_RecordRule, ...]:
    """The rules that each record of a client's batch must pass. The first one that a record breaks decides its error.

    If there is any, all records are parsed. A rule that the header vouches for is needed only without `trusts_header`.
    """
    rules: tuple[_RecordRule, ...] = ()
    if batch.attributes & COMPRESSION_MASK and config.max_decompressed_message_bytes != ANY_RECORD_BYTES:
        rules += (_check_size,)
    if config.compacts:
        rules += (_check_key,)
    header_allows_timestamps = batch.base_timestamp >= NO_TIMESTAMP and (
        (
            batch.max_timestamp <= now_ms + config.message_timestamp_after_max_ms
            and config.message_timestamp_before_max_ms == _NEVER_TOO_OLD
        )
        or config.message_timestamp_type == "LogAppendTime"
    )
    if not (trusts_header and header_allows_timestamps):
        rules += (_check_timestamp,)
    return rules


def _check_size(body: Buffer, fields: Fields, _timestamp: int, config: LogConfig, _now_ms: int) -> _Violation | None:
    """A compressed record fits `max.decompressed.message.bytes`."""
    size, _ = read_varint(body, fields[_START])
    if size > config.max_decompressed_message_bytes:
        return _INVALID, None
    return None


def _check_key(_body: Buffer, fields: Fields, _timestamp: int, _config: LogConfig, _now_ms: int) -> _Violation | None:
    """A record of a compacted topic has a key."""
    if fields[_KEY_END] < 0:
        return _MISSING_KEYS, "A record of a compacted topic needs a key"
    return None


def _check_timestamp(
    _body: Buffer, _fields: Fields, timestamp: int, config: LogConfig, now_ms: int
) -> _Violation | None:
    """A timestamp is near the time of the broker, unless the record has none or the broker replaces it."""
    earliest = now_ms - config.message_timestamp_before_max_ms
    latest = now_ms + config.message_timestamp_after_max_ms
    if earliest <= timestamp <= latest or timestamp == NO_TIMESTAMP or config.message_timestamp_type == "LogAppendTime":
        return None
    return _WRONG_TIMESTAMPS, f"Timestamp {timestamp} is not within [{earliest}, {latest}]"


def _plausible(records: Buffer, batch: Batch) -> bool:
    count = batch.record_count
    if count <= _FEW_RECORDS:
        end, delta = walk(records, HEADER_SIZE, count)
        return end == batch.size and batch.base_timestamp + delta == batch.max_timestamp
    large = batch.size - HEADER_SIZE >= _LARGE_RECORD * count
    return ends_as_stated(records, batch) and (not large or filled(records, batch.size, count))


def _trusted(batch: Batch) -> bool:
    """Whether a compressed batch is appended without a look at its records."""
    return (
        batch.size > _SMALL_COMPRESSED
        and batch.record_count <= 16 * batch.size  # each record has another offset, and that takes some bits
        and 0 <= batch.max_timestamp - batch.base_timestamp <= (DAY_MS if batch.record_count > 1 else 0)
    )


def reading(records: Buffer | None, config: LogConfig, now_ms: int) -> Steps[Checked]:
    """Check the records of a batch for which `check_quickly` has returned None.

    `records` is not used after the first pause, because the server may use its buffer again.
    """
    assert records is not None
    batch = parse(records)
    data = bytearray(records[: batch.size])
    try:
        body, plain = unpacked(data, batch, max(MOST_EXPANDED, config.max_message_bytes))
    except RecordsError as error:
        # The decompression may have failed only at its end.
        yield bytes_cost(min(_MOST_RATIO * batch.size, MOST_EXPANDED))
        return InvalidBatch(error.code, str(error)) if error.code is ErrorCode.MESSAGE_TOO_LARGE else _INVALID
    yield bytes_cost(plain.size)
    read = _parsing if _record_rules(batch, config, now_ms) else _newest_of_valid
    newest = yield from read(body, plain, batch, config, now_ms)
    if isinstance(newest, InvalidBatch):
        return newest
    claims_append_time = batch.attributes & LOG_APPEND_TIME
    has_create_time = config.message_timestamp_type != "LogAppendTime"
    if claims_append_time and (not has_create_time or batch.max_timestamp == NO_TIMESTAMP):
        return _WRONG_TIMESTAMPS._replace(record_errors=[(0, "Only brokers set the timestamp type LogAppendTime")])
    if has_create_time and (claims_append_time or newest != batch.max_timestamp):
        stamp(data, batch, newest, log_append_time=False)
    codec = config.codec
    if codec is not None and codec[0] != batch.compression:
        data, batch = yield from packing(data, batch, memoryview(body)[plain.position + HEADER_SIZE :], *codec)
        if batch.size > config.max_message_bytes:
            return InvalidBatch(ErrorCode.MESSAGE_TOO_LARGE)
    return (batch, data) if batch.size <= config.segment_bytes else InvalidBatch(ErrorCode.RECORD_LIST_TOO_LARGE)


def _newest_of_valid(
    body: Buffer, plain: Batch, sent: Batch, config: LogConfig, now_ms: int
) -> Steps[int | InvalidBatch]:
    """As `_parsing`, for a batch without rules for its records. Read as little of them as is needed."""
    count = plain.record_count
    if sent.compression:  # Kafka checks their offsets, too
        if count > _FEW_RECORDS and ends_as_stated(body, plain):
            return plain.max_timestamp
        return (yield from _parsing(body, plain, sent, config, now_ms))
    position, delta = HEADER_SIZE, -ABSURD
    for done in range(0, count, _PIECE):
        position, largest = walk(body, position, min(_PIECE, count - done))
        if position < 0:
            return _INVALID
        delta = max(delta, largest)
        yield min(_PIECE, count - done) * ENTRY // 2
    if position != plain.size:
        return _INVALID
    if delta == ABSURD or plain.base_timestamp + delta > now_ms + config.message_timestamp_after_max_ms:
        return (yield from _parsing(body, plain, sent, config, now_ms))
    return max(NO_TIMESTAMP, wrapped(plain.base_timestamp + delta))


def _parsing(body: Buffer, plain: Batch, sent: Batch, config: LogConfig, now_ms: int) -> Steps[int | InvalidBatch]:
    """Parse each record, and apply the rules to it. Return the largest timestamp, or the refusal."""
    rules = _record_rules(sent, config, now_ms, trusts_header=False)
    refusal: InvalidBatch | None = None
    errors: list[tuple[int, str]] = []
    newest = NO_TIMESTAMP
    try:
        for index, fields in enumerate(all_fields(body, plain)):
            timestamp = wrapped(plain.base_timestamp + fields[_TIMESTAMP_DELTA])
            if timestamp > newest:  # noqa: PLR1730  # `max` would cost a call for each record
                newest = timestamp
            for rule in rules:
                violation = rule(body, fields, timestamp, config, now_ms)
                if violation is None:
                    continue
                of_record, text = violation
                if text is None:
                    return of_record
                # As in Kafka, one wrong timestamp decides the error of the batch.
                if refusal is None or of_record is _WRONG_TIMESTAMPS:
                    refusal = of_record
                if len(errors) < _MOST_ERRORS:
                    errors.append((index, text))
                break
            if index & 0xFF == 0xFF:
                yield 0x100 * 2 * ENTRY
    except RecordsError:
        return _INVALID
    yield (plain.record_count & 0xFF) * 2 * ENTRY
    return newest if refusal is None else refusal._replace(record_errors=errors)
