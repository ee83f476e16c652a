"""A directory that was copied in two passes has files that its log has given up. They must not hide or replace records."""

from functools import partial

import pytest

from support.sizes import seeds
from support.storage.logs import FOLDER, Seeded, TryLog, at, everything
from tautolog.common.steps import finish
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.compaction.rewriting import emptied
from tautolog.core.log.compaction.rounds import WAIT
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import CLEANED
from tautolog.core.log.watch import Watch
from tautolog.core.quorum import state
from tautolog.net.disk.storage import replacements
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.crc32c import crc32c
from tautolog.sim.disk import SimDisk

pytestmark = pytest.mark.slow

ENTRY = "orders-0@" + "A" * 22


def compacted():
    return TryLog(cleanup_policy=("compact",), segment_bytes=2500, min_cleanable_dirty_ratio=0.0)


def write(tried, numbers):
    """Each batch has one key that stays, and one that the next batch replaces."""
    for number in numbers:
        tried.append((b"key-%d" % number, b"value"), (b"busy", bytes(1000)))
    tried.checkpoint()


def clean(tried):
    while tried.compact(at(2_000_000)):
        pass


def files(tried):
    return {name: tried.content(f"{FOLDER}/{name}") for name in tried.names()}


def add_missing(tried, older):
    added = sorted(older.keys() - {*tried.names()})
    for name in added:
        tried.disk.append(f"{FOLDER}/{name}", older[name])
    return [name for name in added if name.endswith((".log", ".swap"))]


def started(tried, *, acknowledged=False):
    """Open the log as a broker does. Return it, and the names of the files that it has set aside."""
    tried.disk.close()
    if not tried.disk.list(ENTRY):
        tried.disk.rename(FOLDER, ENTRY)
    watch = Watch()
    watch.sets_aside = watch.kept_data = True
    log = Log(tried.disk, ENTRY, tried.config, tried.report, tried.waiting.append, watch=watch)
    finish(log.opening(tried.now))
    entries = aside.entries(tried.disk)
    assert all(entry.acknowledged == acknowledged for entry in entries)
    return log, sorted(path.rpartition("/")[2] for entry in entries for path in aside.files(tried.disk, entry.folder))


def merged_twice(older_of=files):
    """A log in which the cleaner has merged segments, and the files that it had before."""
    tried = compacted()
    write(tried, range(8))
    older = older_of(tried)
    for first in (8, 12, 16):
        write(tried, range(first, first + 4))
        clean(tried)
    return tried, older


@pytest.mark.parametrize("checkpoint", ["intact", "damaged", "missing"])
def test_segments_that_the_cleaner_has_merged_are_set_aside(checkpoint):
    tried, older = merged_twice()
    records = everything(tried.log)
    tried.close()
    stale = add_missing(tried, older)
    assert len(stale) == 3
    if checkpoint != "intact":
        tried.disk.remove(f"{FOLDER}/{FILE}")
    if checkpoint == "damaged":
        tried.disk.replace(f"{FOLDER}/{FILE}", b"damaged")
    for _ in range(2):
        log, set_aside = started(tried)
        assert (everything(log), set_aside) == (records, stale)
        assert not log.integrity.suspicions


def during_a_swap(tried):
    while not tried.names(".swap"):
        assert tried.compact(at(2_000_000))
    older = files(tried)
    clean(tried)
    return older


@pytest.mark.quick
def test_rewritten_file_of_an_earlier_round_replaces_nothing():
    tried, older = merged_twice(during_a_swap)
    records = everything(tried.log)
    tried.close()
    stale = add_missing(tried, older)
    assert stale[0].endswith(".swap")
    log, set_aside = started(tried)
    assert (everything(log), set_aside) == (records, stale)


@pytest.mark.quick
def test_merged_file_stays_if_the_start_offset_is_in_a_segment_that_it_has_replaced():
    tried, older = merged_twice()
    records, path = everything(tried.log), f"{FOLDER}/{FILE}"
    tried.close()
    stale = add_missing(tried, older)
    merged, known = (0, *(int(name[:20]) for name in stale)), Checkpoint.decode(tried.content(path))
    segments = tuple(sorted({*merged, *known.segments}))
    announced = known._replace(start_offset=merged[1], segments=segments, sizes=(), swapping=merged)
    tried.disk.replace(path, announced.encode())
    tried.disk.sync_all()
    log, set_aside = started(tried)
    assert (everything(log)[-1], log.start_offset, set_aside) == (records[-1], merged[1], stale)
    assert log.segments[0].base_offset == 0


def test_segment_from_before_a_truncation_does_not_end_the_log():
    tried = TryLog(segment_bytes=1000)
    tried.fill(4, 400)
    older = files(tried)
    tried.truncate(1)
    tried.fill(3, 10, epoch=1)
    tried.checkpoint()
    tried.fill(4, 400, epoch=1)
    records = everything(tried.log)
    assert add_missing(tried, older) == [f"{2:020d}.log"]
    log, set_aside = started(tried, acknowledged=True)  # the log has other records at its offsets
    assert (everything(log), set_aside) == (records, [f"{2:020d}.log"])


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_listed_segment_is_missed_although_it_has_left_no_file(policy):
    tried = TryLog(cleanup_policy=(policy,), segment_bytes=1000)
    tried.fill(8, 400)
    tried.close()
    for suffix in (".log", ".index", ".timeindex"):
        tried.disk.remove(tried.path(2, suffix))
    log, _ = started(tried)
    assert ([*log.integrity.suspicions], log.end_offset) == ([2], 8)


def test_segments_that_follow_a_lost_end_are_not_foreign():
    tried = TryLog(segment_bytes=1000)
    tried.fill(8, 400)
    tried.close()
    for base in (4, 6):
        tried.disk.remove(tried.path(base))
    tried.reopen()
    for size in (900, 400, 400, 400):
        tried.fill(1, size)
    assert [segment.base_offset for segment in tried.log.segments] == [0, 2, 4, 5, 7]
    assert tried.reopen().end_offset == 8
    assert tried.names(".log") == [f"{base:020d}.log" for base in (0, 2, 4, 5, 7)]


def test_checkpoint_of_an_earlier_release_trusts_the_files_and_gets_a_list():
    tried, _ = merged_twice()
    records, path = everything(tried.log), f"{FOLDER}/{FILE}"
    tried.close()
    known = Checkpoint.decode(tried.content(path))
    tried.disk.replace(path, known._replace(segments=(), sizes=(), rewritten=(), last_epoch=0, number=0).encode())
    tried.disk.sync_all()  # or the start would drop it as a stale replacement
    assert everything(tried.reopen()) == records
    assert not Checkpoint.decode(tried.content(path)).segments
    tried.close()
    assert Checkpoint.decode(tried.content(path)).segments == known.segments


@pytest.mark.parametrize("seed", seeds(2, 20))
def test_power_cut_in_a_round_of_the_cleaner_leaves_no_foreign_or_missing_file(seed):
    def merge(tried):
        write(tried, range(12, 14))
        clean(tried)

    done, calls = False, 0
    while not done:
        tried = compacted()
        write(tried, range(12))
        clean(tried)
        done = tried.cut_short(calls, Seeded(seed + calls).below(1 << 30), partial(merge, tried))
        assert {b"key-%d" % number for number in range(12)} <= {
            bytes(record.key) for _, _, record in everything(tried.log)
        }
        assert not [text for _, text in tried.reports if "part of the log" in text or "are missing" in text]
        calls += 1


@pytest.mark.quick
def test_copy_with_the_new_list_but_without_the_merged_file_is_damaged():
    """`rsync` copies the segments of a running node before its checkpoint, and the cleaner may merge them in between."""
    tried = compacted()
    write(tried, range(12))
    clean(tried)
    write(tried, range(12, 14))
    older = files(tried)
    clean(tried)
    tried.close()
    for name in tried.names():
        if name.startswith("0"):
            tried.disk.remove(f"{FOLDER}/{name}")
    add_missing(tried, older)
    for _ in range(2):
        log, set_aside = started(tried, acknowledged=True)
        assert set_aside == [f"{base:020d}.log" for base in (4, 8, 12, 16)]
        with pytest.raises(DamagedData):
            everything(log)
        assert len(aside.entries(tried.disk)) == 1


def test_compacted_segment_that_ends_early_is_damaged():
    tried, _ = merged_twice()
    tried.close()
    first, _ = next(tried.log.reader.batches(0))
    tried.disk.truncate(tried.path(0), first.size)
    for _ in range(2):
        log, _ = started(tried)
        assert log.integrity.suspicions
        with pytest.raises(DamagedData, match="missing"):
            everything(log)
        log.retention.delete_before(log.start_offset + 1)  # its next checkpoint still has the right size


def put_back_first_segment(tried, older):
    tried.close()
    for name in (f"{0:020d}{suffix}" for suffix in (".log", ".index", ".timeindex")):
        tried.disk.remove(f"{FOLDER}/{name}")
        tried.disk.append(f"{FOLDER}/{name}", older[name])


@pytest.mark.parametrize("size", [5, 10])
def test_segment_from_before_a_merge_is_damaged_although_it_is_not_smaller(size):
    """The copy of a running node got this file before the merge, and came too late for the others."""

    def overwrite(value):
        for _ in range(3):
            tried.append((b"key", value))
            tried.log.local.roll(tried.now)
        tried.checkpoint()
        clean(tried)

    tried = compacted()
    overwrite(bytes(size))
    older = files(tried)
    overwrite(b"newer")
    put_back_first_segment(tried, older)
    for _ in range(2):
        log, _ = started(tried)
        with pytest.raises(DamagedData, match="missing"):
            everything(log)
        log.retention.delete_before(log.start_offset + 1)  # it writes a checkpoint


def test_segment_from_before_its_compaction_brings_no_deleted_key_back():
    def keys():
        return [bytes(record.key) for _, _, record in everything(tried.log)]

    tried = TryLog(
        cleanup_policy=("compact",), segment_bytes=1000, min_cleanable_dirty_ratio=0.0, delete_retention_ms=1
    )
    tried.append((b"deleted", b"value"), (b"first", bytes(800)))
    tried.append((b"deleted", None), (b"second", bytes(800)))
    tried.append((b"third", bytes(800)))
    tried.checkpoint()
    older = files(tried)
    clean(tried)
    put_back_first_segment(tried, older)
    tried.reopen()
    tried.append((b"fourth", bytes(800)))
    tried.checkpoint()
    while tried.compact(at(3_000_000)):
        pass
    assert keys() == [b"first", b"second", b"third", b"fourth"]


def test_leader_epochs_of_an_older_copy_are_not_used():
    tried = TryLog()
    tried.fill(2, 10, epoch=1)
    tried.checkpoint()
    older = files(tried)["leader-epoch-checkpoint"]
    tried.fill(2, 10, epoch=2)
    tried.close()
    tried.disk.replace(f"{FOLDER}/leader-epoch-checkpoint", older)
    assert tried.reopen().epochs.entries == [(1, 0), (2, 2)]


@pytest.mark.quick("5-2-True")
@pytest.mark.parametrize(("epoch", "voted_id", "counts"), [(4, 1, False), (5, -1, False), (5, 2, True), (6, -1, True)])
def test_vote_of_an_older_copy_does_not_return(epoch, voted_id, counts):
    def content(vote):
        disk = SimDisk()
        state.save(disk, vote)
        return bytes(disk.read(state.PATH, 0, 1000))

    other = content(state.ElectionState(epoch, voted_id=voted_id))
    name = f"{state.PATH}~7~{crc32c(other):08x}"
    found = {state.PATH: content(state.ElectionState(5, voted_id=2)), name: other}
    assert replacements(found, found.get) == [(name, state.PATH if counts else None)]


@pytest.mark.parametrize("seed", seeds(2, 20))
def test_power_cut_in_a_repair_leaves_all_old_segments_or_all_new_ones(seed):
    def repair(tried):
        log, old = tried.log, tried.log.segments[:-1]
        new = [log.local.new_segment(segment.base_offset, segment.modified_ms) for segment in old]
        for batch, _ in [*log.reader.batches(0)][:6]:
            segment, data = new[batch.base_offset // 2], emptied(batch)
            segment.note(parse(data), tried.disk.append(segment.path(CLEANED), data))
        for step in log.swaps.swapping_together(old, new):
            if step == WAIT:
                tried.storage.sync_all()
                tried.settle()

    done, calls, found = False, 0, set()
    while not done:
        tried = TryLog(segment_bytes=1000)
        tried.fill(8, 400)
        tried.checkpoint()
        done = tried.cut_short(calls, Seeded(seed + calls).below(1 << 30), partial(repair, tried))
        found.add(len(everything(tried.log)))
        assert not [text for level, text in tried.reports if level != "info"]
        calls += 1
    assert found == {8, 2}
