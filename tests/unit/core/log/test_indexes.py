"""The indexes have the formats of Kafka. Missing, damaged and wrong ones are built again."""

import struct

import pytest

from support.cycles import no_exception_in_a_cycle
from support.storage.logs import TryLog, everything, offsets
from tautolog.common.steps import finish
from tautolog.core.log.segments.index import OffsetIndex, TimeIndex
from tautolog.core.runtime.ports import StorageError


def filled(**settings):
    """Forty batches in segments of ten."""
    tried = TryLog(**{"segment_bytes": 1700, "index_interval_bytes": 300} | settings)
    for number in range(40):
        tried.append(b"v" * 100, timestamp=1000 + number * 7 % 40)
    tried.close()
    return tried


def entries(tried):
    found = []
    for segment in tried.log.segments:
        segment.load()
        found.append((segment.index.entries, segment.times.entries))
    return found


class TestFormats:
    def test_offset_index(self):
        tried = filled()
        batch_size = tried.log.segments[0].size // 10
        pairs = list(struct.iter_unpack(">II", tried.content(tried.path(10, ".index"))))
        assert pairs == [(2, 2 * batch_size), (4, 4 * batch_size), (6, 6 * batch_size), (8, 8 * batch_size)]

    def test_time_index(self):
        tried = filled()
        found = list(struct.iter_unpack(">qI", tried.content(tried.path(0, ".timeindex"))))
        stamps = [1000 + number * 7 % 40 for number in range(10)]
        expected = []
        for last in (2, 4, 6, 8, 9):
            newest = max(stamps[: last + 1])
            if not expected or newest > expected[-1][0]:
                expected.append((newest, stamps.index(newest)))
        assert found == expected

    def test_segment_without_timestamps_has_an_empty_time_index(self):
        tried = TryLog(segment_bytes=200)
        tried.fill(2, timestamp=-1)
        tried.close()
        assert (tried.content(tried.path(0, ".timeindex")), tried.content(tried.path(0, ".index"))) == (b"", b"")


class TestDamage:
    @pytest.mark.slow
    @pytest.mark.parametrize("suffix", [".index", ".timeindex"])
    @pytest.mark.parametrize("base", [0, 20, 30])
    @pytest.mark.parametrize(
        "damage",
        [
            lambda disk, path: disk.remove(path),
            lambda disk, path: disk.truncate(path, 3),
            lambda disk, path: disk.truncate(path, 0),
            lambda disk, path: disk.append(path, b"\xff\xff"),
            lambda disk, path: disk.append(path, bytes(24)),
            lambda disk, path: disk.append(path, b"\x7f" * 24),
            lambda disk, path: disk.rot(path, 3, 0x70),
        ],
    )
    def test_log_is_readable_with_damaged_indexes(self, suffix, base, damage):
        tried = filled()
        known, seen = entries(tried), everything(tried.log)
        damage(tried.disk, tried.path(base, suffix))
        tried.reopen()
        assert everything(tried.log) == seen
        for offset in range(40):
            assert offsets(tried.log.reader.read(offset, 1, 100, at_least_one=True)) == [(offset, offset)]
        for timestamp in range(999, 1042):
            expected = next((n for n in range(40) if 1000 + n * 7 % 40 >= timestamp), None)
            found = finish(tried.log.reader.searching(timestamp))
            assert (found and found.offset) == expected
        assert all("rebuilt" in text for _, text in tried.reports)
        tried.close()
        tried.reopen()
        assert everything(tried.log) == seen
        assert len(entries(tried)) == len(known)

    def test_missing_indexes_are_built_again(self):
        tried = filled()
        known = entries(tried)
        for name in tried.names("index"):
            tried.disk.remove(f"orders-0/{name}")
        tried.reopen()
        assert entries(tried) == known
        assert len(tried.reports) == len(known)
        tried.settle()
        tried.close()
        tried.reports.clear()
        tried.reopen()
        assert (entries(tried), tried.reports) == (known, [])

    def test_damage_that_ends_the_building_keeps_no_records_in_memory(self):
        tried = filled()
        tried.disk.rot(tried.path(10), 8, 0x40)  # the length of the first batch
        with no_exception_in_a_cycle(), pytest.raises(StorageError, match="damaged at position 0"):
            tried.log.segments[1].rebuild("missing")

    def test_wrong_entry_is_found(self):
        tried = filled()
        known, path = entries(tried), tried.path(10, ".index")
        tried.disk.rot(path, 8 + 3, 0x01)  # the last offset of the second entry
        tried.disk.rot(path, 8 + 7, 0x01)  # and its position
        tried.reopen()
        assert [offsets(tried.log.reader.read(offset, 1, 100, at_least_one=True)) for offset in range(19, 9, -1)] == [
            [(offset, offset)] for offset in range(19, 9, -1)
        ]
        assert entries(tried) == known
        assert [text.split(": ")[1] for _, text in tried.reports] == ["index damaged, rebuilt"]

    def test_wrong_entry_does_not_stop_a_read(self):
        tried = filled()
        tried.disk.rot(tried.path(10, ".index"), 8 + 7, 0x01)
        tried.reopen()
        batch_size = tried.log.segments[0].size // 10
        data = tried.log.reader.read(10, 4 * batch_size + 61, 100, at_least_one=True)
        assert offsets(data) == [(offset, offset) for offset in range(10, 14)]


class TestOffsetIndex:
    def index(self):
        index = OffsetIndex()
        for offset, position in ((4, 100), (9, 250), (10, 400)):
            index.append(offset, position)
        return index

    @pytest.mark.parametrize(
        ("offset", "found"),
        [(0, (0, 100, -1)), (4, (0, 100, -1)), (5, (100, 250, 4)), (9, (100, 250, 4)), (10, (250, 400, 9)), (11, (400, -1, 10))],
    )  # fmt: skip
    def test_around(self, offset, found):
        assert self.index().around(offset) == found

    @pytest.mark.parametrize(
        ("position", "end", "found"), [(99, 99, (0, -1)), (100, 99, (100, 4)), (399, 99, (250, 9)), (999, 99, (400, 10)), (999, 10, (250, 9)), (999, 4, (0, -1))]
    )  # fmt: skip
    def test_position_before(self, position, end, found):
        assert self.index().position_before(position, end) == found

    @pytest.mark.parametrize(("position", "left"), [(0, 0), (100, 0), (101, 1), (400, 2), (999, 3)])
    def test_cut(self, position, left):
        index = self.index()
        index.written = 3
        assert (index.truncate(position), len(index), index.written) == (left, left, left)

    def test_file_gets_only_new_entries(self):
        index = self.index()
        first = index.unwritten()
        index.written = 3
        index.append(20, 500)
        loaded = OffsetIndex()
        assert loaded.load(first + index.unwritten(), 501)
        assert loaded.entries == index.entries
        assert not OffsetIndex().load(first + index.unwritten(), 500)
        assert not OffsetIndex().load(first + first, 10_000)


class TestTimeIndex:
    def test_only_larger_timestamps_get_entries(self):
        times = TimeIndex()
        for entry in ((100, 4), (100, 9), (90, 10), (120, 11)):
            times.append(*entry)
        assert times.entries == [(100, 4), (120, 11)]
        assert [times.before(timestamp) for timestamp in (99, 100, 101, 120, 121)] == [-1, -1, 4, 4, 11]
        times.written = 2
        times.truncate(11)
        assert (times.entries, times.written, times.last) == ([(100, 4)], 1, (100, 4))
        times.truncate(0)
        assert (times.last, times.before(5), len(times)) == ((-1, 0), -1, 0)
