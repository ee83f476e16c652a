"""One log with transactions: appends, reads, truncations, deletions and the cleaner, with syncs, disk errors and crashes between their slices.

The test owns the log, and keeps the rules of `tautolog.core.log.log`. After each step, the files have the history, except for what may be
lost (`support.storage.log_losses`), and the log gives the right answers (`support.storage.log_answers`).
"""

from contextlib import suppress
from functools import partial
from itertools import count, islice

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage import log_answers as answers
from support.storage.log_history import IDEMPOTENT, History, newest_ms
from support.storage.log_losses import Losses, check_clean_part
from support.storage.refusing_disk import RefusingDisk
from tautolog.common.steps import finish
from tautolog.core.log import epochs
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.log.recovery.producers import replay_producers
from tautolog.core.log.retention.deletion import StillThere
from tautolog.core.log.segments.segment import INDEX, LOG, SNAPSHOT, TIMEINDEX
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.logs import Entries, Entry
from tautolog.net.disk.directory import sync_folder
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.timestamps import correct_max_timestamp
from tautolog.sim.disk import ROOT

FOLDER = "events"
ANY = ("append", "replace", "replace", "remove", "rename", "truncate", "read")
SKIPS = (0, 0, 0, 1, 1, 2, 3)
ALL = 10_000
"""More slices than any work has."""
MOST_SYNCS = 500


class OwnedLog:
    """`histories` has the present history last, and before it those that a power cut can bring back."""

    def __init__(self, draws, disk, config, writers):
        self.draws, self.disk, self.config, self.writers = draws, disk, config, writers
        self.limits = NodeLimits(
            unbounded_read_bytes=100,
            cleaner_keys=draws.choose("keys of the cleaner", [100, 100, 2]),
            cleaner_write_bytes=150,
        )
        self.now = Instant(0, 1_000_000)
        self.epoch = 0
        self.histories = [History(0, 0)]
        self.stored = Entries()
        self.parsed = {}
        self.expired = {}
        self.losses = Losses(self.expired)
        self.shape = None
        self.loaded_to = self.cut_to = 0
        self.truncating_from = 0
        """The committed offset before a truncation or a `restart_at`. A crash may bring it back, until the next append."""
        self.forgetful = self.cutting = self.changed = False
        self.half_appended = False
        self.disk.observers.append(self.note)
        self.waiting = []
        self.running = None
        self.jobs = {}
        self.numbers = count()
        self.last_read = None
        self.open()

    def do(self, step):
        """A crash often follows the rare changes of files, before or after their first sync."""
        self.now = self.now._replace(wall_ms=self.now.wall_ms + self.draws.noise.pick([0, 10, 100]))
        self.losses.now_ms, self.changed = self.now.wall_ms, False
        step()
        self.compare()
        crashes = self.power_cut, self.kill, self.reopen
        if self.changed and step not in {*crashes, self.stop_cleanly} and self.draws.below(5) == 4:
            self.play(*self.draws.pick([(), (), (self.sync,), (self.append,)]), self.draws.pick(crashes))

    def play(self, *steps):
        for step in steps:
            self.draws.step(step.__name__.replace("_", " "))
            self.do(step)

    def note(self, event, _path):
        self.changed |= event in {"truncate", "remove", "rename", "replace"}

    @property
    def history(self):
        return self.histories[-1]

    def report(self, _level, text):
        self.draws.detail(f"the log says: {text}")
        self.forgetful |= "producer" in text  # after damage it may forget them, but not in silence

    # comparisons

    def compare(self):
        self.log.check_invariants()
        log, history = self.log, self.history
        if (log.start_offset, log.end_offset) != (history.start, history.end):
            text = f"the log has the offsets {log.start_offset} to {log.end_offset}, and not {history.start} to {history.end}"
            pytest.fail(text)
        assert log.checkpoints.recovery_point <= max(self.losses.committed, log.start_offset) or self.cutting, (
            f"the recovery point {log.checkpoints.recovery_point} is not committed"
        )
        assert log.start_offset <= log.high_watermark <= log.end_offset, (
            f"the high watermark {log.high_watermark} is outside the log"
        )
        if self.shape != self.shape_now():
            self.read_files()
            self.check(history)

    def shape_now(self):
        log = self.log
        return log, log.start_offset, log.local.cleaned_to, [(segment, segment.size) for segment in log.segments]

    def read_files(self):
        entries = []
        with self.disk.without_faults():
            for segment in self.log.segments:
                data = bytes(self.disk.read(segment.log_path, 0, segment.size))
                for batch in batches(data):
                    raw = data[batch.position : batch.position + batch.size]
                    entries.append(self.parsed.get(raw) or self.parsed.setdefault(raw, Entry(batch, data, "", 0)))
        self.stored.entries, self.shape = entries, self.shape_now()

    def check(self, history):
        log, stored = self.log, self.stored
        if self.forgetful:
            first = log.segments[0].base_offset if log.segments else log.start_offset
            history.known_from = max(history.known_from, first)
        assert log.size_bytes == sum(len(entry.data) for entry in stored.entries), (
            f"the log does not have {log.size_bytes} bytes"
        )
        self.losses.check(log, stored, history)
        check_clean_part(log.start_offset, log.local.cleaned_to, stored, history)
        answers.check_epochs(log, stored)
        answers.check_transactions(log, stored, history, self.loaded_to)
        answers.check_producers(log, stored, history, self.expired)

    # appends and reads

    def append(self):
        if self.cutting:
            self.sync()
            return
        if self.log.discards.in_progress and self.disk.refusals:  # the disk has stopped the removal of its files
            end, self.cutting = self.log.end_offset, True
            self.log.truncate(end, partial(self.truncated, self.log, end, self.disk.refusals))
            return
        log, history, draws = self.log, self.history, self.draws
        end, entries = history.end, []
        for _ in range(draws.pick([1, 1, 2, 3])):
            self.epoch += draws.pick([0, 0, 0, 0, 1, 2])
            gap = self.config.compacts and history.end > 0 and draws.below(10) == 9  # from the cleaner of a leader
            producer_id, offset = draws.pick(self.writers), history.end + gap
            entry = history.write(draws.noise, producer_id, offset=offset, epoch=self.epoch, now_ms=self.now.wall_ms)
            entries.append(self.parsed.setdefault(entry.data, entry))
            draws.detail(in_words(entry))
        data = b"".join(entry.data for entry in entries)
        found = list(batches(data))
        for batch in found:
            correct_max_timestamp(data, batch)
        self.truncating_from = 0
        with self.disk.attempt("append"):
            log.append(data, found, self.now)
        self.jobs.pop("walk", None)  # nobody appends to a log while it is loaded
        if self.disk.failed:  # until the next sync, a power cut can bring its first batches back
            self.histories.append(history.until(end))
            self.half_appended = True
            self.pause_appends()
        elif draws.noise.below(4):  # most appends need no comparison of the whole log
            self.stored.entries += entries
            self.shape = self.shape_now()

    def lead_without_records(self):
        """The replica leads without an append. Its next leader may have records of an earlier epoch."""
        if not self.cutting:
            self.log.epochs.assign(self.epoch + 1, self.log.end_offset)

    def commit(self, *, everything=False):
        log = self.log
        # If the cleaner uses records that a power cut takes back, only other replicas have the right values.
        limit = self.history.synced_end if self.config.compacts else log.end_offset
        ends = [entry.end for entry in self.stored.between(log.high_watermark, limit)]
        if ends and not self.cutting:
            log.local.high_watermark = ends[-1] if everything or self.draws.below(2) else self.draws.pick(ends)
            self.draws.detail(f"the high watermark is {log.high_watermark}")
            self.losses.committed = max(self.losses.committed, log.high_watermark)
            answers.check_transactions(log, self.stored, self.history, self.loaded_to)

    def read(self):
        """Many reads repeat the last one or continue it, so that they meet the caches."""
        log, pick = self.log, self.draws.noise.pick
        for _ in range(3):
            offset = pick([log.reader.read_end, self.draws.noise.between(log.start_offset, log.end_offset)])
            end = pick([log.high_watermark, log.end_offset])
            read = answers.Read(offset, pick([1, 200, 10_000]), end, pick([True, True, False]))
            if self.last_read is not None and pick([True, False]):
                read = self.last_read[0]
            if log.start_offset <= read.offset <= log.end_offset:
                with self.disk.attempt("read", skips=SKIPS):
                    self.last_read = read, answers.check_read(log, self.stored, read)
                    if not read.at_least_one:  # the log may change before this read is repeated
                        log.reader.ahead = None
                        log.reader.read_ahead(read.offset, read.max_bytes, read.end_offset)

    def read_each_offset(self):
        for offset in reversed(range(self.log.start_offset, self.log.end_offset)):
            answers.check_read(self.log, self.stored, answers.Read(offset, 1, self.log.end_offset, at_least_one=True))

    def search(self):
        times = [record.timestamp for entry in self.stored.entries for record in entry.records]
        for timestamp in (
            (None, *(self.draws.noise.pick(times) + self.draws.noise.below(2) for _ in range(3))) if times else ()
        ):
            with self.disk.attempt("read", skips=SKIPS):
                answers.check_search(self.log, self.stored, timestamp)

    def walk(self):
        """A coordinator loads the log in slices, while the cleaner replaces its segments."""

        def walking(offset):
            for batch, chunk in self.log.reader.batches(offset):
                assert [entry.data for entry in self.stored.between(offset, 2**63)[:1]] == [bytes_of(batch, chunk)], (
                    f"a walk at offset {offset} does not get the next batch"
                )
                offset = batch.next_offset
                yield None

        self.advance("walk", partial(walking, self.log.start_offset), 2)

    def replay(self):
        """A truncation and a deletion use the producers below an offset, which may be inside a batch or behind a gap."""
        log = self.log
        for offset in range(log.start_offset, log.end_offset)[-4:]:
            states = finish(replay_producers(self.disk, log.folder, log.segments, offset, log.checkpoints.written))
            for batch in (batch for known in states.producers.values() for batch in known.batches):
                assert batch.last_offset < offset, f"the producers below offset {offset} remember {batch}"

    # truncations

    def truncate(self):
        log, draws = self.log, self.draws
        unclean = draws.below(3) == 2
        lowest = log.start_offset if unclean else max(self.losses.committed, log.start_offset)
        ends = [log.start_offset, *(entry.end for entry in self.stored.between(log.start_offset, log.end_offset))]
        ends = [end for end in ends if lowest <= end < log.end_offset]
        if self.cutting or not ends:
            return
        offset = end = draws.pick(ends)
        if (cut := self.stored.at(end)) is not None:
            offset = draws.between(end, cut.end - 1)
        end = min(end, log.discards.target_offset(offset))
        assert end >= lowest, f"a truncation to offset {offset} gives up the committed offset {end}"
        draws.detail(f"to offset {offset}" + " after an unclean election" * unclean)
        self.cutting = True
        self.forgetful |= unclean
        self.cut_to = end
        self.truncating_from = max(self.truncating_from, self.losses.committed)
        with self.disk.attempt("remove", "truncate", "replace", "read", skips=SKIPS):
            log.truncate(offset, partial(self.truncated, self.log, end, self.disk.refusals))
        self.follow_end()
        if self.disk.failed:
            self.pause_appends()
        else:
            self.loaded_to = max(self.loaded_to, log.high_watermark)
            log.local.high_watermark = min(log.high_watermark, end)

    def pause_appends(self):
        self.cutting = True
        self.waiting.append(partial(self.truncated, self.log, self.log.end_offset, self.disk.refusals))

    def follow_end(self):
        end = self.log.end_offset
        if self.cut_to <= end < self.history.end:
            self.histories.append(self.history.until(end))
            self.loaded_to = end
            self.losses.committed = min(self.losses.committed, end)

    def truncated(self, log, end, refusals):
        if log is not self.log:
            return
        self.cutting = False
        assert self.log.end_offset == end or refusals != self.disk.refusals, (
            f"the log was truncated to {end}, but ends at {self.log.end_offset}"
        )

    def restart_at(self):
        log, draws = self.log, self.draws
        if self.cutting:
            return
        lowest = log.end_offset
        if log.start_offset == log.end_offset:  # an empty log may go back
            lowest = max(lowest - 3, 0)
        offset = draws.between(min(lowest, log.end_offset), log.end_offset + 2)
        draws.detail(f"offset {offset}")
        waits, had_files = offset <= log.end_offset, bool(log.segments)
        with self.disk.attempt("replace"), suppress(StillThere):
            if waits:
                log.restarts.restart_at(offset, partial(self.truncated, self.log, offset, self.disk.refusals))
            else:
                log.restarts.restart_ahead(offset)
            self.cutting = waits
            self.histories.append(History(offset, offset))
            self.truncating_from = max(self.truncating_from, self.losses.committed)
            self.losses.committed = self.loaded_to = offset
            return
        if had_files and not log.segments:
            # It has given up deleted records and their producers, to go back later. Its offsets stay, so its history continues:
            # as after any deletion, a power cut can bring these records back, and keep the next ones.
            self.history.known_from = self.loaded_to = log.end_offset

    # deletions and the cleaner

    def delete(self):
        log = self.log
        if not self.cutting:
            # A follower gets the start of its leader, which may be above its own high watermark.
            highest = self.history.synced_end if self.config.compacts else log.end_offset
            offset = self.draws.pick([highest, *[self.draws.between(min(log.start_offset, highest), highest)] * 4])
            self.draws.detail(f"before offset {offset}")
            with self.disk.attempt("replace", "replace", "read", "remove", skips=SKIPS):
                log.retention.delete_before(offset)
                self.history.start = max(self.history.start, offset)
                self.losses.committed = max(self.losses.committed, offset)
            answers.check_snapshot(log)

    def retain(self):
        log, config, now_ms, refusals = self.log, self.config, self.now.wall_ms, self.disk.refusals
        slices, begins = self.draws.pick([2, ALL, ALL]), "retention" not in self.jobs
        self.advance("retention", self.retaining, slices)
        self.compare()
        if begins and slices == ALL and refusals == self.disk.refusals and log.segments:
            end = log.segments[1].base_offset if log.segments[1:] else log.end_offset
            first = self.stored.between(-1, end)
            ages = (now_ms - max(newest_ms(entry), entry.batch.max_timestamp) for entry in first)
            assert not first or end > log.high_watermark or not (0 <= config.retention_ms < min(ages)), (
                f"retention keeps the segment that ends at offset {end}"
            )

    def retaining(self):
        config, now_ms = self.config, self.now.wall_ms
        for _ in self.log.retention.retaining(self.now):
            history = self.history
            for producer_id, last in history.last_of.items():
                if now_ms - newest_ms(last) >= config.producer_id_expiration_ms and producer_id not in history.open:
                    self.expired[producer_id] = last.end
            if self.log.start_offset > history.start:
                self.check_deletion(now_ms)
                history.start = self.log.start_offset
            yield None

    def check_deletion(self, now_ms):
        log, config, stored = self.log, self.config, self.stored
        for entry in stored.between(self.history.start, log.start_offset):
            after = sum(len(later.data) for later in stored.between(entry.end, log.end_offset))
            expired = 0 <= config.retention_ms < now_ms - newest_ms(entry) or 0 <= config.retention_bytes <= after
            assert expired, f"retention deletes offset {entry.base}, which it must keep"
            assert entry.end <= self.losses.committed, f"retention deletes offset {entry.base}, which it must keep"

    def clean(self):
        """Run a part of a round, or all of it."""
        if not self.log.compaction.awaits_sync and self.draws.below(2):
            self.catch_up()
            self.compare()
        for _ in range(self.draws.pick([1, 2, 4, 6, 30, 30])):
            if self.log.compaction.awaits_sync:
                self.sync()
            self.advance("cleaner", self.cleaning, self.draws.noise.pick([3, ALL, ALL]))
            self.compare()
            if "cleaner" not in self.jobs and not self.log.compaction.awaits_sync:
                return

    def cleaning(self):
        now = self.now

        def in_sync():
            self.losses.began_ms, self.losses.in_sync = now.wall_ms, self.draws.below(4) < 3
            return self.losses.in_sync

        return self.log.compaction.cleaning(now, in_sync)

    # slices and syncs

    def advance(self, name, begin, slices):
        job = self.jobs.pop(name, None) or begin()
        with self.disk.attempt(*ANY, skips=SKIPS):
            if len(list(islice(job, slices))) == slices:
                self.jobs[name] = job

    def start(self, name, job):
        """As in a broker, the work of the log begins at once."""
        if next(job, None) is not None:
            self.jobs[f"{next(self.numbers)}: {name}"] = job

    def continue_work(self):
        if self.jobs:
            name = self.draws.pick(list(self.jobs))
            self.advance(name, partial(iter, ()), self.draws.pick([1, 3, ALL]))

    def checkpoint(self):
        self.advance("checkpoint", self.log.checkpoints.beginning, self.draws.pick([1, ALL, ALL]))

    def catch_up(self):
        """Commit all records, and move the recovery point behind them."""
        log, refusals = self.log, self.disk.refusals
        for _ in range(3):
            if self.waiting or self.running or self.history.synced_end < log.end_offset:
                self.sync(whole=True)
                self.compare()
        self.commit(everything=True)
        self.jobs.pop("checkpoint", None)
        self.advance("checkpoint", log.checkpoints.beginning, ALL)
        self.sync(whole=True)
        assert (
            not (log.checkpoints.recovery_point < log.high_watermark == log.end_offset)
            or not log.segments
            or refusals != self.disk.refusals
        ), f"a checkpoint leaves the recovery point at {log.checkpoints.recovery_point}"

    def sync(self, *, whole=False):
        """Begin a sync, end it, or both."""
        if self.running is None:
            history = self.history
            promise = partial(self.promise, history, history.start, history.end)
            self.running, self.waiting = (self.disk.begin_sync(), [promise, *self.waiting]), []
            if not whole and self.draws.below(3) == 2:
                return
        (sync, actions), self.running = self.running, None
        sync.run()
        self.disk.end_sync(sync)
        for action in actions:
            with self.disk.attempt(*ANY, skips=SKIPS):
                action()
            assert not self.disk.failed, "an error of the disk leaves the work that follows a sync"
            if self.cutting:
                self.follow_end()

    def promise(self, history, start, end):
        history.synced_start, history.synced_end = start, end
        del self.histories[: self.histories.index(history)]
        self.half_appended &= len(self.histories) > 1

    def settle(self):
        """All work ends, and then the log has no files that it has given up."""
        log = self.log
        for _ in range(MOST_SYNCS):
            if not (self.jobs or self.waiting or self.running):
                break
            self.continue_work()
            self.compare()
            self.sync()
            self.compare()
        else:
            pytest.fail("the work of the log does not end")
        assert not log.compaction.awaits_sync, "the cleaner or a truncation waits, but not for a sync"
        assert not self.cutting, "the cleaner or a truncation waits, but not for a sync"
        paths = [f"{FOLDER}/{name}" for name in self.disk.list(FOLDER) if name.endswith(LOG)]
        if not (self.disk.refusals or self.config.compacts):  # else some files may stay until the next start
            for path in sorted(set(paths) - {segment.path(LOG) for segment in log.segments}):
                pytest.fail(f"{path} is not a part of the log, but stays")

    # crashes

    def open(self, *, new_process=True):
        work = RecoveryWork(self.limits)
        work.start = self.start
        self.jobs = {name: job for name, job in self.jobs.items() if name[0].isdigit() and not new_process}
        self.cutting, self.last_read = False, None
        if new_process:
            self.waiting, self.running = [], None
            self.disk.close()
            self.disk.open()
            sync_folder(ROOT, self.disk.system)  # as a broker does when it records its start
        self.disk.failed = True
        while self.disk.failed:
            self.log = Log(self.disk, FOLDER, self.config, self.report, self.when_durable, work)
            with self.disk.attempt(*ANY, skips=SKIPS):
                self.log.open(self.now)
        self.loaded_to = self.log.end_offset
        assert self.log.high_watermark <= max(self.losses.committed, self.log.start_offset, self.truncating_from), (
            f"the high watermark {self.log.high_watermark} is not committed"
        )
        self.losses.committed = max(self.losses.committed, self.log.high_watermark)

    def when_durable(self, action):
        self.waiting.append(action)

    def reopen(self):
        """The same process opens the log again. The old object must not use the files when its syncs end."""
        self.log.abandon()
        self.open(new_process=False)
        if self.half_appended:
            self.pause_appends()

    def kill(self):
        self.open()
        if self.half_appended and len(self.histories) > 1:  # as in `append`
            for segment in self.log.segments:
                self.disk.mark_dirty(segment.log_path)
            self.pause_appends()

    def stop_cleanly(self):
        """After a clean stop, even the high watermark is the same. Some files are damaged that the log can build again."""
        log, disk, draws = self.log, self.disk, self.draws
        log.prepare_close()
        disk.sync_all()
        log.close()
        disk.sync_all()
        self.promise(self.history, self.history.start, self.history.end)
        disk.close()
        derived = [name for name in disk.list(FOLDER) if name.endswith((INDEX, TIMEINDEX, SNAPSHOT, epochs.FILE))]
        if derived and draws.below(3):
            self.damage(f"{FOLDER}/{draws.pick(derived[-draws.pick([2, 4, len(derived)]) :])}")
        self.open()
        assert not log.segments or self.log.high_watermark == log.high_watermark, (
            f"the high watermark was {log.high_watermark}, and is {self.log.high_watermark}"
        )

    def damage(self, path):
        disk = self.disk
        content = bytes(disk.read(path, 0, disk.size(path)))
        self.draws.detail(f"{path} is damaged or lost")
        self.forgetful |= path.endswith(SNAPSHOT)
        disk.open()
        disk.remove(path)
        if self.draws.below(2):
            disk.append(path, content[:-3] + b"\xff\xff" + content[-1:] if path.endswith(SNAPSHOT) else content + b"?")
        disk.sync_all()

    def power_cut(self):
        """The log is the start of one of its histories, with all that was synced."""
        self.disk.power_cut()
        self.open()
        log, histories = self.log, self.histories
        errors = []
        wrong_offsets = []
        # A deletion is not atomic with its snapshot, and the deleted records may not have been synced.
        self.forgetful |= not log.segments or histories[0].synced_start < histories[-1].start
        self.read_files()
        for index in reversed(range(len(histories))):
            rest = None
            try:
                rest = self.recovered(histories[index:])
                self.check(rest)
            except (AssertionError, pytest.fail.Exception) as error:
                (wrong_offsets if rest is None else errors).append(error)
            else:
                self.histories = [rest]
                known = max(log.high_watermark, log.checkpoints.recovery_point)
                self.losses.committed = max(min(self.losses.committed, log.end_offset), known)
                return
        raise (errors or wrong_offsets)[0]  # a history with the offsets of the log tells what is really wrong

    def recovered(self, histories):
        """Return the rest of the first history. A part of the changes that have led to the others may have survived."""
        start, end, history = self.log.start_offset, self.log.end_offset, histories[0]
        synced_end = min(one.synced_end for one in histories)
        if any(one.start == one.end for one in histories[1:]):  # a truncation removes the files of deleted records, too
            synced_end = min(synced_end, history.synced_start)
        if not (
            history.synced_start <= start <= max(one.start for one in histories) and synced_end <= end <= history.end
        ):
            synced = f"{history.synced_start} to {synced_end} of {history.start} to {history.end}"
            pytest.fail(f"a power cut leaves the offsets {start} to {end}, but {synced} were synced")
        rest = history.until(end)
        rest.start = rest.synced_start = start
        rest.synced_end = end
        return rest


def bytes_of(batch, chunk):
    return bytes(chunk[batch.position : batch.position + batch.size])


def in_words(entry):
    batch = entry.batch
    content = [(one.key, one.value and one.value[:9]) for one in entry.records]
    what = ("commit" if entry.commits else "abort") if batch.is_control else content
    return f"offset {entry.base}, epoch {entry.epoch}, producer {batch.producer_id}: {what}"


WRITERS = [[-1], [-1, IDEMPOTENT], [1, 2], [1, 1, -1], [-1, IDEMPOTENT, 1, 2, 3]]
CONFIGS = {
    "segment_bytes": [100, 300, 300, 900],
    "index_interval_bytes": [0, 0, 150, 4096],
    "retention_ms": [-1, 300, 1000],
    "retention_bytes": [-1, -1, 500],
    "delete_retention_ms": [0, 0, 200],
    "min_compaction_lag_ms": [0, 0, 0, 200],
    "producer_id_expiration_ms": [10**9, 10**9, 10**9, 300],
}


def draw_config(draws, policy, **fixed):
    chosen = {name: draws.choose(name, values) for name, values in CONFIGS.items() if name not in fixed}
    return LogConfig(cleanup_policy=tuple(policy.split(",")), min_cleanable_dirty_ratio=0, **chosen, **fixed)


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["delete", "compact", "compact,delete"])
@drawn(size(20, 250))
def test_log_loses_only_what_it_may(policy, draws):
    config = draw_config(draws, policy)
    log = OwnedLog(draws, RefusingDisk(draws), config, draws.choose("producers", WRITERS))
    log.play(*(log.append, log.append, log.append, log.catch_up, log.append)[: draws.pick([0, 3, 5, 5])])
    # A producer never expires before its last batch is committed.
    truncations = 0 if config.producer_id_expiration_ms < 10**9 else 3
    steps = {
        log.append: 16, log.commit: 3, log.sync: 3, log.checkpoint: 2, log.catch_up: 3, log.continue_work: 2,
        log.settle: 1, log.read: 5, log.search: 2, log.walk: 1, log.lead_without_records: 1, log.truncate: truncations,
        log.restart_at: draws.pick([0, 0, 1]), log.delete: draws.pick([0, 1, 3]), log.retain: 2 * config.deletes,
        log.clean: 7 * config.compacts, log.power_cut: 1, log.kill: 1, log.reopen: 1, log.stop_cleanly: 1,
    }  # fmt: skip
    for step in draws.steps(50, steps):
        log.do(step)


@pytest.mark.slow
@pytest.mark.parametrize(
    "sequence",
    [
        "append kill settle sync power_cut commit retain",
        "append sync append append power_cut",
        "append catch_up clean clean",
        "append append replay delete truncate settle",
        "append catch_up delete restart_at append power_cut",
        "append append read_each_offset truncate settle append append read_each_offset",
    ],
)
@drawn(size(6, 300))
def test_log_loses_only_what_it_may_in_a_sequence_that_chance_seldom_finds(sequence, draws):
    """The disk refuses nothing, because that would break most sequences."""
    policy = "compact" if "clean" in sequence else "delete"
    config = draw_config(
        draws, policy, segment_bytes=300, retention_bytes=400, delete_retention_ms=200, producer_id_expiration_ms=10**9
    )
    log = OwnedLog(draws, RefusingDisk(draws, [0]), config, draws.choose("producers", WRITERS[::-1]))
    for _ in range(4):
        log.play(*(getattr(log, name) for name in sequence.split()))
