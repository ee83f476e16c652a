"""Recovery after a crash: removed data, kept data, log lines, and the amount of scanned data."""

import contextlib

import pytest

from support.storage.logs import FOLDER, TryLog, everything
from tautolog.common.steps import finish
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.checkpoints.recovery_work import BATCH_COST
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.protocol.records.record import build


def grown(batches=10, *, checkpoint=None, **settings):
    """Batches of one record from one producer. The second epoch begins at offset 5. `checkpoint` batches are synced."""
    tried = TryLog(**{"index_interval_bytes": 300, "segment_bytes": 10_000} | settings)
    for number in range(batches):
        tried.append(
            b"v" * 50, epoch=number // 5, producer_id=7, producer_epoch=0, base_sequence=number, timestamp=1000 + number
        )
        if number + 1 == checkpoint:
            tried.checkpoint()
    return tried


def state(log):
    for segment in log.segments:
        segment.load()
    return (
        log.start_offset, log.end_offset, log.size_bytes, everything(log), log.epochs.entries, log.producers.encode(),
        [(segment.base_offset, segment.index.entries, segment.times.entries, segment.largest) for segment in log.segments],
    )  # fmt: skip


def second_of(data):
    """Positions of batch boundaries in a file of equal batches."""
    return int.from_bytes(data[8:12], "big") + 12


class TestKilled:
    """After kill -9, all data is in the files, but the new process does not know whether it is durable."""

    @pytest.mark.parametrize("checkpoint", [None, 1, 5, 10])
    @pytest.mark.parametrize("settings", [{}, {"segment_bytes": 350}, {"index_interval_bytes": 0}])
    def test_restart_restores_the_log(self, checkpoint, settings):
        tried = grown(checkpoint=checkpoint, **settings)
        known = state(tried.log)
        assert state(tried.reopen()) == known
        assert tried.reports == []
        assert tried.log.high_watermark == (checkpoint or 0)

    @pytest.mark.parametrize(("checkpoint", "scanned"), [(None, 10), (4, 6), (10, 0)])
    def test_restart_scans_only_data_after_the_checkpoint(self, checkpoint, scanned):
        tried = grown(checkpoint=checkpoint)
        size = tried.log.size_bytes // 10
        tried.reopen()
        assert (tried.log.checkpoints.unscanned, tried.log.checkpoints.recovery_point) == (
            scanned * (size + BATCH_COST),
            checkpoint or 0,
        )

    def test_next_sync_covers_data_of_the_old_process(self):
        tried = grown(checkpoint=4, segment_bytes=350)
        tried.reopen()
        known = state(tried.log)
        assert tried.disk.dirty
        tried.disk.sync_all()
        tried.disk.power_cut()
        assert state(tried.reopen()) == known

    def test_log_accepts_appends_after_a_restart(self):
        tried = grown(checkpoint=4, segment_bytes=350)
        tried.reopen()
        tried.append(b"next", epoch=2)
        assert [record.offset for _, _, record in everything(tried.reopen())] == list(range(11))
        assert tried.log.epochs.entries == [(0, 0), (1, 5), (2, 10)]


class TestClosed:
    @pytest.mark.parametrize("settings", [{}, {"segment_bytes": 350}])
    def test_restart_scans_nothing(self, settings):
        tried = grown(**settings)
        tried.close()
        known = state(tried.log)
        tried.disk.power_cut()
        tried.disk.fail("read", "*.log", times=-1)
        tried.reopen()
        tried.disk.heal()
        assert (tried.log.checkpoints.unscanned, tried.log.high_watermark, tried.reports) == (0, 10, [])
        assert state(tried.log) == known


TAILS = {
    "garbage": lambda _: b"\x8f\x13garbage" * 20,
    "a few bytes": lambda _: b"\x01\x02\x03",
    "zeros": lambda _: bytes(5000),
    "half a batch": lambda good: good[: len(good) // 2],
    "a header": lambda good: good[:61],
    "a batch with a wrong checksum": lambda good: good[:-1] + b"\xff",
    "a batch of another format": lambda good: good[:16] + b"\1" + good[17:],
    "an older batch": lambda good: good,
}


class TestInvalidEnd:
    """Recovery removes all bytes after the last valid batch, and reports their position in one line."""

    @pytest.mark.parametrize("tail", TAILS.values(), ids=TAILS)
    @pytest.mark.parametrize("checkpoint", [None, 3, 10])
    def test_is_removed(self, tail, checkpoint):
        tried = grown(checkpoint=checkpoint)
        known, size = state(tried.log), tried.disk.size(tried.path(0))
        good = tried.content(tried.path(0))[: second_of(tried.content(tried.path(0)))]
        junk = tail(good)
        tried.disk.append(tried.path(0), junk)
        assert state(tried.reopen()) == known
        [(level, line)] = tried.reports
        assert level == "warning"
        assert line.startswith(f"{tried.path(0)}: truncated at position {size}, offset 10: ")
        assert f"; {len(junk)} byte" in line
        assert tried.disk.size(tried.path(0)) == size
        assert tried.append(b"next", epoch=1).base_offset == 10

    @pytest.mark.parametrize("cut", [1, 60, 61, 100])
    def test_incomplete_last_batch(self, cut):
        tried = grown()
        size = tried.disk.size(tried.path(0))
        tried.disk.truncate(tried.path(0), size - cut)
        tried.reopen()
        assert (tried.log.end_offset, len(everything(tried.log)), len(tried.reports)) == (9, 9, 1)
        assert tried.log.producers.producers[7].last_sequence == 8

    @pytest.mark.parametrize("bad", range(10))
    def test_log_ends_before_the_first_damaged_batch(self, bad):
        tried = grown(checkpoint=None)
        size = tried.log.size_bytes // 10
        tried.disk.rot(tried.path(0), bad * size + 100)
        tried.reopen()
        assert tried.log.end_offset == bad
        assert [record.offset for _, _, record in everything(tried.log)] == list(range(bad))
        assert tried.log.epochs.entries == [(0, 0), (1, 5)][: (bad > 0) + (bad > 5)]
        assert tried.reports == [
            (
                "warning",
                f"{tried.path(0)}: truncated at position {bad * size}, offset {bad}: wrong checksum; {(10 - bad) * size} bytes removed",
            )
        ]

    def test_later_segments_are_removed(self):
        tried = grown(segment_bytes=350)
        names = tried.names(".log")
        assert len(names) == 5
        tried.disk.rot(tried.path(4), 100)
        tried.reopen()
        assert (tried.log.end_offset, tried.names(".log")) == (4, names[:3])
        assert tried.reports[0][1].endswith("bytes removed, and 2 later segments")
        tried.append(b"next", epoch=1)
        assert [record.offset for _, _, record in everything(tried.reopen())] == list(range(5))

    def test_log_ends_before_a_missing_segment(self):
        tried = grown(segment_bytes=350)
        tried.disk.remove(tried.path(4))
        tried.reopen()
        assert tried.log.end_offset == 4
        assert "the next segment starts at offset 6; 0 bytes removed, and 2 later segments" in tried.reports[0][1]

    def test_removed_records_never_come_back(self):
        """This is also true if the log grows again up to the start of a removed segment."""
        tried = grown(segment_bytes=350)
        tried.disk.sync_all()
        tried.disk.rot(tried.path(2), 200)
        assert tried.reopen().end_offset == 3
        tried.append(b"again", epoch=1)
        tried.disk.sync_all()
        tried.disk.power_cut()
        assert tried.reopen().end_offset == 4
        assert len(tried.reports) == 1

    def test_invalid_new_segment(self):
        tried = grown(segment_bytes=350)
        tried.disk.append(tried.path(10), b"junk")
        tried.reopen()
        assert (tried.log.end_offset, tried.log.size_bytes, tried.disk.size(tried.path(10))) == (
            10,
            tried.log.size_bytes,
            0,
        )
        tried.append(b"next", epoch=1)
        assert tried.disk.size(tried.path(10)) > 0

    def test_first_segment_was_never_durable(self):
        tried = grown(segment_bytes=350)
        tried.disk.remove(tried.path(0))
        tried.reopen()
        assert (tried.log.start_offset, tried.log.end_offset, tried.names()) == (0, 0, [])
        assert "starts at offset 2" in tried.reports[0][1]

    def test_invalid_only_segment(self):
        tried = TryLog(opened=False)
        tried.disk.append(tried.path(0), b"junk")
        assert tried.reopen().end_offset == 0
        tried.append(b"v")
        assert len(everything(tried.reopen())) == 1


class TestMissingFiles:
    """Files beside the batches may be lost. Recovery creates them again from the batches."""

    @pytest.mark.parametrize("damage", ["lost", "rotten"])
    @pytest.mark.parametrize("name", [FILE, EPOCHS_FILE, "00000000000000000010.snapshot"])
    @pytest.mark.parametrize("settings", [{}, {"segment_bytes": 350}])
    def test_after_a_clean_stop(self, damage, name, settings):
        tried = grown(**settings)
        tried.close()
        known = state(tried.log)
        path = f"{FOLDER}/{name}"
        if damage == "lost":
            tried.disk.remove(path)
        else:
            tried.disk.rot(path, tried.disk.size(path) - 3, 0x10)
        tried.reopen()
        assert state(tried.log) == known
        tried.close()
        tried.reports.clear()
        tried.reopen()
        assert (state(tried.log), tried.reports) == (known, [])

    def test_index_of_the_active_segment(self):
        tried = grown(checkpoint=6)
        known = state(tried.log)
        tried.disk.remove(tried.path(0, ".index"))
        assert state(tried.reopen()) == known
        assert "rebuilt" in tried.reports[0][1]

    def test_index_entries_after_the_checkpoint_are_removed(self):
        tried = grown(checkpoint=6)
        known = state(tried.log)
        tried.disk.append(tried.path(0, ".index"), b"\x7f" * 24)
        tried.disk.append(tried.path(0, ".timeindex"), b"\x7f" * 25)
        assert state(tried.reopen()) == known
        assert tried.reports == []

    def test_indexes_without_a_segment_are_deleted(self):
        tried = grown()
        tried.disk.append(tried.path(10, ".index"), b"\x7f" * 8)
        tried.disk.append(tried.path(99, ".timeindex"), b"\x7f" * 12)
        tried.disk.append(tried.path(99, ".snapshot"), b"\x7f" * 12)
        tried.reopen()
        assert tried.names("index") == tried.names("snapshot") == []

    def test_other_files_are_kept(self):
        tried = grown()
        for name in ("partition.metadata", "x.log", "0000000000000000000x.log"):
            tried.disk.append(f"{FOLDER}/{name}", b"x")
        assert tried.reopen().end_offset == 10
        assert len(tried.names()) == 4


class TestLostSyncedData:
    """The disk has lost synced data. The remaining records are readable. If none remain, no offset is used twice."""

    def test_end_of_a_file(self):
        tried = grown(checkpoint=10)
        tried.disk.truncate(tried.path(0), 3 * tried.log.size_bytes // 10)
        tried.reopen()
        assert (tried.log.end_offset, tried.reports[0][0]) == (3, "error")
        assert tried.log.producers.producers[7].last_sequence == 2
        assert tried.log.epochs.entries == [(0, 0)]

    @pytest.mark.parametrize("segment_bytes", [350, 10_000])
    def test_records_appended_after_the_loss_survive_the_next_start(self, segment_bytes):
        tried = grown(checkpoint=10, segment_bytes=segment_bytes)
        last = tried.log.segments[-1]
        tried.disk.truncate(last.log_path, last.size // 2)
        tried.reopen()
        tried.fill(12, size=133, epoch=2)
        before = state(tried.log)
        assert state(tried.reopen()) == before

    @pytest.mark.parametrize("size", [1, 133])
    def test_stale_recovery_point_that_release_0_6_has_left(self, size):
        """That release lowered only the high watermark. Small batches pass the offset of the recovery point, but not its position."""
        tried = TryLog()
        tried.fill(10)
        tried.checkpoint()
        stale = tried.log.checkpoints.written._replace(high_watermark=5)
        tried.disk.truncate(tried.path(0), tried.log.size_bytes // 2)
        tried.reopen()
        tried.disk.replace(f"{FOLDER}/{FILE}", stale.encode())
        tried.append(b"once", producer_id=8, producer_epoch=0, base_sequence=0)
        for end_offset in (12, 18, 24):
            tried.fill(6, size=size)
            log = tried.reopen()
            assert (log.end_offset, list(log.producers.producers)) == (end_offset, [8])

    def test_high_watermark_that_lags_is_not_reported_as_a_loss(self):
        """Release 0.1 wrote such a checkpoint before retention or compaction."""
        tried = grown(checkpoint=10)
        tried.disk.replace(f"{FOLDER}/{FILE}", tried.log.checkpoints.written._replace(high_watermark=5).encode())
        assert len(everything(tried.reopen())) == 10
        assert [level for level, _ in tried.reports] == ["warning"]

    def test_empty_last_segment_is_not_mistaken_for_a_restart(self):
        tried = grown()
        tried.log.local.roll(tried.now)
        tried.checkpoint()
        tried.disk.remove(tried.path(10))
        tried.reopen()
        tried.fill(3, epoch=2)
        tried.delete_before(11)
        assert [record.offset for _, _, record in everything(tried.reopen())] == [11, 12]

    def test_all_segments_of_the_metadata_log(self):
        tried = grown(checkpoint=10, folder=METADATA_FOLDER)
        tried.disk.remove(tried.path(0))
        tried.reopen()
        assert (tried.log.start_offset, tried.log.end_offset) == (10, 10)
        level, text = tried.reports[0]
        assert level == "error"
        assert text.startswith(f"{METADATA_FOLDER}: everything below offset 10 is lost; check the disk")
        tried.append(b"next", epoch=1)
        assert [record.offset for _, _, record in everything(tried.reopen())] == [10]

    def test_first_segment_of_the_metadata_log(self):
        tried = grown(checkpoint=10, segment_bytes=350, folder=METADATA_FOLDER)
        tried.disk.remove(tried.path(0))
        tried.reopen()
        assert (tried.log.start_offset, tried.log.end_offset, tried.reports[0][0]) == (2, 10, "error")
        assert len(everything(tried.log)) == 8

    def test_last_segment(self):
        tried = grown(checkpoint=10, segment_bytes=350)
        tried.disk.remove(tried.path(8))
        tried.reopen()
        assert (tried.log.end_offset, tried.reports[0][0]) == (8, "error")
        assert len(everything(tried.log)) == 8


class TestCheckpoints:
    def test_content(self):
        tried = grown(checkpoint=6)
        known = Checkpoint.decode(tried.content(f"{FOLDER}/{FILE}"))
        size = tried.log.size_bytes // 10
        assert known == Checkpoint(
            0, 6, 6, 0, 6 * size, 1, 1, 1005, 5, 6, 0, segments=(0,), sizes=(0,), last_epoch=1, number=1
        )
        assert Checkpoint.decode(known.encode()) == known

    @pytest.mark.parametrize(
        "content", [b"", b"version 1\n", Checkpoint().encode()[:-2], Checkpoint().encode().replace(b"0", b"1", 1)]
    )
    def test_damaged_file_is_not_used(self, content):
        assert Checkpoint.decode(content) is None

    def test_unchanged_log_writes_none(self):
        tried = grown(checkpoint=10)
        tried.disk.fail("replace", times=-1)
        tried.checkpoint()
        assert tried.reports == []
        tried.append(b"v")
        tried.checkpoint()
        assert "cannot write a checkpoint" in tried.reports[0][1]

    @pytest.mark.parametrize("operation", ["append", "replace"])
    @pytest.mark.parametrize("after", range(5))
    def test_failed_write_loses_nothing(self, operation, after):
        tried = grown(segment_bytes=350)
        known = state(tried.log)
        tried.disk.fail(operation, after=after)
        tried.checkpoint()
        assert tried.reports or after > 2
        assert state(tried.log) == known
        assert state(tried.reopen()) == known
        tried.checkpoint()
        assert tried.reopen().high_watermark == 10

    def test_failed_sync_does_not_move_the_recovery_point(self):
        tried = grown(checkpoint=3)
        tried.disk.fail("sync", "*.log")
        with pytest.raises(SyncFailed):
            tried.checkpoint()
        assert tried.log.checkpoints.recovery_point == 3
        tried.disk.power_cut()
        assert tried.reopen().end_offset == 3

    def test_high_watermark_is_never_above_the_end(self):
        tried = grown(checkpoint=5)
        tried.checkpoint()
        tried.disk.truncate(tried.path(0), 7 * tried.log.size_bytes // 10)
        assert tried.reopen().high_watermark == 7


def test_segment_of_another_log_is_not_used():
    tried = grown()
    tried.disk.append("orders-1/00000000000000000000.log", build([(None, b"other")]))
    assert len(everything(tried.reopen())) == 10


@pytest.mark.parametrize("after", range(12))
def test_disk_error_during_recovery(after):
    tried = grown(checkpoint=4, segment_bytes=350)
    known = state(tried.log)
    tried.disk.append(tried.path(8), b"junk")
    for operation in ("read", "truncate", "remove"):
        tried.disk.fail(operation, after=after)
    with contextlib.suppress(StorageError):
        tried.reopen()
    tried.disk.heal()
    assert state(tried.reopen()) == known


def test_new_leader_epoch_cancels_a_waiting_truncation():
    tried = grown(checkpoint=10)
    ended = []
    tried.log.truncate(4, lambda: ended.append(True))
    tried.log.epochs.assign(7, tried.log.end_offset)
    tried.append(b"of the new leader", epoch=7)
    tried.settle()
    assert len(everything(tried.log)) == 11
    assert ended, "the partition would wait for the truncation and copy no leader again"
    assert len(everything(tried.reopen())) == 11


def test_checkpoint_after_two_truncations_has_its_snapshot():
    tried = grown(checkpoint=10)
    tried.truncate(9)
    tried.truncate(0)
    tried.close()
    tried.reopen()
    assert (tried.reports, tried.log.end_offset) == ([], 0)


def test_log_without_checkpoint_and_first_segment_is_not_used():
    tried = TryLog(segment_bytes=100)
    for _ in range(4):
        tried.append(b"v" * 50)
    tried.checkpoint()
    tried.disk.remove(f"{FOLDER}/log-checkpoint")
    tried.disk.remove(tried.path(0))
    tried.reopen()
    assert (tried.log.start_offset, tried.log.end_offset) == (0, 0)


@pytest.mark.parametrize(("operation", "after"), [("truncate", 0), ("remove", 0), ("remove", 1)])
def test_failed_truncation_keeps_the_epochs_and_producers_of_the_remaining_batches(operation, after):
    """The follower names the epoch of its last batch. With an older one, the leader could take a diverging batch for its own."""
    tried = TryLog(segment_bytes=400)
    for number in range(6):
        tried.append(b"v" * 100, epoch=number, producer_id=7, producer_epoch=0, base_sequence=number)
    tried.disk.fail(operation, after=after)
    with pytest.raises(StorageError):
        tried.truncate(1)
    last = tried.log.end_offset - 1
    assert last > 0
    assert (tried.log.epochs.epoch_at(last), tried.log.producers.producers[7].last_sequence) == (last, last)


@pytest.mark.parametrize(("operation", "after"), [("truncate", 1), ("truncate", 2), ("remove", 1), ("remove", 2)])
def test_checkpoint_repairs_the_index_files_after_a_failed_truncation(operation, after):
    def indexes():
        return [(segment.load(), len(segment.index), segment.times.entries) for segment in tried.log.segments]

    tried = TryLog(segment_bytes=1200, index_interval_bytes=0)
    for number in range(12):
        tried.append(b"v" * 100, timestamp=1000 + number)
    tried.log.checkpoints.begin()
    tried.settle()
    tried.disk.fail(operation, after=after)
    with pytest.raises(StorageError):
        tried.truncate(2)
    tried.disk.heal()
    for number in range(12):
        tried.append(b"w" * 30, timestamp=5000 + number, epoch=1)
    known = indexes()
    tried.close()
    tried.reopen()
    assert (indexes(), tried.reports) == (known, [])


def test_records_get_their_epochs_back_if_a_power_cut_undoes_their_deletion():
    tried = TryLog()
    for epoch in (1, 1, 2, 3, 3):
        tried.append(b"v", epoch=epoch)
    tried.checkpoint()
    path = tried.path(0).rpartition("/")[0] + "/log-checkpoint"
    before = tried.content(path)
    tried.log.retention.delete_before(4)
    tried.disk.replace(path, before)  # only the new file of the epochs has reached the disk
    assert tried.reopen().epochs.entries == [(1, 0), (2, 2), (3, 3)]


@pytest.mark.parametrize("segment_bytes", [100, 10_000])
@pytest.mark.parametrize(
    ("start_offset", "undone_start", "entries"),
    [
        (0, 1, [(1, 0), (2, 3), (3, 6)]),
        (0, 5, [(1, 0), (2, 3), (3, 6)]),
        (0, 7, [(1, 0), (2, 3), (3, 6)]),
        (3, 4, [(1, 2), (2, 3), (3, 6)]),
        (4, 5, [(2, 3), (3, 6)]),
    ],
)
def test_batch_gets_its_epoch_back_if_a_power_cut_undoes_a_deletion_that_ends_inside_it(
    segment_bytes, start_offset, undone_start, entries
):
    tried = TryLog(segment_bytes=segment_bytes)
    for epoch in (1, 2, 3):
        tried.append(b"a", b"b", b"c", epoch=epoch)
    tried.delete_before(start_offset)
    tried.checkpoint()
    shortened = tried.log.epochs.encode(undone_start)
    tried.disk.replace(f"{FOLDER}/{EPOCHS_FILE}", shortened)  # only this write of the deletion has reached the disk
    log = tried.reopen()
    assert (log.start_offset, log.epochs.entries, log.epochs.guesses) == (start_offset, entries, [])


@pytest.mark.parametrize(("epoch", "end_offset"), [(1, 11), (0, 10)], ids=["intact", "corrupt"])
def test_emptied_log_without_a_start_epoch_checks_its_tail_against_the_file_of_epochs(epoch, end_offset):
    """The checkpoint of an earlier release has no start epoch, and no checksum covers the epoch of a batch."""
    tried = grown(checkpoint=10)
    epochs_before_deletion = tried.content(f"{FOLDER}/{EPOCHS_FILE}")
    tried.delete_before(10)
    tried.append(b"after the checkpoint", epoch=epoch)
    checkpoint = Checkpoint.decode(tried.content(f"{FOLDER}/{FILE}"))
    tried.disk.replace(f"{FOLDER}/{FILE}", checkpoint._replace(start_epoch=NO_EPOCH, last_epoch=1).encode())
    tried.disk.replace(f"{FOLDER}/{EPOCHS_FILE}", epochs_before_deletion)
    tried.disk.sync_all()
    tried.disk.close()
    log = Log(tried.disk, FOLDER, tried.config, tried.report, tried.waiting.append)
    finish(log.opening(tried.now, leader_epoch=1))
    assert (log.start_offset, log.end_offset) == (10, end_offset)
