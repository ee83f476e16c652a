"""Reads return whole batches within the limits, and need few calls of the disk."""

import pytest

from support.storage.logs import TryLog, offsets
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.batch import parse
from tautolog.sim.disk import SimDisk


class CountingDisk(SimDisk):
    """A disk that records its reads."""

    def __init__(self):
        super().__init__()
        self.reads = []

    def read(self, path, position, length):
        self.reads.append((path, position, length))
        return super().read(path, position, length)


@pytest.fixture(params=[0, 150, 4096])
def tried(request):
    """Ten batches of two records, three in each segment, with dense and sparse indexes."""
    tried = TryLog(segment_bytes=600, index_interval_bytes=request.param)
    for _ in range(10):
        tried.append(b"v" * 50, b"w" * 50)
    assert len(tried.log.segments) == 4
    return tried


def size(tried):
    return parse(tried.log.reader.read(0, 1, 100, at_least_one=True)).size


@pytest.mark.parametrize("offset", range(20))
def test_result_starts_with_the_batch_of_the_offset(tried, offset):
    base = offset // 2 * 2
    assert offsets(tried.log.reader.read(offset, 1, 100, at_least_one=True)) == [(base, base + 1)]


def test_result_at_the_end_is_empty(tried):
    assert tried.log.reader.read(20, 1000, 100, at_least_one=True) == b""


@pytest.mark.parametrize(("batches", "more"), [(1, 0), (1, 1), (1, -1), (2, 0), (2, 60), (2, -1), (3, 0), (3, 10_000)])
def test_result_has_all_batches_within_the_limit(tried, batches, more):
    expected = batches - (more < 0)
    found = offsets(tried.log.reader.read(0, batches * size(tried) + more, 100, at_least_one=False))
    assert found == [(base, base + 1) for base in range(0, 2 * expected, 2)]


@pytest.mark.parametrize("max_bytes", [0, 1, 61, 100])
def test_first_batch_may_exceed_the_limit(tried, max_bytes):
    assert tried.log.reader.read(3, max_bytes, 100, at_least_one=False) == b""
    assert offsets(tried.log.reader.read(3, max_bytes, 100, at_least_one=True)) == [(2, 3)]


@pytest.mark.parametrize("end", range(7))
def test_batches_end_below_the_end_offset(tried, end):
    expected = [(base, base + 1) for base in range(0, end - 1, 2)]
    assert offsets(tried.log.reader.read(0, 10_000, end, at_least_one=True)) == expected


def test_result_comes_from_one_segment(tried):
    assert offsets(tried.log.reader.read(2, 10_000, 100, at_least_one=True))[-1] == (4, 5)


@pytest.mark.parametrize("max_bytes", [1, 200, 350, 10_000])
def test_consecutive_reads_return_each_batch_once(tried, max_bytes):
    seen, offset = [], 0
    while data := tried.log.reader.read(offset, max_bytes, 100, at_least_one=True):
        seen += offsets(data)
        offset = seen[-1][1] + 1
    assert seen == [(base, base + 1) for base in range(0, 20, 2)]


def test_consecutive_reads_need_one_call_each():
    disk = CountingDisk()
    tried = TryLog(disk, index_interval_bytes=0)
    tried.fill(20)
    assert len(offsets(tried.log.reader.read(0, 1000, 100, at_least_one=True))) == 5
    for offset in (5, 10, 15):
        disk.reads.clear()
        tried.log.reader.read(offset, 1000, 100, at_least_one=True)
        assert len(disk.reads) == 1
    tried.fill(1)
    disk.reads.clear()
    tried.log.reader.read(20, 1000, 100, at_least_one=True)
    assert len(disk.reads) == 1


def test_only_the_last_positions_are_cached():
    disk = CountingDisk()
    tried = TryLog(disk, index_interval_bytes=0)
    tried.fill(300)
    for offset in range(300):
        tried.log.reader.read(offset, 1, 1000, at_least_one=True)

    def calls(offset):
        disk.reads.clear()
        tried.log.reader.read(offset, 400, 1000, at_least_one=True)
        return len(disk.reads)

    assert calls(290) == 1
    assert calls(100) > 1


def test_reads_between_appends(tried):
    assert tried.log.reader.read(20, 1000, 100, at_least_one=True) == b""
    for offset in range(20, 40, 2):
        tried.append(b"x", b"y")
        assert offsets(tried.log.reader.read(offset, 1000, 100, at_least_one=True)) == [(offset, offset + 1)]


def test_large_batch_needs_a_second_call():
    tried = TryLog()
    tried.append(b"v" * 10_000)
    tried.append(b"w")
    assert offsets(tried.log.reader.read(0, 100, 100, at_least_one=True)) == [(0, 0)]
    assert offsets(tried.log.reader.read(1, 100, 100, at_least_one=True)) == [(1, 1)]


def test_batches_and_records(tried):
    assert [batch.base_offset for batch, _ in tried.log.reader.batches(5)] == list(range(4, 20, 2))
    assert [record.offset for record in tried.log.reader.records(5)] == list(range(5, 20))
    assert tried.log.reader.batch_at(13).base_offset == 12
    assert tried.log.reader.batch_at(20) is None


def test_disk_error_is_raised(tried):
    tried.disk.fail("read")
    with pytest.raises(StorageError):
        tried.log.reader.read(0, 1000, 100, at_least_one=True)
    assert len(offsets(tried.log.reader.read(0, 1000, 100, at_least_one=True))) == 3


def test_damaged_batch_raises_an_error(tried):
    for position in range(8, 12):
        tried.disk.rot(tried.path(0), position, 0xFF)
    with pytest.raises(StorageError, match="damaged"):
        tried.log.reader.read(0, 1000, 100, at_least_one=True)


def test_equal_reads_share_a_buffer():
    disk = CountingDisk()
    tried = TryLog(disk)
    tried.fill(20, size=500)
    first = tried.log.reader.read(0, 9000, 100, at_least_one=True)
    disk.reads.clear()
    assert tried.log.reader.read(0, 9000, 100, at_least_one=True) is first
    assert disk.reads == []
    del first
    assert tried.log.reader.read(0, 9000, 100, at_least_one=True)
    assert disk.reads != []
    first = tried.log.reader.read(0, 9000, 100, at_least_one=True)
    tried.truncate(3)
    assert offsets(tried.log.reader.read(0, 9000, 100, at_least_one=True)) == offsets(first)[:3]


@pytest.mark.parametrize("number", [3, 5, 7])
def test_checked_reads_of_small_batches_end_before_any_damaged_byte(number):
    """The reads continue each other, and the damage is in the first, a middle or the last batch of one."""
    tried = TryLog()
    for _ in range(8):
        tried.append(b"v")
    one = size(tried)
    for position in range(number * one, (number + 1) * one):
        tried.disk.rot(tried.path(0), position, 0x01)
        served = offsets(tried.log.reader.read_checked(0, 3 * one, 8, at_least_one=True))
        with pytest.raises(StorageError):  # noqa: PT012  # which read fails depends on the byte
            for _ in range(3):
                served += offsets(
                    tried.log.reader.read_checked(tried.log.reader.read_end, 5 * one, 8, at_least_one=True)
                )
        assert served == [(offset, offset) for offset in range(number)], position
        tried.disk.rot(tried.path(0), position, 0x01)


@pytest.mark.parametrize(("batches", "end", "expected"), [(3, 8, [1, 2, 3]), (3, 3, [1, 2]), (50, 8, range(1, 8))])
def test_checked_read_that_continues_another_keeps_its_limits(batches, end, expected):
    tried = TryLog()
    for _ in range(8):
        tried.append(b"v")
    tried.log.reader.read_checked(0, 1, 8, at_least_one=True)
    found = tried.log.reader.read_checked(1, (batches + 1) * size(tried) - 1, end, at_least_one=False)
    assert offsets(found) == [(offset, offset) for offset in expected]
    assert tried.log.reader.read_end == expected[-1] + 1
