"""The drill of the batches: the fast and the slow checks give the verdict that follows from the records, and store a true header.

Each batch has at most one defect, at the limit of a config or just behind it, so the order of the checks does not matter.
"""

from __future__ import annotations

from typing import Any, Final

from support.drills.expecting import expect
from tautolog.common.steps import finish
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.validation import InvalidBatch, check_quickly, reading
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import OVERHEAD, Batch, check, parse, stamp
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS

_NOW_MS, _SPAN_MS = EPOCH_WALL_MS, 1000
_CONFIGS: Final[list[tuple[str, Any]]] = [
    ("cleanup_policy", ("compact",)),
    ("compression_type", "lz4"),
    ("message_timestamp_type", "LogAppendTime"),
    ("message_timestamp_before_max_ms", _SPAN_MS),
    ("max_decompressed_message_bytes", 1000),
]
_FORBIDDEN: Final[list[dict[str, Any]]] = [{"base_offset": 1}, {"control": True}, {"producer_id": 0}]
_ODDITIES: Final = ("no key", "future", "past", "large record", "header", "padded", "size", "segment", "checksum", "")


def drill_batches(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    if stream.below(4) == 0:
        _long_batch(stream)
    for oddity in _ODDITIES * 5:
        config = LogConfig(message_timestamp_after_max_ms=_SPAN_MS, **dict(stream.some(_CONFIGS, 250_000)))
        codec, count = stream.pick([Codec(0), Codec(0), Codec.lz4, Codec.snappy]), stream.pick([1, 2, 3, 3, 17])
        entries = [Record(at, _NOW_MS + stream.pick([-70, 0, 5, 70]), b"", b"value") for at in range(count)]
        error = _change_record(stream, oddity, entries, config, codec)
        data = build(entries, **stream.pick(_FORBIDDEN) if oddity == "header" else {})
        if oddity == "padded":
            data += b"\x7f"
            data[8:OVERHEAD] = (len(data) - OVERHEAD).to_bytes(4)
        data = bytearray(packed(data, parse(data), codec)[0])
        newest = max(one.timestamp for one in entries)
        # No record has a wrong time, because the header of many records is believed if it fits the last one.
        stated = stream.pick([newest, newest, -1, _NOW_MS + 1, _NOW_MS + 99, 2 * _NOW_MS])
        is_marked = config.message_timestamp_type == "CreateTime" and stream.below(8) == 0
        stamp(data, parse(data), stated, log_append_time=is_marked)
        if oddity in {"header", "padded"}:
            error = ErrorCode.INVALID_RECORD
        elif oddity == "checksum":
            data[stream.pick([21, -1])] ^= 1
            error = ErrorCode.CORRUPT_MESSAGE
        elif oddity in {"size", "segment"}:
            limit, config = len(data) - stream.below(2), config._replace(compression_type="producer")
            config = (
                config._replace(max_message_bytes=limit) if oddity == "size" else config._replace(segment_bytes=limit)
            )
            if limit < len(data):
                error = ErrorCode.MESSAGE_TOO_LARGE if oddity == "size" else ErrorCode.RECORD_LIST_TOO_LARGE
        _compare(f"a batch of {count} records ({oddity or 'valid'}, {codec.name})", data, config, entries, error)


def _long_batch(stream: Stream) -> None:
    """Its records are read in pieces, and the newest one is in an early piece."""
    pairs = [(None, None)] * stream.pick([2000, 2001])
    data = build([Record(0, _NOW_MS + 9, None, None), *pairs], timestamp=_NOW_MS)
    found: Any = finish(reading(data, LogConfig(), _NOW_MS))
    expect("the result of the check of a long batch", found[1], data, Guarantee.RETENTION)


def _change_record(stream: Stream, oddity: str, entries: list[Record], config: LogConfig, codec: Codec) -> ErrorCode:
    """Return the error that the batch must get."""
    at, beyond_ms = stream.below(len(entries)), stream.below(2)
    if oddity == "no key":
        entries[at] = entries[at]._replace(key=None)
        return ErrorCode.INVALID_RECORD if config.compacts else ErrorCode.NONE
    if oddity == "large record":
        entries[at] = entries[at]._replace(value=bytes(1000))
        return ErrorCode.INVALID_RECORD if codec and config.max_decompressed_message_bytes == 1000 else ErrorCode.NONE
    if oddity in {"future", "past"}:
        entries[at] = entries[at]._replace(timestamp=_NOW_MS + (_SPAN_MS + beyond_ms) * (-1 if oddity == "past" else 1))
        is_bounded = oddity == "future" or config.message_timestamp_before_max_ms == _SPAN_MS
        if beyond_ms and is_bounded and config.message_timestamp_type == "CreateTime":
            return ErrorCode.INVALID_TIMESTAMP
    return ErrorCode.NONE


def _compare(what: str, data: bytearray, config: LogConfig, entries: list[Record], error: ErrorCode) -> None:
    compression = parse(data).compression if config.codec is None else config.codec[0]
    found: Any = check_quickly(memoryview(data), config, _NOW_MS)
    if found is None:
        steps = reading(memoryview(data), config, _NOW_MS)
        next(steps)
        data[:] = bytes(len(data))  # a server reads the next request into it
        found = finish(steps)
    code = found.code if isinstance(found, InvalidBatch) else ErrorCode.NONE
    expect(f"the error of {what}", code, error, Guarantee.READS)
    if error:
        return
    header, stored = (found, data) if isinstance(found, Batch) else found
    batch = parse(stored)
    frame = check(stored, 0, batch), header.size, batch.compression
    expect(f"the checksum, size and compression of {what}", frame, (True, len(stored), compression), Guarantee.READS)
    records = [one[:4] for one in batch_records(stored, batch)]
    expect(f"the content of {what}", records, [one[:4] for one in entries], Guarantee.READS)
    if config.message_timestamp_type == "CreateTime":
        newest = max(one.timestamp for one in entries)
        expect(f"the time of {what}", {header.max_timestamp, batch.max_timestamp}, {newest}, Guarantee.RETENTION)
