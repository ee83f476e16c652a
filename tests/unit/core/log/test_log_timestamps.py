"""Lookup by timestamp: exact for uncompressed batches, by batch for compressed ones."""

import pytest

from support.storage.logs import TryLog, appended_at, compressed
from tautolog.common.steps import finish
from tautolog.core.log.segments.lookup import TimestampOffset
from tautolog.protocol.records.record import Record


def stamped(*timestamps):
    return [Record(0, timestamp, None, b"v" * 30) for timestamp in timestamps]


def filled(*batches, **settings):
    tried = TryLog(**settings)
    for epoch, timestamps in enumerate(batches):
        tried.append(*stamped(*timestamps), epoch=epoch)
    return tried


BATCHES = ([10, 30, 20], [25, 5], [40, 40, 50], [45], [50, 60, 60])


@pytest.fixture(params=[{}, {"segment_bytes": 200, "index_interval_bytes": 0}])
def tried(request):
    return filled(*BATCHES, **request.param)


@pytest.mark.parametrize(
    ("timestamp", "found"),
    [
        (-1, (10, 0, 0)), (0, (10, 0, 0)), (10, (10, 0, 0)), (11, (30, 1, 0)), (21, (30, 1, 0)), (31, (40, 5, 2)),
        (41, (50, 7, 2)), (50, (50, 7, 2)), (51, (60, 10, 4)), (60, (60, 10, 4)), (61, None),
    ],
)  # fmt: skip
def test_first_record_at_or_after_a_time(tried, timestamp, found):
    assert finish(tried.log.reader.searching(timestamp)) == (found and TimestampOffset(*found))
    tried.close()
    assert finish(tried.reopen().reader.searching(timestamp)) == (found and TimestampOffset(*found))


def test_largest_timestamp_gives_its_first_record(tried):
    assert finish(tried.log.reader.searching(None)) == (60, 10, 4)
    assert finish(tried.reopen().reader.searching(None)) == (60, 10, 4)


@pytest.mark.parametrize(
    ("start", "found", "newest"), [(1, 1, 10), (2, 5, 10), (10, 10, 10), (11, 11, 11), (12, None, None)]
)
def test_deleted_records_are_not_found(tried, start, found, newest):
    tried.delete_before(start)
    timestamp = 60 if start > 8 else 30
    result = finish(tried.log.reader.searching(timestamp))
    assert (result and result.offset) == found
    result = finish(tried.log.reader.searching(None))
    assert (result and result.offset) == newest


def test_largest_remaining_timestamp_after_a_deletion():
    tried = filled([10, 90, 20, 30], [25])
    tried.delete_before(2)
    assert finish(tried.log.reader.searching(None)) == (30, 3, 0)


def test_nothing_is_found_without_timestamps():
    assert finish(TryLog().log.reader.searching(0)) is None
    assert finish(TryLog().log.reader.searching(None)) is None
    tried = filled([-1, -1])
    assert (finish(tried.log.reader.searching(0)), finish(tried.log.reader.searching(None))) == (None, None)


@pytest.mark.parametrize("change", [bytes, compressed])
def test_append_time(change):
    tried = TryLog()
    tried.append(*stamped(10, 20), change=lambda data: bytearray(change(appended_at(data, 99))))
    assert (finish(tried.log.reader.searching(15)), finish(tried.log.reader.searching(None))) == (
        (99, 0, 0),
        (99, 0, 0),
    )


def test_batch_with_a_wrong_max_timestamp_is_skipped():
    def claim(data):
        data = appended_at(data, 99)
        data[22] &= ~0x08
        return data

    tried = TryLog(segment_bytes=150)
    tried.append(*stamped(10), change=claim)
    tried.append(*stamped(50))
    assert finish(tried.log.reader.searching(50)).offset == 1
