"""The cleaner keeps the last record of each key at its offset. A crash at any time loses none of them."""

import random

import pytest

from support.sizes import sweep
from support.storage.logs import FOLDER, TryLog, at, compact_some, compressed, everything, sealed
from tautolog.common.steps import finish
from tautolog.core.log.compaction import cleaner as compaction
from tautolog.core.log.compaction.rewriting import emptied
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.batch import check, parse
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker, read_end_marker
from tautolog.protocol.records.record import Record, batch_records

COMPACT = {
    "cleanup_policy": ("compact",),
    "min_cleanable_dirty_ratio": 0.0,
    "segment_bytes": 400,
    "index_interval_bytes": 0,
}
HOUR = 3_600_000


def compacting(**settings):
    return TryLog(**COMPACT | settings)


def keyed(key, value=b"v" * 50):
    return (key, value)


def clean(tried, wall_ms=2000):
    """Run a whole round and return the number of steps."""
    slices = 1
    while tried.compact(at(wall_ms), budget_bytes=1):
        slices += 1
    return slices


def kept(tried):
    return [(record.offset, record.key) for _, _, record in everything(tried.log)]


def roll(tried, **fields):
    """Fill the active segment, so that the cleaner may process all earlier ones."""
    tried.append(keyed(b"filler", b"v" * 400), **fields)
    tried.append(keyed(b"active", b"v"))


def test_last_record_of_each_key_keeps_its_offset():
    tried = compacting()
    for key in (b"a", b"b", b"a", b"c", b"b", b"a"):
        tried.append(keyed(key))
    roll(tried)
    clean(tried)
    assert kept(tried) == [(3, b"c"), (4, b"b"), (5, b"a"), (6, b"filler"), (7, b"active")]
    assert (tried.log.start_offset, tried.log.end_offset) == (0, 8)
    before = kept(tried)
    assert (kept_after_restart(tried), tried.reports) == (before, [])
    tried.append(keyed(b"a"))
    assert tried.log.end_offset == 9


def kept_after_restart(tried):
    tried.reopen()
    return kept(tried)


def test_batch_loses_only_old_records():
    tried = compacting()
    tried.append(keyed(b"a"), keyed(b"b"), keyed(b"a"), keyed(b"c"))
    tried.append(keyed(b"c"))
    roll(tried)
    clean(tried)
    assert kept(tried)[:3] == [(1, b"b"), (2, b"a"), (4, b"c")]
    batch, buffer = next(tried.log.reader.batches(0))
    assert (batch.base_offset, batch.last_offset, batch.record_count) == (0, 3, 2)
    assert check(buffer, batch.position, batch)


def test_records_keep_headers_and_timestamps():
    tried = compacting()
    record = Record(0, 1234, b"k", b"v", [("h", b"x"), ("n", None)])
    tried.append(keyed(b"a"), record, Record(0, 1000, b"a", b"w"))
    roll(tried)
    clean(tried)
    assert [found for _, _, found in everything(tried.log)][:2] == [
        record._replace(offset=1),
        Record(2, 1000, b"a", b"w"),
    ]
    assert finish(tried.log.reader.searching(None))[:2] == (1234, 1)


def test_records_without_key_are_removed():
    tried = compacting()
    tried.append(b"no key", keyed(b"a"))
    roll(tried)
    clean(tried)
    assert kept(tried)[0] == (1, b"a")


def test_compressed_batches_stay_compressed():
    tried = compacting()
    tried.append(keyed(b"a"), keyed(b"b"), keyed(b"b"), change=compressed)
    tried.append(keyed(b"a"))
    roll(tried)
    clean(tried)
    assert kept(tried)[:2] == [(2, b"b"), (3, b"a")]
    assert [batch.compression for batch, _ in tried.log.reader.batches(0)][:2] == [Codec.zstd, Codec.uncompressed]


class TestNeverChanged:
    def test_compressed_records_that_cannot_be_read(self):
        tried = compacting()
        tried.append(keyed(b"a"))
        tried.append(keyed(b"b"), change=lambda data: sealed(compressed(data)[:-1] + b"?"))
        tried.append(keyed(b"a"))
        roll(tried)
        clean(tried)
        assert [batch.base_offset for batch, _ in tried.log.reader.batches(0)][:2] == [1, 2]

    def test_the_active_segment(self):
        tried = compacting(segment_bytes=10_000)
        for _ in range(5):
            tried.append(keyed(b"a"))
        assert clean(tried) == 1
        assert len(kept(tried)) == 5

    def test_records_above_the_high_watermark(self):
        tried = compacting(segment_bytes=100)
        for _ in range(3):
            tried.append(keyed(b"a"))
        tried.checkpoint()
        for _ in range(2):
            tried.append(keyed(b"a"))
        while compact_some(tried.log, at(2000)):
            tried.settle()
        assert kept(tried) == [(1, b"a"), (2, b"a"), (3, b"a"), (4, b"a")]

    def test_records_younger_than_the_minimum_lag(self):
        tried = compacting(segment_bytes=100, min_compaction_lag_ms=500)
        for timestamp in (1000, 1100, 1600, 1700):
            tried.append(keyed(b"a"), timestamp=timestamp)
        clean(tried, wall_ms=1700)
        assert kept(tried) == [(1, b"a"), (2, b"a"), (3, b"a")]

    def test_discarded_segment_does_not_count_as_young(self):
        tried = compacting(segment_bytes=100, min_compaction_lag_ms=500)
        tried.append(keyed(b"a"), timestamp=-1, change=lambda data: emptied(parse(data)))
        for _ in range(3):
            tried.append(keyed(b"a"))
        clean(tried)
        assert kept(tried) == [(2, b"a"), (3, b"a")]

    def test_logs_with_another_policy(self):
        tried = compacting(cleanup_policy=("delete",), segment_bytes=100)
        for _ in range(4):
            tried.append(keyed(b"a"))
        assert clean(tried) == 1
        assert len(kept(tried)) == 4

    def test_last_sequence_of_a_producer(self):
        tried = compacting()
        for sequence in range(3):
            tried.append(keyed(b"a"), producer_id=7, producer_epoch=1, base_sequence=sequence)
        tried.append(keyed(b"a"))
        roll(tried)
        known = tried.log.producers.producers[7].batches[-1]
        clean(tried)
        assert kept(tried)[0] == (3, b"a")
        empty = tried.log.reader.batch_at(2)
        assert (empty.record_count, empty.producer_id, empty.producer_epoch, empty.last_sequence) == (0, 7, 1, 2)
        tried.close()
        for name in tried.names(".snapshot"):
            tried.disk.remove(f"{FOLDER}/{name}")
        assert tried.reopen().producers.producers[7].batches == [known]

    def test_last_offset_of_a_rewritten_segment(self):
        tried = compacting()
        for _ in range(3):
            tried.append(keyed(b"a"))
        tried.append(keyed(b"filler", b"v" * 400))
        tried.append(keyed(b"a"))
        tried.append(keyed(b"filler", b"v" * 400))
        tried.append(keyed(b"b"))
        clean(tried)
        first = tried.log.segments[0]
        last = [
            batch for batch, _ in tried.log.reader.batches(0) if batch.base_offset < tried.log.segments[1].base_offset
        ][-1]
        assert (first.base_offset, last.next_offset, last.record_count) == (0, tried.log.segments[1].base_offset, 0)


class TestTombstones:
    def grown(self):
        tried = compacting(delete_retention_ms=HOUR)
        tried.append(keyed(b"a"), keyed(b"b"))
        tried.append((b"a", None))
        roll(tried)
        return tried

    def test_stay_until_the_delete_horizon(self):
        tried = self.grown()
        clean(tried, wall_ms=10_000)
        assert kept(tried)[:2] == [(1, b"b"), (2, b"a")]
        assert tried.log.reader.batch_at(2).delete_horizon_ms == 10_000 + HOUR
        assert next(tried.log.reader.records(2)).timestamp == 1000

    @pytest.mark.parametrize(("later", "left"), [(HOUR - 1, True), (HOUR, False)])
    def test_are_removed_after_the_delete_horizon(self, later, left):
        tried = self.grown()
        clean(tried, wall_ms=10_000)
        roll(tried)
        clean(tried, wall_ms=10_000 + later)
        assert ((2, b"a") in kept(tried)) == left
        assert (1, b"b") in kept(tried)
        assert (0, b"a") not in kept(tried)

    def test_are_removed_at_once_if_a_later_record_has_the_key(self):
        tried = self.grown()
        tried.append(keyed(b"a"))
        roll(tried)
        clean(tried)
        assert (2, b"a") not in kept(tried)


def transaction(tried, key, kind, producer_id=7, epoch=0, later_epoch=None, value=b"v"):
    """Append a record and the end of its transaction."""
    fields = {"producer_id": producer_id, "producer_epoch": epoch, "base_sequence": tried.log.end_offset}
    tried.append(keyed(key, value), **fields, transactional=True)
    later = epoch if later_epoch is None else later_epoch
    tried.append_data(build_end_marker(EndMarker(kind, 0), timestamp=1, producer_id=producer_id, producer_epoch=later))


class TestTransactions:
    """Transactions with one record, which has the key a. Each marker begins a new epoch."""

    def log(self, *kinds):
        tried = compacting(delete_retention_ms=HOUR)
        for epoch, kind in enumerate(kinds):
            transaction(tried, b"a", kind, epoch=epoch, later_epoch=epoch + 1)
        return tried

    def clean(self, tried, wall_ms):
        """Return the offsets of the records a and of the markers after a round."""
        roll(tried)
        clean(tried, wall_ms)
        markers = [batch.base_offset for batch, _ in tried.log.reader.batches(0) if batch.is_control]
        return [offset for offset, key in kept(tried) if key == b"a"], markers

    def test_marker_stays_for_some_time_after_the_records(self):
        tried = self.log(*[ControlType.COMMIT] * 3)
        assert self.clean(tried, 2000) == ([4], [1, 3, 5])
        assert self.clean(tried, 3000) == ([4], [1, 3, 5])
        assert tried.log.reader.batch_at(1).delete_horizon_ms == 3000 + HOUR
        assert self.clean(tried, 3000 + HOUR - 1) == ([4], [1, 3, 5])
        assert self.clean(tried, 3000 + HOUR) == ([4], [5])

    def test_aborted_records_are_removed_before_their_marker(self):
        tried = self.log(ControlType.ABORT, ControlType.COMMIT)
        assert self.clean(tried, 2000) == ([2], [1, 3])
        assert len(tried.log.producers.aborted) == 1  # a consumer that has read the records will find the marker
        assert self.clean(tried, 3000) == ([2], [1, 3])
        assert tried.log.producers.aborted == []
        tried.reopen()
        assert tried.log.producers.aborted == []
        assert self.clean(tried, 3000 + HOUR) == ([2], [3])

    def test_same_batches_stay_as_in_apache_kafka(self):
        """The offsets were read from the files of Apache Kafka 4.3.0 after the same transactions."""
        tried = compacting(delete_retention_ms=HOUR, segment_bytes=5000)
        commit, abort = ControlType.COMMIT, ControlType.ABORT
        for key, kind in ((b"a", commit), (b"a", abort), (b"a", commit), (b"b", abort)):
            transaction(tried, key, kind)
        for kind in (commit, abort):
            transaction(tried, b"c", kind, producer_id=8)
        transaction(tried, b"d", commit)
        seen = []
        for wall_ms in (2000, 3000, 3000 + HOUR):
            tried.append(keyed(b"filler", b"v" * 5000))
            tried.append(keyed(b"active", b"v" * 5000))
            clean(tried, wall_ms)
            seen.append([batch.base_offset for batch, _ in tried.log.reader.batches(0) if batch.base_offset < 14])
        assert seen == [[1, 3, 4, 5, 7, 8, 9, 10, 11, 12, 13]] * 2 + [[4, 5, 8, 9, 10, 11, 12, 13]]

    def test_key_of_an_aborted_record_keeps_its_last_committed_value(self):
        tried = self.log(ControlType.COMMIT, ControlType.ABORT)
        assert self.clean(tried, 2000) == ([0], [1, 3])

    def test_record_with_the_key_of_a_marker_does_not_replace_it(self):
        """KAFKA-14055."""
        tried = self.log(ControlType.COMMIT, ControlType.ABORT)
        tried.append(*[keyed(key) for offset, key in kept(tried) if offset in {1, 3}])
        assert self.clean(tried, 2000) == ([0], [1, 3])

    def test_last_marker_keeps_the_epoch_of_its_producer(self):
        tried = self.log(ControlType.ABORT)
        for wall_ms in (2000, 3000, 3000 + HOUR):
            assert self.clean(tried, wall_ms) == ([], [1])
        for name in tried.names(".snapshot"):
            tried.disk.remove(f"{FOLDER}/{name}")
        assert tried.reopen().producers.producers[7].epoch == 1

    def test_marker_stays_while_a_snapshot_has_the_open_transaction(self):
        """An unclean leader election can truncate the log so far that it needs this snapshot."""
        tried = compacting(delete_retention_ms=0)
        tried.append(keyed(b"a"), producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
        tried.checkpoint()
        tried.append_data(
            build_end_marker(EndMarker(ControlType.COMMIT, 0), timestamp=1, producer_id=7, producer_epoch=0)
        )
        tried.append(keyed(b"a"))
        finish(tried.log.producers.expiring(Expiry(10 * HOUR), HOUR))
        for wall_ms in (2000, 3000, 4000):
            assert self.clean(tried, wall_ms) == ([2], [1])
        assert tried.log.checkpoints.producers_at(3).last_stable_offset(3) == 3

    def test_marker_of_a_removed_producer_is_removed(self):
        tried = self.log(ControlType.ABORT)
        for wall_ms in (2000, 3000):
            self.clean(tried, wall_ms)
        finish(tried.log.producers.expiring(Expiry(10 * HOUR), HOUR))
        tried.checkpoint()
        assert self.clean(tried, 3000 + HOUR) == ([], [])


class TestRounds:
    def test_start_only_if_enough_is_dirty(self):
        tried = compacting(min_cleanable_dirty_ratio=0.5, segment_bytes=250)
        for _ in range(20):
            tried.append(keyed(b"a"))
        clean(tried)
        size = tried.log.size_bytes
        tried.configure(min_cleanable_dirty_ratio=0.9)
        for number in range(4):
            tried.append(keyed(b"%d" % number))
        clean(tried)
        assert tried.log.size_bytes > size
        assert len(kept(tried)) > 5

    def test_start_after_the_maximum_lag(self):
        tried = compacting(min_cleanable_dirty_ratio=1.0, max_compaction_lag_ms=500, segment_ms=10**9)
        for _ in range(8):
            tried.append(keyed(b"a"))
        clean(tried, wall_ms=1500)
        assert len(kept(tried)) == 8
        clean(tried, wall_ms=1501)
        assert len(kept(tried)) < 8

    def test_small_segments_are_merged(self):
        tried = compacting()
        for number in range(40):
            tried.append(keyed(b"%d" % (number % 3)))
        before = len(tried.log.segments)
        clean(tried)
        roll(tried)
        clean(tried)
        assert len(tried.log.segments) < before / 2
        assert len(tried.names(".log")) == len(tried.log.segments)
        assert all(segment.size <= 500 for segment in tried.log.segments)

    def test_write_nothing_if_no_record_can_be_removed(self):
        tried = compacting(segment_bytes=600)
        tried.append(keyed(b"a", b"v" * 500))
        tried.append(keyed(b"b", b"v" * 500))
        tried.append(keyed(b"c"))
        tried.checkpoint()
        content = {name: tried.content(f"{FOLDER}/{name}") for name in tried.names(".log")}
        clean(tried)
        assert {name: tried.content(f"{FOLDER}/{name}") for name in tried.names(".log")} == content

    def test_do_not_write_a_segment_again_for_its_empty_last_batch(self):
        """KAFKA-12889: such a segment was copied in each round."""
        tried = compacting()
        tried.append(keyed(b"a", b"v" * 200))
        tried.append(keyed(b"b"))
        tried.append(keyed(b"b", b"v" * 300))
        roll(tried)
        clean(tried)
        first, cleaned_to = tried.log.segments[0], tried.cleaned_to()
        assert tried.log.reader.batch_at(1).record_count == 0
        roll(tried)
        clean(tried)
        assert tried.cleaned_to() > cleaned_to
        assert tried.log.segments[0] is first

    @pytest.mark.parametrize(
        "change", [{"cleanup_policy": ("delete",)}, {"min_compaction_lag_ms": HOUR}, {"delete_retention_ms": HOUR}]
    )
    @pytest.mark.parametrize("file", [".cleaned", ".swap"])
    def test_remove_nothing_by_configs_that_have_changed(self, change, file):
        """KAFKA-12840: an operator who has compacted the wrong topic takes the config back, while a round runs."""
        tried = compacting(delete_retention_ms=0)
        for _ in range(20):
            tried.append(keyed(b"a"))
        tried.append(keyed(b"deleted", None))
        roll(tried)
        while not tried.names(file):
            assert tried.compact(at(2000), budget_bytes=1)
        tried.configure(**change)
        before = kept(tried)
        clean(tried)
        assert kept(tried) == before
        assert tried.log.reader.batch_at(20).delete_horizon_ms is None
        assert not tried.names(".cleaned") + tried.names(".swap")

    def test_that_ends_within_a_segment_keeps_its_aborted_records_hidden(self, monkeypatch):
        """KAFKA-13727."""
        monkeypatch.setattr(NodeLimits, "cleaner_keys", 1)
        tried = compacting(segment_bytes=900, delete_retention_ms=0)
        for key, kind in ((b"a", "COMMIT"), (b"b", "COMMIT"), (b"a", "ABORT"), (b"c", "COMMIT")):
            transaction(tried, key, ControlType[kind])
        roll(tried)
        for wall_ms in (2000, 3000, 4000, 5000):
            clean(tried, wall_ms)
            log = tried.reopen()
            visible = [
                one for one, _ in log.reader.batches(0) if not one.is_control and not log.producers.was_aborted(one)
            ]
            assert [batch.base_offset for batch in visible if batch.record_count] == [0, 2, 6, 8, 9]

    def test_many_keys_need_several_rounds(self, monkeypatch):
        monkeypatch.setattr(NodeLimits, "cleaner_keys", 3)
        tried = compacting()
        for number in range(30):
            tried.append(keyed(b"%d" % (number % 10)))
        roll(tried)
        rounds = 0
        while tried.cleaned_to() < tried.log.segments[-1].base_offset:
            clean(tried)
            rounds += 1
        assert rounds > 3
        assert kept(tried) == [(20 + n, b"%d" % n) for n in range(10)] + [(30, b"filler"), (31, b"active")]

    def test_key_counts_once_for_the_limit_of_a_round(self, monkeypatch):
        monkeypatch.setattr(NodeLimits, "cleaner_keys", 4)
        tried = compacting()
        tried.append(keyed(b"a"), keyed(b"b"))
        tried.append(keyed(b"a"), keyed(b"b"), keyed(b"c"))
        roll(tried)
        clean(tried)
        assert tried.cleaned_to() >= 5

    def test_log_accepts_appends_during_a_round(self):
        tried = compacting()
        for number in range(40):
            tried.append(keyed(b"%d" % (number % 3)))
        slices = 0
        while tried.compact(at(2000), budget_bytes=1):
            slices += 1
            tried.append(keyed(b"meanwhile %d" % slices))
            assert tried.log.reader.read(tried.log.end_offset - 1, 1, 10**6, at_least_one=True)
            if slices == 30:
                break
        assert slices > 3
        assert kept_after_restart(tried)[-1] == (tried.log.end_offset - 1, b"meanwhile %d" % slices)

    @pytest.mark.parametrize("act", ["truncate", "delete", "retain", "close"])
    @pytest.mark.parametrize("slices", [1, 5, 20])
    def test_stop_if_segments_are_removed(self, act, slices):
        tried = compacting(retention_ms=100, cleanup_policy=("compact", "delete"))
        for number in range(40):
            tried.append(keyed(b"%d" % (number % 3)), timestamp=1000 + number)
        for _ in range(slices):
            tried.compact(at(1000), budget_bytes=1)
        {
            "truncate": lambda: tried.truncate(5),
            "delete": lambda: tried.delete_before(35),
            "retain": lambda: tried.retain(at(1130)),
            "close": tried.close,
        }[act]()
        assert not any(name.endswith((".cleaned", ".swap")) for name in tried.names())
        seen = kept(tried)
        assert kept_after_restart(tried) == seen
        while tried.compact(at(1000)):
            pass
        assert len(kept(tried)) <= len(seen)

    def test_the_round_of_a_crashed_process_changes_no_file_when_it_is_collected(self):
        tried = compacting()
        for number in range(40):
            tried.append(keyed(b"%d" % (number % 3)))
        while not tried.names(".cleaned"):
            assert tried.compact(at(1000), budget_bytes=1)
        tried.log.compaction._round.steps.close()  # as the garbage collector does
        assert tried.names(".cleaned")


class TestCrash:
    """After a crash at any time, the log has at least the last record of each key."""

    @pytest.mark.quick("True-3-remove")
    @pytest.mark.parametrize("operation", ["append", "rename", "remove", "replace"])
    @pytest.mark.parametrize("after", range(10))
    @pytest.mark.parametrize("cut", [False, True])
    def test_at_any_write(self, operation, after, cut):
        tried = compacting()
        for number in range(30):
            tried.append(keyed(b"%d" % (number % 4)))
        tried.checkpoint()
        values = {record.key: record for _, _, record in everything(tried.log)}
        tried.disk.fail(operation, f"{FOLDER}/*", after=after)
        while tried.compact(at(2000)):
            pass
        tried.disk.heal()
        assert {record.key: record for _, _, record in everything(tried.log)} == values
        if cut:
            tried.disk.power_cut(Coin(after))
        seen = everything(tried.reopen())
        assert {record.key: record for _, _, record in seen} == values
        assert [record.offset for _, _, record in seen] == sorted({record.offset for _, _, record in seen})
        assert tried.log.end_offset == 30
        while tried.compact(at(2000)):
            pass
        assert {record.key: record for _, _, record in everything(tried.log)} == values
        assert not any(name.endswith((".cleaned", ".swap")) for name in tried.names())

    @sweep()
    @pytest.mark.slow
    @pytest.mark.parametrize("seed", range(8))
    def test_committed_records_of_transactions(self, seed):
        """A consumer sees the last committed value of each key after every round. Some rounds are cut short by a power cut."""
        chance = random.Random(seed)
        tried = compacting(delete_retention_ms=0)
        values = {}
        for number in range(60):
            producer = chance.randrange(3)
            kind = chance.choice(list(ControlType))
            key, value = b"%d" % chance.randrange(4), b"%d" % number
            transaction(tried, key, kind, producer, number, number + 1, value=value)
            if kind is ControlType.COMMIT:
                values[key] = value
            if number % 6 == 5:
                tried.checkpoint()
                calls = chance.randrange(30)
                tried.cut_short(calls, seed, lambda wall_ms=1000 * number: clean(tried, wall_ms))
                assert committed(tried.log) == values
        for wall_ms in range(10**6, 10**6 + 8):
            roll(tried)
            clean(tried, wall_ms)
        assert committed(tried.log) == values | {b"filler": b"v" * 400, b"active": b"v"}
        markers = [batch for batch, _ in tried.log.reader.batches(0) if batch.is_control]
        assert len(markers) < 20

    def test_full_disk(self):
        tried = compacting()
        for number in range(30):
            tried.append(keyed(b"%d" % (number % 4)))
        tried.checkpoint()
        tried.disk.capacity = tried.disk.used_bytes + 10
        assert not tried.compact(at(2000))
        assert "No space left" in tried.reports[0][1]
        assert tried.names(".cleaned") == []
        tried.disk.capacity = None
        clean(tried)
        assert len(kept(tried)) < 10

    def test_damaged_batches_stop_the_cleaner(self):
        tried = compacting()
        for number in range(30):
            tried.append(keyed(b"%d" % (number % 4)))
        tried.checkpoint()
        names = tried.names(".log")
        tried.disk.rot(tried.path(0), 100)
        for _ in range(3):
            assert not tried.compact(at(2000))
        assert [text.split(": ")[1] for _, text in tried.reports] == ["compaction stopped"] * 3
        assert tried.names(".log")[:1] == names[:1]
        with pytest.raises(StorageError):
            tried.disk.read(f"{FOLDER}/00000000000000000000.log.cleaned", 0, 1)


def committed(log):
    """The last value of each key for a consumer with the isolation level read_committed."""
    ended = sorted(log.producers.aborted_between(0, log.end_offset), key=lambda one: one.first_offset)
    aborted, values = set(), {}
    for batch, buffer in log.reader.batches(0):
        while ended and ended[0].first_offset <= batch.last_offset:
            aborted.add(ended.pop(0).producer_id)
        if batch.is_control:
            if any(read_end_marker(record).type is ControlType.ABORT for record in batch_records(buffer, batch)):
                aborted.discard(batch.producer_id)
        elif batch.producer_id not in aborted:
            values.update({record.key: record.value for record in batch_records(buffer, batch)})
    return values


class Coin:
    def __init__(self, first):
        self.next = first

    def below(self, bound):
        self.next += 1
        return self.next * 7 % 11 % bound


def test_batch_without_records_is_valid():
    tried = TryLog()
    batch = tried.append(b"v", producer_id=3, producer_epoch=1, base_sequence=4)
    data = compaction.emptied(batch)
    empty = parse(data)
    assert (empty.size, empty.record_count, empty.base_offset, empty.last_offset) == (61, 0, 0, 0)
    assert check(data, 0, empty)
