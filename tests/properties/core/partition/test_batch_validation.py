"""The fast and the slow check of a batch give the verdict that follows from its records, and store a true header.

Each batch has at most one defect, at the limit of a config or just behind it, so the order of the checks does not matter.
"""

import pytest

from support.draws import drawn
from support.sizes import size
from tautolog.common.steps import finish
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.produce.validation import InvalidBatch, check_quickly, reading
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import OVERHEAD, Batch, check, parse, stamp
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim.scheduler import EPOCH_WALL_MS

NOW_MS, SPAN_MS = EPOCH_WALL_MS, 1000
CONFIGS = [
    ("cleanup_policy", ("compact",)),
    ("compression_type", "lz4"),
    ("message_timestamp_type", "LogAppendTime"),
    ("message_timestamp_before_max_ms", SPAN_MS),
    ("max_decompressed_message_bytes", 1000),
]
FORBIDDEN = [{"base_offset": 1}, {"control": True}, {"producer_id": 0}]
ODDITIES = ("no key", "future", "past", "large record", "header", "padded", "size", "segment", "checksum", "")


@pytest.mark.parametrize("count", [2000, 2001])
def test_long_batch_keeps_the_time_of_its_newest_record(count):
    """Its records are read in pieces, and the newest one is in an early piece."""
    pairs = [(None, None)] * count
    data = build([Record(0, NOW_MS + 9, None, None), *pairs], timestamp=NOW_MS)
    found = finish(reading(data, LogConfig(), NOW_MS))
    assert found[1] == data, "the result of the check of a long batch"


def change_record(draws, oddity, entries, config, codec):
    """Return the error that the batch must get."""
    at, beyond_ms = draws.below(len(entries)), draws.below(2)
    if oddity == "no key":
        entries[at] = entries[at]._replace(key=None)
        return ErrorCode.INVALID_RECORD if config.compacts else ErrorCode.NONE
    if oddity == "large record":
        entries[at] = entries[at]._replace(value=bytes(1000))
        return ErrorCode.INVALID_RECORD if codec and config.max_decompressed_message_bytes == 1000 else ErrorCode.NONE
    if oddity in {"future", "past"}:
        entries[at] = entries[at]._replace(timestamp=NOW_MS + (SPAN_MS + beyond_ms) * (-1 if oddity == "past" else 1))
        is_bounded = oddity == "future" or config.message_timestamp_before_max_ms == SPAN_MS
        if beyond_ms and is_bounded and config.message_timestamp_type == "CreateTime":
            return ErrorCode.INVALID_TIMESTAMP
    return ErrorCode.NONE


def compare(data, config, entries, error):
    compression = parse(data).compression if config.codec is None else config.codec[0]
    found = check_quickly(memoryview(data), config, NOW_MS)
    if found is None:
        steps = reading(memoryview(data), config, NOW_MS)
        next(steps)
        data[:] = bytes(len(data))  # a server reads the next request into it
        found = finish(steps)
    code = found.code if isinstance(found, InvalidBatch) else ErrorCode.NONE
    assert code == error
    if error:
        return
    header, stored = (found, data) if isinstance(found, Batch) else found
    batch = parse(stored)
    frame = check(stored, 0, batch), header.size, batch.compression
    assert frame == (True, len(stored), compression)
    records = [one[:4] for one in batch_records(stored, batch)]
    assert records == [one[:4] for one in entries]
    if config.message_timestamp_type == "CreateTime":
        newest = max(one.timestamp for one in entries)
        assert {header.max_timestamp, batch.max_timestamp} == {newest}


@pytest.mark.parametrize("oddity", ODDITIES)
@drawn(size(15, 1000))
def test_batch_gets_the_error_of_its_defect_or_is_stored_unchanged(oddity, draws):
    config = LogConfig(message_timestamp_after_max_ms=SPAN_MS, **(configs := dict(draws.some(CONFIGS, 250_000))))
    codec, count = draws.pick([Codec(0), Codec(0), Codec.lz4, Codec.snappy]), draws.pick([1, 2, 3, 3, 17])
    entries = [Record(at, NOW_MS + draws.pick([-70, 0, 5, 70]), b"", b"value") for at in range(count)]
    error = change_record(draws, oddity, entries, config, codec)
    draws.step(
        f"a batch ({codec.name}) with the times {[one.timestamp - NOW_MS for one in entries]}, for a topic with {configs}"
    )
    data = build(entries, **draws.pick(FORBIDDEN) if oddity == "header" else {})
    if oddity == "padded":
        data += b"\x7f"
        data[8:OVERHEAD] = (len(data) - OVERHEAD).to_bytes(4)
    data = bytearray(packed(data, parse(data), codec)[0])
    newest = max(one.timestamp for one in entries)
    # No record has a wrong time, because the header of many records is believed if it fits the last one.
    stated = draws.choose("time in its header", [newest, newest, -1, NOW_MS + 1, NOW_MS + 99, 2 * NOW_MS])
    is_marked = config.message_timestamp_type == "CreateTime" and draws.below(8) == 7
    is_marked &= stated != -1  # that is refused, which a test of Produce shows
    stamp(data, parse(data), stated, log_append_time=is_marked)
    if oddity in {"header", "padded"}:
        error = ErrorCode.INVALID_RECORD
    elif oddity == "checksum":
        data[draws.pick([21, -1])] ^= 1
        error = ErrorCode.CORRUPT_MESSAGE
    elif oddity in {"size", "segment"}:
        limit, config = len(data) - draws.below(2), config._replace(compression_type="producer")
        config = config._replace(max_message_bytes=limit) if oddity == "size" else config._replace(segment_bytes=limit)
        if limit < len(data):
            error = ErrorCode.MESSAGE_TOO_LARGE if oddity == "size" else ErrorCode.RECORD_LIST_TOO_LARGE
    compare(data, config, entries, error)
