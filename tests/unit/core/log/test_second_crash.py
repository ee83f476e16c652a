"""A recovery must not build on changes that the disk does not have yet. Each test tries many outcomes of the next power cut."""

from contextlib import suppress

import pytest

from support.storage.logs import FOLDER, Seeded, TryLog, everything
from tautolog.core.log.log import Log
from tautolog.core.log.retention.deletion import StillThere

OUTCOMES = range(30)


def after_power_cut(tried, seed):
    return TryLog(tried.disk.after_power_cut(FOLDER, Seeded(seed)), **tried.config._asdict())


def values(tried):
    return [record.value for _, _, record in everything(tried.log)]


@pytest.mark.parametrize("syncs", range(3))
def test_index_that_was_built_again_is_whole_or_missing(syncs):
    tried = TryLog(segment_bytes=500, index_interval_bytes=0)
    for timestamp in range(1000, 1010):
        tried.append(b"v", timestamp=timestamp)
    tried.close()
    largest = tried.log.segments[0].largest
    tried.disk.remove(tried.path(0, ".timeindex"))
    tried.disk.sync_all()
    tried.reopen().segments[0].load()
    for _ in range(syncs):
        tried.disk.sync_all()
        tried.waiting.pop(0)()
    assert {after_power_cut(tried, seed).log.segments[0].largest for seed in range(100)} == {largest}


def test_append_after_a_kill_does_not_mix_with_truncated_records():
    tried = TryLog(segment_bytes=150)
    for _ in range(4):
        tried.append(b"old")
    tried.disk.sync_all()
    tried.log.truncate(1)
    tried.reopen()
    tried.append(b"new")
    assert {tuple(values(after_power_cut(tried, seed))) for seed in OUTCOMES} == {(b"old",), (b"old", b"new")}
    assert not tried.names("truncating")


def test_truncation_leaves_no_file():
    tried = TryLog()
    tried.fill(2)
    tried.truncate(1)
    assert not tried.names("truncating")


def test_recovery_in_the_same_process_removes_segments_only_for_a_durable_start():
    tried = TryLog(segment_bytes=100)
    tried.fill(4)
    tried.close()
    tried.reopen().retention.delete_before(2)
    tried.log.abandon()
    Log(tried.disk, FOLDER, tried.config, tried.report, tried.waiting.append).open(tried.now)
    for seed in OUTCOMES:
        found = after_power_cut(tried, seed)
        assert (found.reports, len(values(found))) == ([], 4 - found.log.start_offset)


@pytest.mark.parametrize("crash_in_between", [False, True])
def test_records_after_an_unclean_truncation_are_not_committed_by_a_crash(crash_in_between):
    tried = TryLog()
    tried.fill(1)
    tried.checkpoint()
    tried.fill(3)
    tried.log.local.high_watermark = 3
    tried.log.checkpoints.begin()  # it saves only the high watermark, because the end is not committed
    tried.settle()
    tried.disk.sync_all()
    if crash_in_between:  # the power cut keeps the truncation, and loses the checkpoint
        tried.disk.truncate(tried.path(0), tried.disk.size(tried.path(0)) // 4)
        tried.reopen()
    else:
        tried.truncate(1)
    tried.fill(3, epoch=1)
    assert tried.reopen().high_watermark == 1


def test_empty_log_goes_back_only_when_its_old_segments_are_gone():
    tried = TryLog(segment_bytes=100)
    tried.fill(6)
    tried.checkpoint()
    tried.log.restarts.restart_ahead(9)
    for _ in range(2):
        with suppress(StillThere):
            tried.log.restarts.restart_at(4, lambda: None)
        for seed in OUTCOMES:
            log = after_power_cut(tried, seed).log
            assert (log.start_offset, log.end_offset) in {(0, 6), (9, 9), (4, 4)}
        tried.settle()
    assert (tried.log.start_offset, tried.log.end_offset) == (4, 4)


def test_deleted_record_does_not_return_if_its_empty_log_goes_back():
    tried = TryLog(segment_bytes=100)
    tried.fill(3)
    tried.checkpoint()
    tried.delete_before(3)
    with suppress(StillThere):
        tried.log.restarts.restart_at(2, lambda: None)
    log = tried.reopen()
    assert log.start_offset == log.end_offset


@pytest.mark.parametrize("lost", ["leader-epoch-checkpoint", ".snapshot"])
def test_log_opens_although_it_reads_a_batch_with_a_damaged_length_for_a_lost_file(lost):
    tried = TryLog(segment_bytes=600)
    for number in range(6):
        tried.append(b"v" * 100, epoch=number, producer_id=number, producer_epoch=0, base_sequence=0)
    tried.close()
    content = bytearray(tried.content(tried.path(0)))
    content[9] ^= 2
    tried.disk.remove(tried.path(0))
    tried.disk.append(tried.path(0), content)
    for name in tried.names(lost):
        tried.disk.remove(f"{FOLDER}/{name}")
    log = tried.reopen()
    assert [log.epochs.epoch_at(offset) for offset in range(1, log.end_offset)] == [1, 2, 3, 4, 5]
    assert log.producers.producers.keys() >= {1, 2, 3, 4, 5}
