"""Extreme configs, and stored batches with wrong headers, stop neither the cleaner nor retention nor a search."""

import pytest

from support.storage.logs import TryLog, at, compressed, everything, sealed
from tautolog.common.steps import finish
from tautolog.protocol.records.record import Record

LONGEST = 2**63 - 1


def with_max(timestamp):
    def change(data):
        data[35:43] = timestamp.to_bytes(8, "big", signed=True)
        return sealed(data)

    return change


def cleaned(tried):
    for _ in range(3):
        tried.append((b"other", b"v" * 200))
    while tried.compact(at(5000)):
        pass
    assert tried.reports == []
    return [(record.key, record.value, record.timestamp) for _, _, record in everything(tried.reopen())]


def test_tombstones_can_be_kept_for_ever():
    tried = TryLog(cleanup_policy=("compact",), segment_bytes=300, delete_retention_ms=LONGEST)
    tried.append((b"k", b"v"), (b"k", None))
    assert cleaned(tried)[0] == (b"k", None, 1000)


def test_stored_timestamp_that_overflows_is_compacted():
    tried = TryLog(cleanup_policy=("compact",), segment_bytes=300)

    def poison(data):
        data[27:35] = (1000).to_bytes(8, "big")
        return with_max(1000)(data)

    tried.append(Record(0, 0, b"k", b"old"), Record(0, LONGEST, b"k", b"new"), change=poison)
    assert cleaned(tried)[0] == (b"k", b"new", 1000 + LONGEST - 2**64)


@pytest.mark.parametrize("wrong", [-1, LONGEST])
@pytest.mark.parametrize("pack", [lambda data: data, compressed], ids=["plain", "zstd"])
def test_time_index_from_wrong_headers_is_built_again(wrong, pack):
    tried = TryLog(segment_bytes=300, retention_ms=1000)
    for stamp in range(1000, 2000, 100):
        pair = Record(0, stamp, None, b"a"), Record(0, stamp + 50, None, b"b")
        tried.append(*pair, change=lambda data: pack(with_max(wrong)(data)))
    tried.close()
    assert finish(tried.reopen().reader.searching(1510)) == (1550, 11, 0)
    tried.retain(at(3000))
    assert tried.log.start_offset == 20


def test_jitter_rolls_segments_earlier():
    counts = []
    for jitter_ms in (0, 1000):
        tried = TryLog(segment_ms=1000, segment_jitter_ms=jitter_ms)
        for stamp in range(0, 10_000, 100):
            tried.append(b"v", timestamp=stamp)
        counts.append(len(tried.log.segments))
    assert counts[0] == 10 < counts[1]


def test_search_by_time_skips_known_segments_and_notices_changes():
    tried = TryLog(segment_bytes=100)
    stamps = [500, 100, 900, 300, 700, 1100, 200]

    def check():
        for wanted in (1200, 50, 950, 600, 1200, 900, 1500):
            found = finish(tried.log.reader.searching(wanted))
            assert (found and found.offset) == next((n for n, stamp in enumerate(stamps) if stamp >= wanted), None)

    for stamp in stamps:
        tried.append(b"v", timestamp=stamp)
    assert len(tried.log.segments) == len(stamps)
    check()
    tried.log.truncate(3)
    stamps[3:] = [1300, 100, 1600]
    for stamp in stamps[3:]:
        tried.append(b"v", timestamp=stamp)
    check()
