"""Retention by time and size, DeleteRecords and truncation: deleted files, and the log after a crash."""

import pytest

from support.storage.interrupted_logs import recover
from support.storage.logs import FOLDER, Seeded, TryLog, at, everything, offsets
from tautolog.common.steps import finish
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.record import Record


def grown(batches=10, **settings):
    """Two batches of one record in each segment. The batch at offset n has the timestamp 1000 + n."""
    tried = TryLog(**{"segment_bytes": 250, "retention_ms": -1} | settings)
    for number in range(batches):
        tried.append(b"v" * 50, timestamp=1000 + number, producer_id=7, producer_epoch=0, base_sequence=number)
    return tried


def bases(tried):
    assert [int(name[:20]) for name in tried.names(".log")] == [segment.base_offset for segment in tried.log.segments]
    return [segment.base_offset for segment in tried.log.segments]


class TestByTime:
    @pytest.mark.parametrize(
        ("wall_ms", "left"),
        [(1101, [0, 2, 4, 6, 8]), (1102, [2, 4, 6, 8]), (1103, [2, 4, 6, 8]), (1108, [8]), (1109, [8]), (1110, [10])],
    )
    def test_deletes_segments_with_only_old_records(self, wall_ms, left):
        tried = grown(retention_ms=100)
        tried.retain(at(wall_ms))
        assert (bases(tried), tried.log.start_offset, tried.log.end_offset) == (left, left[0], 10)

    def test_keeps_old_segments_after_a_newer_one(self):
        tried = grown(4, retention_ms=100)
        tried.append(b"v" * 50, timestamp=1)
        tried.append(b"v" * 50, timestamp=1)
        tried.retain(at(1102))
        assert bases(tried) == [2, 4]

    @pytest.mark.parametrize("kept_batches", [0, 1])
    def test_missing_records_count_as_written_at_the_last_start(self, kept_batches):
        tried = grown(retention_ms=100)
        tried.close()
        tried.disk.truncate(tried.path(0), kept_batches * tried.disk.size(tried.path(0)) // 2)
        tried.disk.remove(tried.path(0, ".timeindex"))
        recover(tried)
        started_ms = tried.now.wall_ms
        assert finish(tried.log.retention.finding_expired(Expiry(started_ms + 100))) == 0
        assert tried.log.retention.waits_for_gap
        assert finish(tried.log.retention.finding_expired(Expiry(started_ms + 101))) == 10
        assert not tried.log.retention.waits_for_gap

    def test_gap_delays_nothing_while_the_next_segment_is_new(self):
        tried = grown(retention_ms=100)
        tried.close()
        tried.disk.remove(tried.path(0))
        recover(tried)
        assert finish(tried.log.retention.finding_expired(Expiry(1103))) == 0
        assert not tried.log.retention.waits_for_gap

    def test_retention_by_size_removes_a_gap(self):
        tried = grown(retention_ms=100, retention_bytes=300)
        tried.close()
        tried.disk.remove(tried.path(0))
        recover(tried)
        tried.retain(tried.now)
        assert 0 not in bases(tried)

    def test_records_without_timestamps_do_not_expire_with_the_next_segment(self):
        tried = TryLog(retention_ms=100)
        tried.append(b"v", timestamp=-1)
        tried.log.local.roll(tried.now)
        tried.append(b"v", timestamp=1)
        assert tried.retain(tried.now) == 0

    @pytest.mark.parametrize("damage", ["one empty entry", "empty entries", "empty end", "lost end"])
    def test_damaged_time_index_does_not_make_a_segment_older(self, damage):
        """KAFKA-19200: a file system can leave zeros in place of the entries."""
        tried = grown(segment_bytes=500, retention_ms=100, index_interval_bytes=0)
        tried.close()
        path = tried.path(0, ".timeindex")
        right = tried.content(path)
        tried.disk.remove(path)
        wrong = {"one empty entry": bytes(12), "empty entries": bytes(120), "empty end": right + bytes(12)}
        tried.disk.append(path, wrong.get(damage, right[:12]))
        tried.reopen()
        assert tried.retain(at(1103)) == 0
        assert finish(tried.log.reader.searching(1003)).offset == 3
        assert tried.retain(at(1104)) == 1

    def test_record_from_the_future_is_reported_once(self):
        """KAFKA-18929: it keeps all later segments, too, and the disk fills."""
        tried = grown(2, retention_ms=100)
        tried.retain(at(0))
        assert tried.reports == [], "the clock of a producer may be a little ahead"
        tried.append(b"v" * 200, timestamp=10**12)
        tried.fill(3, 200)
        assert [tried.retain(at(10**6)) for _ in range(2)] == [1, 0]
        ((level, text),) = tried.reports
        assert level == "warning"
        assert "from offset 2 on" in text

    def test_without_limit(self):
        tried = grown()
        assert tried.retain(at(10**15)) == 0

    def test_records_without_timestamp_have_the_time_of_their_append(self):
        tried = TryLog(retention_ms=100, now=at(5000))
        tried.append(b"v", timestamp=-1)
        assert (tried.retain(at(5100)), tried.retain(at(5101))) == (0, 1)

    def test_next_offset_is_kept_if_all_records_are_deleted(self):
        tried = grown(retention_ms=100)
        assert tried.retain(at(10**6)) == 5
        assert (tried.log.size_bytes, everything(tried.log), finish(tried.log.reader.searching(None))) == (0, [], None)
        assert tried.retain(at(10**6)) == 0
        assert tried.disk.size(tried.path(10)) == 0
        for lost in (None, f"{FOLDER}/log-checkpoint", tried.path(10)):
            if lost:
                tried.disk.remove(lost)
            tried.reopen()
            assert (tried.log.start_offset, tried.log.end_offset) == (10, 10), lost
            tried.checkpoint()
        assert tried.append(b"v").base_offset == 10


class TestBySize:
    def test_keeps_at_least_the_limit(self):
        tried = grown()
        one = tried.log.segments[0].size
        for limit, left in ((5 * one, 5), (5 * one - 1, 5), (4 * one, 4), (3 * one + 1, 4), (one, 1), (1, 1), (0, 1)):
            tried.configure(retention_bytes=limit)
            tried.retain(at(0))
            assert len(tried.log.segments) == left, limit
        assert (tried.log.size_bytes, tried.log.start_offset) == (0, 10)


def test_cleanup_policy_must_contain_delete():
    tried = grown(retention_ms=1, retention_bytes=0, cleanup_policy=("compact",))
    assert tried.retain(at(10**6)) == 0
    tried.configure(cleanup_policy=("compact", "delete"))
    assert tried.retain(at(10**6)) == 5


@pytest.mark.parametrize(("high_watermark", "left"), [(0, 0), (3, 2), (4, 4), (9, 8), (10, 10)])
def test_records_above_the_high_watermark_are_kept(high_watermark, left):
    tried = grown(retention_ms=1)
    tried.log.local.high_watermark = high_watermark
    finish(tried.log.retention.retaining(at(10**6)))
    assert tried.log.start_offset == left


def test_idle_producers_are_removed():
    tried = grown(producer_id_expiration_ms=500)
    tried.retain(at(1400))
    assert list(tried.log.producers.producers) == [7]
    tried.retain(at(1600))
    assert tried.log.producers.producers == {}


class TestCrash:
    """After a power cut at any time, the log has its old or its new start offset, and no other record is lost."""

    @pytest.mark.slow
    @pytest.mark.parametrize("operation", ["append", "replace", "remove"])
    @pytest.mark.parametrize("after", range(6))
    @pytest.mark.parametrize(
        "act",
        [
            lambda log: finish(log.retention.retaining(at(1106))),
            lambda log: finish(log.retention.retaining(at(10**6))),
            lambda log: log.retention.delete_before(5),
        ],
    )
    def test_during_a_deletion(self, operation, after, act):
        for seed in range(3):
            tried = grown(retention_ms=100)
            tried.log.local.high_watermark = 10
            tried.disk.sync_all()
            seen = everything(tried.log)
            tried.disk.fail(operation, after=after)
            try:
                act(tried.log)
            except StorageError:
                assert (tried.log.start_offset, everything(tried.log)) == (0, seen)
            start = tried.log.start_offset
            assert everything(tried.log) == seen[start:]
            tried.disk.heal()
            tried.disk.sync_all() if seed == 0 else tried.disk.power_cut(Alternating(seed))
            tried.reopen()
            assert tried.log.start_offset in ({start} if seed == 0 else {0, start})
            assert (everything(tried.log), tried.log.end_offset) == (seen[tried.log.start_offset :], 10)
            assert all("producer" in text for _, text in tried.reports), "only their snapshot can be missing"


class Alternating:
    def __init__(self, first):
        self.next = first

    def below(self, bound):
        self.next += 1
        return self.next % bound


class TestDeleteRecords:
    @pytest.mark.parametrize(
        ("offset", "left"), [(1, [0, 2, 4, 6, 8]), (2, [2, 4, 6, 8]), (5, [4, 6, 8]), (9, [8]), (10, [8]), (99, [8])]
    )
    def test_moves_the_start_offset(self, offset, left):
        tried = grown()
        tried.delete_before(offset)
        start = min(offset, 10)
        assert (bases(tried), tried.log.start_offset, tried.log.end_offset) == (left, start, 10)
        assert [record.offset for _, _, record in everything(tried.log)] == list(range(start, 10))
        tried.disk.sync_all()
        tried.disk.power_cut()
        assert tried.reopen().start_offset == start

    def test_never_decreases_the_start_offset(self):
        tried = grown()
        tried.delete_before(5)
        tried.delete_before(3)
        assert tried.log.start_offset == 5

    def test_offset_within_a_batch(self):
        tried = TryLog()
        tried.append(b"a", b"b", b"c", timestamp=5)
        tried.delete_before(1)
        assert offsets(tried.log.reader.read(1, 100, 10, at_least_one=True)) == [(0, 2)]
        assert [record.value for record in tried.log.reader.records(tried.log.start_offset)] == [b"b", b"c"]
        assert finish(tried.log.reader.searching(0)).offset == finish(tried.log.reader.searching(None)).offset == 1

    def test_all_records_of_an_unsynced_log(self):
        """The start offset is durable, but the batches below it are not. The next offset is still the start offset."""
        tried = grown(segment_bytes=10_000)
        tried.delete_before(10)
        tried.disk.begin_sync().run()
        tried.disk.truncate(tried.path(0), 0)
        tried.reopen()
        assert (tried.log.start_offset, tried.log.end_offset) == (10, 10)
        assert tried.append(b"v").base_offset == 10

    def test_epochs_begin_with_the_last_deleted_record(self):
        tried = TryLog()
        for epoch in range(4):
            tried.append(b"v", epoch=epoch)
        tried.delete_before(2)
        assert tried.log.epochs.entries == [(1, 1), (2, 2), (3, 3)]
        assert tried.reopen().epochs.entries == [(1, 1), (2, 2), (3, 3)]
        assert [tried.log.local.end_offset_for_epoch(epoch) for epoch in range(3)] == [(0, 2), (1, 2), (2, 3)]

    def test_retention_deletes_segments_below_the_start(self):
        tried = grown(cleanup_policy=("compact",))
        tried.delete_before(5)
        tried.append(b"x")
        assert tried.retain(at(0)) == 0


class TestTruncate:
    @pytest.mark.parametrize("offset", range(11))
    @pytest.mark.parametrize("checkpoint", [None, 4, 10])
    def test_removes_later_records(self, offset, checkpoint):
        tried = grown(0)
        for number in range(10):
            tried.append(
                b"v" * 50,
                timestamp=1000 + number,
                epoch=number // 3,
                producer_id=7,
                producer_epoch=0,
                base_sequence=number,
            )
            if number + 1 == checkpoint:
                tried.checkpoint()
        tried.truncate(offset)
        for _ in range(2):
            assert (tried.log.end_offset, [record.offset for _, _, record in everything(tried.log)]) == (
                offset,
                list(range(offset)),
            )
            assert tried.log.epochs.entries == [(epoch, 3 * epoch) for epoch in range(4) if 3 * epoch < offset]
            known = tried.log.producers.producers.get(7)
            assert (known.last_sequence if known else -1) == offset - 1
            newest = finish(tried.log.reader.searching(None))
            assert (newest and newest.offset) == (offset - 1 if offset else None)
            assert tried.log.high_watermark <= offset
            if offset < 10:
                tried.disk.power_cut()
            tried.reopen()
        assert tried.append(b"next", epoch=5).base_offset == offset
        assert finish(tried.log.reader.searching(1000)).offset == 0
        assert tried.reports == []

    def test_removes_whole_batches(self):
        tried = TryLog()
        tried.append(b"a", b"b")
        tried.append(b"c", b"d", b"e")
        tried.truncate(3)
        assert tried.log.end_offset == 2

    def test_never_below_the_start_offset(self):
        tried = TryLog()
        tried.append(b"a", b"b", b"c", b"d")
        tried.delete_before(2)
        tried.truncate(1)
        assert (tried.log.start_offset, tried.log.end_offset) == (2, 2)
        tried.append(b"x", b"y")
        assert [record.offset for _, _, record in everything(tried.reopen())] == [2, 3]

    def test_readers_get_the_new_records(self):
        tried = TryLog()
        tried.fill(6, size=50)
        one = tried.log.size_bytes // 6
        assert offsets(tried.log.reader.read(0, 2 * one, 10, at_least_one=True)) == [(0, 0), (1, 1)]
        tried.truncate(1)
        for value in (b"x" * 500, b"y"):
            tried.append(value)
        assert offsets(tried.log.reader.read(2, 1000, 10, at_least_one=True)) == [(2, 2)]

    @pytest.mark.parametrize("operation", ["append", "replace", "remove", "truncate", "read"])
    @pytest.mark.parametrize("after", range(10))
    def test_disk_error_leaves_a_valid_log(self, operation, after):
        tried = grown()
        tried.checkpoint()
        seen = everything(tried.log)
        tried.disk.fail(operation, after=after)
        try:
            tried.truncate(3)
            done = not tried.reports
        except StorageError:
            done = False
        tried.disk.heal()
        end = tried.log.end_offset
        assert 3 <= end <= 10
        assert end == 3 or not done
        assert everything(tried.log) == seen[:end]
        tried.disk.power_cut()
        assert everything(tried.reopen()) == seen[: tried.log.end_offset]
        tried.truncate(3)
        tried.append(b"next")
        assert [record.offset for _, _, record in everything(tried.reopen())] == [0, 1, 2, 3]


class TestRestart:
    """A replica removes all records if its log ends before the log of the leader begins."""

    def test_log_is_empty_and_has_the_new_start(self):
        tried = grown()
        tried.checkpoint()
        called = []
        tried.log.restarts.restart_at(50, lambda: called.append(tried.names(".log")))
        assert (tried.log.start_offset, tried.log.end_offset, tried.log.size_bytes) == (50, 50, 0)
        assert (tried.log.epochs.entries, tried.log.producers.producers, called) == ([], {}, [])
        tried.settle()
        assert called == [[]]
        for _ in range(2):
            assert (tried.log.start_offset, tried.log.end_offset, everything(tried.log)) == (50, 50, [])
            tried.reopen()
        assert tried.append(b"v", epoch=3).base_offset == 50
        assert len(everything(tried.reopen())) == 1
        assert tried.reports == []

    @pytest.mark.parametrize("seed", range(40))
    def test_power_cut_leaves_the_old_log_or_the_new_one(self, seed):
        tried = grown()
        tried.checkpoint()
        old = everything(tried.log)
        tried.log.restarts.restart_ahead(50)
        if seed % 2:
            tried.append(b"new")  # behind the old end: it need not wait
        if seed % 4 > 1:
            tried.settle()
        tried.disk.power_cut(Seeded(seed))
        tried.reopen()
        if tried.log.start_offset == 0:
            assert everything(tried.log) == old
        else:
            assert tried.log.start_offset == 50
            assert [record.value for _, _, record in everything(tried.log)] in ([], [b"new"])


def test_truncation_removes_index_entries():
    tried = TryLog(index_interval_bytes=150)
    for number in range(20):
        tried.append(Record(0, 1000 + number * 7 % 20, None, b"v" * 50))
    tried.close()
    tried.truncate(13)
    kept = tried.log.segments[0].index.entries, tried.log.segments[0].times.entries, tried.log.segments[0].largest
    tried.log.segments[0].rebuild("tried")
    assert (
        tried.log.segments[0].index.entries,
        tried.log.segments[0].times.entries,
        tried.log.segments[0].largest,
    ) == kept


def test_deletion_does_not_cancel_a_checkpoint_that_waits_for_its_sync():
    tried = grown()
    tried.log.local.high_watermark = 10
    tried.log.checkpoints.begin()
    tried.delete_before(4)
    assert (tried.log.checkpoints.recovery_point, tried.log.checkpoints.unscanned) == (10, 0)
    tried.disk.power_cut()
    assert [record.offset for *_, record in everything(tried.reopen())] == [4, 5, 6, 7, 8, 9]
    assert (tried.reports, list(tried.log.producers.producers)) == ([], [7])
