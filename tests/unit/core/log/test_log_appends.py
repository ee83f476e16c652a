"""Appends: offsets, files, new segments, and disk errors."""

import pytest

from support.storage.logs import TryLog, at, everything
from tautolog.common.steps import finish
from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.ports import StorageError, StorageFull
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import Record, build


def bases(log):
    return [segment.base_offset for segment in log.segments]


def test_empty_log_has_no_files():
    tried = TryLog()
    assert (tried.log.start_offset, tried.log.end_offset, tried.log.size_bytes, tried.names()) == (0, 0, 0, [])
    tried.checkpoint()
    tried.close()
    assert tried.disk.list("") == []


def test_offsets_and_sizes():
    tried = TryLog()
    first, second = tried.append(b"a", b"b"), tried.append(b"c")
    assert (first.base_offset, second.base_offset, tried.log.end_offset) == (0, 2, 3)
    assert tried.log.size_bytes == first.size + second.size == tried.disk.size(tried.path(0))
    assert tried.names() == ["00000000000000000000.log"]


def test_several_batches_at_once():
    tried = TryLog(index_interval_bytes=0)
    data = bytearray()
    batches = []
    for offset, epoch in ((0, 5), (2, 5), (4, 7)):
        part = build([Record(0, 1000, None, b"x")] * 2)
        batch = parse(part)
        assign(part, batch, offset, epoch)
        batch.position = len(data)
        data += part
        batches.append(batch)
    tried.log.append(data, batches, tried.now)
    assert (tried.log.end_offset, len(everything(tried.log))) == (6, 6)
    assert tried.log.epochs.entries == [(5, 0), (7, 4)]
    with pytest.raises(InvariantBroken, match="cannot start at 0"):
        tried.log.append(data, batches, tried.now)
    assert [offset for offset, _ in tried.log.segments[0].index.entries] == [3, 5]


def test_data_with_other_batches_raises_an_error():
    tried = TryLog()
    data = build([(None, b"x")])
    with pytest.raises(InvariantBroken):
        tried.log.append(data + b"more", [parse(data)], tried.now)


def test_file_of_another_size_raises_an_error():
    tried = TryLog()
    tried.append(b"x")
    tried.disk.append(tried.path(0), b"from elsewhere")
    with pytest.raises(InvariantBroken):
        tried.append(b"y")


class TestNewSegment:
    def test_by_size(self):
        tried = TryLog(segment_bytes=300)
        tried.fill(6, size=30)
        size = tried.log.segments[0].size // 3
        assert size * 3 <= 300 < size * 4
        assert (bases(tried.log), tried.names(".log")) == (
            [0, 3],
            ["00000000000000000000.log", "00000000000000000003.log"],
        )

    def test_large_batch_has_its_own_segment(self):
        tried = TryLog(segment_bytes=200)
        for size in (300, 10, 300):
            tried.append(b"v" * size)
        assert bases(tried.log) == [0, 1, 2]

    def test_by_the_timestamps_of_the_records(self):
        tried = TryLog(segment_ms=100)
        for timestamp in (1000, 1100, 1101, 1102, 1000, 1202):
            tried.append(b"v", timestamp=timestamp)
        assert bases(tried.log) == [0, 2, 5]

    def test_by_the_clock_if_records_have_no_timestamps(self):
        tried = TryLog(segment_ms=100, now=at(5000))
        for wall_ms in (5000, 5100, 5101, 5102):
            tried.now = at(wall_ms)
            tried.append(b"v", timestamp=-1)
        assert bases(tried.log) == [0, 2]

    def test_first_timestamp_is_known_after_a_restart(self):
        tried = TryLog(segment_ms=100)
        tried.append(b"v", timestamp=1000)
        tried.close()
        tried.reopen()
        tried.append(b"v", timestamp=1101)
        assert bases(tried.log) == [0, 1]

    def test_earlier_if_max_compaction_lag_requires_it(self):
        tried = TryLog(segment_ms=100, max_compaction_lag_ms=10, cleanup_policy=("compact",))
        tried.append(b"v", timestamp=1000)
        tried.append(b"v", timestamp=1011)
        assert bases(tried.log) == [0, 1]

    def test_if_the_index_is_full(self):
        tried = TryLog(index_interval_bytes=0, segment_index_bytes=24)
        tried.fill(8)
        assert [len(segment.index) for segment in tried.log.segments] == [3, 3]
        assert bases(tried.log) == [0, 4]

    def test_before_relative_offsets_are_too_large(self):
        tried = TryLog()
        tried.append(b"v")
        data = build([(None, b"far")])
        batch = parse(data)
        assign(data, batch, 2**32, 0)
        tried.log.append(data, [batch], tried.now)
        assert (bases(tried.log), tried.log.end_offset) == ([0, 2**32], 2**32 + 1)

    def test_changed_settings_are_used(self):
        tried = TryLog()
        tried.fill(3)
        tried.configure(segment_bytes=100)
        tried.fill(2)
        assert bases(tried.log) == [0, 3, 4]


class TestFailedAppend:
    """A failed append changes nothing in memory and on the disk, also after a restart."""

    @pytest.mark.parametrize("error", [{"full": True}, {"full": False}])
    @pytest.mark.parametrize("settings", [{}, {"segment_bytes": 100}])
    @pytest.mark.parametrize("before", [0, 3])
    def test_changes_nothing(self, error, settings, before):
        tried = TryLog(**settings)
        tried.fill(before, producer_id=1, producer_epoch=0, base_sequence=0)
        state = self.state(tried)
        tried.disk.fail("append", **error)
        with pytest.raises(StorageFull if error["full"] else StorageError):
            tried.append(b"refused", epoch=9, producer_id=2, producer_epoch=0, base_sequence=0)
        assert self.state(tried) == state
        tried.append(b"next")
        assert everything(tried.log)[-1][2].value == b"next"
        seen = everything(tried.log)
        assert everything(tried.reopen()) == seen
        assert tried.reports == []

    def state(self, tried):
        log = tried.log
        return (
            log.end_offset, log.size_bytes, log.checkpoints.unscanned, bases(log), log.epochs.entries, log.producers.encode(),
            everything(log), finish(log.reader.searching(None)), tried.disk.digest(),
        )  # fmt: skip

    def test_first_timestamp_cannot_be_read(self):
        tried = TryLog(segment_ms=100)
        tried.append(b"v")
        tried.close()
        tried.reopen()
        tried.disk.fail("read", "*.log")
        with pytest.raises(StorageError):
            tried.append(b"w")
        tried.append(b"w")
        assert tried.log.end_offset == 2


def test_abandoned_log_uses_no_files():
    tried = TryLog(segment_bytes=200)
    tried.fill(5, producer_id=1, producer_epoch=0, base_sequence=0)
    tried.close()
    tried.log.checkpoints.begin()
    tried.log.retention.delete_before(4)
    tried.log.abandon()
    before = tried.disk.digest()
    tried.settle()
    assert tried.disk.digest() == before


def test_abandoned_log_does_not_finish_a_truncation():
    tried = TryLog()
    tried.fill(5)
    tried.log.local.high_watermark = 5
    tried.close()
    tried.log.truncate(2)  # below the recovery point, so it waits for a sync
    tried.log.abandon()
    before = tried.disk.digest()
    tried.settle()
    assert tried.disk.digest() == before


def test_append_stores_leader_epochs():
    tried = TryLog()
    for epoch in (0, 0, 2, 2, 5):
        tried.append(b"v", epoch=epoch)
    assert tried.log.epochs.entries == [(0, 0), (2, 2), (5, 4)]
    assert [tried.log.local.end_offset_for_epoch(epoch) for epoch in range(7)] == [
        (0, 2), (0, 2), (2, 4), (2, 4), (2, 4), (5, 5), (-1, -1),
    ]  # fmt: skip


def test_epoch_without_records_ends_when_an_older_epoch_continues():
    """A broker has led in epoch 2 without an append. Then it follows a leader that has more records of epoch 0."""
    tried = TryLog()
    tried.append(b"a")
    tried.log.epochs.assign(2, 1)
    tried.append(b"b", epoch=0)
    assert tried.log.epochs.entries == [(0, 0)]
