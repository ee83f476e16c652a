"""Files of a stopped log change or vanish, and then it is opened and surveyed.

* Below the recovery point, the log keeps its offsets. A survey names the damaged batches and no others, and the others stay readable.
* Above it, the log ends at the damage, and the intact batches behind that are set aside.
* The loss of a synced end is remembered, also after another start.
* Records that are appended after any of this survive the next crash.
"""

from contextlib import suppress

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.log_history import History
from support.storage.memory_disk import MemoryDisk
from tautolog.common.steps import finish
from tautolog.core.log.checkpoints import checkpoint
from tautolog.core.log.checkpoints.manifest import Manifest
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.corruption.survey import surveying
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import INDEX
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.protocol.records.timestamps import correct_max_timestamp

pytestmark = pytest.mark.slow

FOLDER = f"events-0@{'A' * 22}"
NOW = Instant(0, 1_000_000)


class StoppedLog:
    """`places` has the file and the position of each batch."""

    def __init__(self, draws, policy="delete"):
        self.draws, self.disk, self.unsynced = draws, MemoryDisk(), []
        interval = draws.choose("index.interval.bytes", [0, 150, 4096])
        self.config = LogConfig(cleanup_policy=(policy,), segment_bytes=600, index_interval_bytes=interval)
        self.history, self.places = History(0, 0), {}
        self.open()
        self.append(4)
        self.log.local.high_watermark = self.log.end_offset
        self.log.prepare_close()
        self.log.close()

    def open(self):
        self.disk.sync_all()
        self.unsynced.clear()
        watch = Watch()
        watch.sets_aside = watch.kept_data = True
        watch.manifest = Manifest(self.disk)
        watch.manifest.load([FOLDER], kept_data=True)
        self.log = Log(self.disk, FOLDER, self.config, lambda *_: None, self.unsynced.append, watch=watch)
        finish(self.log.opening(NOW))
        self.log.check_invariants()

    def sync(self):
        while self.unsynced:
            self.disk.sync_all()
            self.unsynced.pop(0)()

    def flip(self, entry, at=HEADER_SIZE, mask=1):
        path, position = self.places[entry]
        self.draws.step(f"byte {at} of the batch at offset {entry.base} changes by {mask}, in {path}")
        self.disk.rot(path, position + at, mask)

    def append(self, segments):
        log, history, noise = self.log, self.history, self.draws.noise
        while len(log.segments) < segments or log.segments[-1].size < 250:
            epoch = max(log.epochs.latest, 0) + (noise.below(6) == 0)
            entry = history.write(noise, noise.pick([-1, 0, 1]), offset=history.end, epoch=epoch, now_ms=NOW.wall_ms)
            correct_max_timestamp(entry.data, entry.batch)
            log.append(entry.data, [entry.batch], NOW)
            self.places[entry] = log.segments[-1].log_path, log.segments[-1].size - len(entry.data)
        self.disk.sync_all()

    def give_up_lost_end(self):
        if self.log.lost_snapshots.may_exist:
            self.log.lost_snapshots.remove(lambda: None)
            self.disk.sync_all()
            self.unsynced.pop()()

    def append_and_crash(self):
        """New batches of other sizes take the place of any lost ones, and the process ends without a checkpoint."""
        log, noise, first = self.log, self.draws.noise, self.log.end_offset
        history, epoch = History(first, first), log.epochs.latest + 1
        self.give_up_lost_end()
        for _ in range(self.draws.choose("batches before the next crash", [12, 4, 1])):
            entry = history.write(noise, noise.pick([-1, 2]), offset=history.end, epoch=epoch, now_ms=NOW.wall_ms)
            correct_max_timestamp(entry.data, entry.batch)
            log.append(entry.data, [entry.batch], NOW)
        self.open()
        found, expected = (
            (each.end_offset, each.size_bytes, each.epochs.epoch_at(first), sorted(each.producers.producers))
            for each in (self.log, log)
        )
        assert found == expected, "the end, the size, the epoch and the producers after another crash"

    def check(self, damaged):
        self.open()
        log = self.log
        offsets = log.start_offset, log.end_offset, log.manifest_entry.note.lost_end
        assert offsets == (0, self.history.end, 0), "the start, the end and the lost end"
        assert self.unreadable(damaged[0].base) == [], "the list of unreadable batches"
        self.read_in_order(damaged[0].base)
        self.survey(damaged)
        log.integrity.store()
        self.open()
        remembered = damaged[0].base in self.log.integrity.suspicions
        assert remembered, "whether a start remembers damage"
        self.append_and_crash()

    def survey(self, damaged):
        log, bases, ends = self.log, {entry.base for entry in damaged}, {entry.end for entry in damaged}
        offset, expected = 0, list(zip(sorted(bases - ends), sorted(ends - bases), strict=True))
        while offset < log.end_offset:
            offset = finish(surveying(log.integrity, offset, self.draws.noise.pick([1, 10_000]))).next_offset
        for offset in sorted(bases | ends | {max(base - 1, 0) for base in bases}):
            finish(surveying(log.integrity, min(offset, log.end_offset - 1), 1))
            found = [(damage.start.offset, damage.end.offset) for damage in log.integrity.unrepaired]
            assert found == expected, "the damage"
        assert self.unreadable(log.end_offset) == damaged, "the list of unreadable batches"

    def read_in_order(self, damaged):
        """A consumer gets all records before the damage, and then an error, which leaves a suspicion."""
        log, offset, data = self.log, 0, b""
        with suppress(DamagedData):
            for _ in self.places:
                data += log.reader.read(
                    offset, self.draws.noise.pick([1, 300, 9000]), log.end_offset, at_least_one=True
                )
                offset = log.reader.read_end
        found = offset, damaged in log.integrity.suspicions, data
        expected = damaged, True, b"".join(entry.data for entry in self.history.between(0, damaged))
        assert found == expected, "the result of reads up to damage"

    def unreadable(self, below):
        left = self.history.between(0, below)
        for entry in left.copy():
            with suppress(DamagedData):
                data = bytes(self.log.reader.read(entry.base, 1, self.log.end_offset, at_least_one=True))
                assert data == entry.data, f"the batch at offset {entry.base}"
                left.remove(entry)
        return left


@drawn(size(40, 2000))
def test_survey_names_the_damaged_batch_and_the_others_stay_readable(draws):
    stored = StoppedLog(draws)
    entry = draws.pick(list(stored.places)[draws.pick([0, -2]) :])
    fields = {
        "records": HEADER_SIZE,
        "end": len(entry.data) - 1,
        "offset": 3,
        "length": 10,
        "magic": 16,
        "checksum": 18,
    }
    field = draws.choose("field", [*fields, "leader epoch"])
    if field == "leader epoch":  # no checksum covers it
        stored.flip(entry, 13)
    else:
        stored.flip(entry, fields[field], 1 << draws.below(7))
        if draws.choose("the index is lost, too", [False, True]):
            stored.disk.remove(stored.places[entry][0].removesuffix(".log") + INDEX)
    stored.check([entry])


@drawn(size(10, 1000))
def test_two_damaged_batches_are_two_ranges(draws):
    """Each range keeps its own borders, also while the other one is surveyed."""
    stored = StoppedLog(draws)
    entries = list(stored.places)
    first = draws.below(len(entries) - 3)
    damaged = [entries[first], entries[first + draws.between(2, 3)]]
    for entry in damaged:
        stored.flip(entry)
    stored.check(damaged)


@drawn(size(10, 1000))
def test_lost_end_of_an_old_segment_is_damage(draws):
    """A complete segment loses its end, perhaps at the border of a batch."""
    stored = StoppedLog(draws)
    path = draws.choose("file", [segment.log_path for segment in stored.log.segments[:-1]])
    lost = [entry for entry, place in stored.places.items() if place[0] == path][-draws.between(1, 2) :]
    rest = draws.choose(f"bytes that stay of the batch at offset {lost[0].base}", [0, 0, 30])
    stored.disk.truncate(path, stored.places[lost[0]][1] + rest)
    stored.check(lost)


@pytest.mark.quick
@drawn(size(10, 1000))
def test_truncation_beside_damage_is_exact(draws):
    """A truncation right before or after a damaged batch is exact, and the log remembers only the damage that it still has."""
    stored = StoppedLog(draws)
    entries = list(stored.places)
    number = draws.between(1, len(entries) - 2)
    stored.flip(entries[number])
    stored.open()
    stored.survey([entries[number]])
    for end, count in ((entries[number].end, 1), (entries[number].base, 0)):
        stored.log.truncate(end)
        stored.sync()
        found = stored.log.end_offset, stored.log.size_bytes, len(stored.log.integrity.unrepaired)
        size = sum(len(entry.data) for entry in stored.history.between(0, end))
        assert found == (end, size, count), "the end, the size and the damage after a truncation"
    stored.append_and_crash()


@pytest.mark.quick
@drawn(size(10, 1000))
def test_batches_behind_damage_above_the_recovery_point_are_set_aside(draws):
    stored = StoppedLog(draws)
    synced = len(stored.places)
    stored.append(len(stored.log.segments) + 2)
    entries = list(stored.places)
    number = draws.between(synced, len(entries) - 2)
    stored.flip(entries[number], mask=4)
    stored.disk.sync_all()
    stored.disk.fails_in = draws.choose("the write of the start that fails (0: none)", range(3))
    with suppress(StorageError):
        stored.open()
    stored.disk.power_cut()
    for _ in range(2):
        stored.open()
        assert stored.log.end_offset == entries[number].base, "the end of the log"
        set_aside = aside.entries(stored.disk)
        found = [(entry.first_offset, entry.end_offset, entry.acknowledged) for entry in set_aside]
        assert found == [(entries[number].base, stored.history.end, True)], "the cut"
        assert aside.new_folder(stored.disk, FOLDER, NOW.wall_ms) != set_aside[0].folder, (
            "a second cut at the same time would overwrite the first"
        )
        inside = set_aside[0]._replace(first_offset=stored.history.end - 1)
        assert len(list(aside.batches(stored.disk, inside))) == 1, "the number of batches aside from the last offset on"
        kept = [batch.base_offset for batch, _ in aside.batches(stored.disk, set_aside[0])]
        assert kept == [entry.base for entry in entries[number + 1 :]], "the batches aside"
    stored.append_and_crash()


@pytest.mark.quick
@drawn(size(10, 1000))
def test_loss_of_synced_segments_is_remembered_until_the_records_are_back(draws):
    stored = StoppedLog(draws)
    segments = stored.log.segments[draws.choose("segments that stay", range(4)) :]
    for segment in segments:
        stored.disk.remove(segment.log_path)
    end = segments[0].base_offset
    for _ in range(2):
        stored.open()
        found = stored.log.start_offset, stored.log.end_offset, stored.log.manifest_entry.note.lost_end
        assert found == (0, end, stored.history.end), "the start, the end and the lost end"
        stored.log.prepare_close()  # the new checkpoint no longer shows the loss
        stored.log.close()
    stored.give_up_lost_end()
    for entry in stored.history.between(end, stored.history.end):
        stored.log.append(entry.data, [entry.batch], NOW)
    stored.open()
    assert stored.log.manifest_entry.note.lost_end == 0, "the lost end, after the records are back"


@drawn(size(20, 1000))
def test_log_continues_after_the_loss_of_its_checkpointed_end(draws):
    stored = StoppedLog(draws)
    entry = draws.pick(list(stored.places)[::-1])
    path, position = stored.places[entry]
    stored.disk.truncate(path, position + draws.choose("bytes that stay of the batch", [0, 30]))
    for segment in stored.log.segments:
        if segment.base_offset > entry.base:
            stored.disk.remove(segment.log_path)
    stored.disk.sync_all()
    stored.disk.fails_in = draws.choose("the write of the start that fails (0: none)", range(9))
    with suppress(StorageError):
        stored.open()
    stored.disk.fails_in = 0
    stored.disk.power_cut()
    stored.open()
    found = stored.log.end_offset, stored.log.manifest_entry.note.lost_end
    assert found == (entry.base, stored.history.end), "the end and the lost end"
    stored.append_and_crash()


@drawn(size(15, 1000))
def test_missing_segment_is_damage(draws):
    """Neither retention nor the cleaner may be blamed for the gap."""
    stored = StoppedLog(draws, draws.choose("cleanup.policy", ["delete", "compact"]))
    number = draws.below(3 if stored.config.compacts else 1)
    path = stored.log.segments[number].log_path
    draws.step(f"{path} is lost")
    stored.disk.remove(path)
    if not number and draws.choose("the checkpoint is lost, too", [False, True]):
        stored.disk.remove(f"{FOLDER}/{checkpoint.FILE}")
        stored.open()
        offsets = stored.log.start_offset, stored.log.end_offset
        assert offsets == (0, stored.history.end), "the offsets without a checkpoint"
    stored.check([entry for entry, place in stored.places.items() if place[0] == path])


@drawn(size(2, 20))
def test_one_wrong_read_is_no_damage(draws):
    stored = StoppedLog(draws)
    stored.open()
    stored.disk.misreads = True
    assert stored.unreadable(stored.log.end_offset) == []
