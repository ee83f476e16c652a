"""A drill of one log: appends, reads, truncations, deletions and the cleaner, with syncs, disk errors and crashes between their slices.

The drill is the owner of the log, and keeps the rules of `tautolog.core.log.log`. After each action, the files have the history, except
for what may be lost (`losses`), and the log gives the right answers (`answers`).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import count, islice
from typing import Final

from support.drills.storage import answers
from support.drills.storage.drill import StorageDrill, fail
from support.drills.storage.history import IDEMPOTENT, History, newest_ms
from support.drills.storage.losses import Losses, check_clean_part
from tautolog.core.log import epochs
from tautolog.core.log.config import LogConfig
from tautolog.core.log.dropping import StillThere
from tautolog.core.log.log import Log
from tautolog.core.log.segment import INDEX, LOG, SNAPSHOT, TIMEINDEX
from tautolog.core.log.work import RecoveryWork
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.timers import Action
from tautolog.invariants.loading.rebuilt_indexes import RebuiltIndexes
from tautolog.invariants.logs import Entries, Entry
from tautolog.net.disk.directory import sync_folder
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, batches
from tautolog.protocol.records.timestamps import mend
from tautolog.sim import probes
from tautolog.sim.choices import Stream
from tautolog.sim.disk import ROOT, Event, Operation, Sync
from tautolog.sim.guarantees import CheckFailed, Guarantee

_FOLDER: Final = "drill"
_ANY: Final[tuple[Operation, ...]] = ("append", "replace", "replace", "remove", "rename", "truncate", "read")
_SKIPS: Final = (0, 0, 0, 1, 1, 2, 3)
_ALL: Final = 10_000
"""More slices than any work has."""
_MOST_SYNCS: Final = 500
_IO_ERROR: Final = os.strerror(errno.EIO)


class LogDrill(StorageDrill):
    """`_histories` has the present history last, and before it those that a power cut can bring back."""

    subject = "a log"

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream)
        pick = stream.pick
        self._config = LogConfig(
            cleanup_policy=pick([("delete",), ("delete",), ("compact",), ("compact",), ("compact", "delete")]),
            segment_bytes=pick([100, 300, 300, 900]),
            index_interval_bytes=pick([0, 0, 150, 4096]),
            retention_ms=pick([-1, 300, 1000]),
            retention_bytes=pick([-1, -1, 500]),
            delete_retention_ms=pick([0, 0, 200]),
            min_cleanable_dirty_ratio=0,
            min_compaction_lag_ms=pick([0, 0, 0, 200]),
            producer_id_expiration_ms=pick([10**9, 10**9, 10**9, 300]),
        )
        self._writers = pick([[-1], [-1, IDEMPOTENT], [1, 2], [1, 1, -1], [-1, IDEMPOTENT, 1, 2, 3]])
        self._now = Instant(0, 1_000_000)
        self._epoch = 0
        self._histories = [History(0, 0)]
        self._stored = Entries()
        self._parsed: dict[bytes, Entry] = {}
        self._expired: dict[int, int] = {}
        self._losses = Losses(self._expired)
        self._shape: object = None
        self._loaded_to = self._cut_to = 0
        self._truncating_from = 0
        """The committed offset before a truncation or a `restart_at`. A crash may bring it back, until the next append."""
        self._damaged = self._forgetful = self._cutting = self._changed = False
        self._half_appended = False
        self._emptied = False
        """Whether a truncation has removed all files. Then a recovery may miss deleted records, and says so."""
        self.disk.observers.append(self._note)
        self._rebuilt = RebuiltIndexes(self.disk, lambda: [self._log])
        self._waiting: list[Action] = []
        self._running: tuple[Sync, list[Action]] | None = None
        self._jobs: dict[str, Iterator[object]] = {}
        self._numbers = count()
        self._last_read: tuple[answers.Read, Buffer] | None = None

    def run(self, actions: int) -> None:
        """See `StorageDrill.run`. The limits for large reads and many keys are tiny."""
        keys = self.stream.pick([100, 100, 2])
        self.limits = NodeLimits(unbounded_read_bytes=100, cleaner_keys=keys, cleaner_write_bytes=150)
        super().run(actions)

    def begin(self) -> Mapping[Callable[[], None], int]:
        """See `StorageDrill.begin`."""
        config, pick = self._config, self.stream.pick
        self._open()
        for action in (self._append, self._append, self._append, self._catch_up, self._append)[: pick([0, 3, 5, 5])]:
            self.do(action)
        # A producer never expires before its last batch is committed.
        truncations = 0 if config.producer_id_expiration_ms < 10**9 else pick([2, 4])
        return {
            self._append: 16, self._commit: 3, self._sync: 3, self._checkpoint: 2, self._catch_up: 3, self._continue: 2,
            self._settle: 1, self._read: 3, self._search: 2, self._walk: 1, self._lead: 1, self._truncate: truncations,
            self._restart_at: pick([0, 0, 1]), self._delete: pick([0, 1, 3]), self._retain: 2 * config.deletes,
            self._clean: 7 * config.compacts, self._crash: 2, self._stop: 1,
        }  # fmt: skip

    def do(self, action: Callable[[], None]) -> None:
        """See `StorageDrill.do`. A crash often follows the rare changes of files, before or after their first sync."""
        self._now = self._now._replace(wall_ms=self._now.wall_ms + self.stream.pick([0, 10, 100]))
        self._losses.now_ms = self._now.wall_ms
        self._changed = False
        super().do(action)
        self._compare()
        if self._changed and action not in {self._crash, self._stop} and not self.stream.below(5):
            for following in self.stream.pick([(), (), (self._sync,), (self._append,)]):
                self.do(following)
            self.do(self._crash)

    def _note(self, event: Event, _path: str) -> None:
        self._changed |= event in {"truncate", "remove", "rename", "replace"}

    @property
    def _history(self) -> History:
        return self._histories[-1]

    def _report(self, level: str, text: str) -> None:
        expected = level == "info" or text.endswith(("removed", "later segments")) or _IO_ERROR in text
        # A truncation writes and removes snapshots while the checkpoint is not synced. A recovery then reads the batches.
        excused = self._damaged or self.refusals or (SNAPSHOT in text and (self._forgetful or self._histories[1:]))
        if not (expected or self._emptied or self._rebuilt.explains(text) or (excused and level != "error")):
            fail(f"the log reports: {text}", Guarantee.DURABLE)
        self._forgetful |= "producers" in text

    # comparisons

    def _compare(self) -> None:
        log, history = self._log, self._history
        if (log.start_offset, log.end_offset) != (history.start, history.end):
            text = f"the log has the offsets {log.start_offset} to {log.end_offset}, and not {history.start} to {history.end}"
            fail(text, Guarantee.RECORDS_SURVIVE)
        if log.recovery_point > max(self._losses.committed, log.start_offset) and not self._cutting:
            fail(f"the recovery point {log.recovery_point} is not committed", Guarantee.CONFIRMED_IS_COMMITTED)
        if not log.start_offset <= log.high_watermark <= log.end_offset:
            fail(f"the high watermark {log.high_watermark} is outside the log", Guarantee.CONFIRMED_IS_COMMITTED)
        if self._shape != self._shape_now():
            self._read_files()
            self._check(history)

    def _shape_now(self) -> object:
        log = self._log
        return log, log.start_offset, log.cleaned_to, [(segment, segment.size) for segment in log.segments]

    def _read_files(self) -> None:
        entries = []
        with self.disk.without_faults():
            for segment in self._log.segments:
                data = bytes(self.disk.read(segment.log_path, 0, segment.size))
                for batch in batches(data):
                    raw = data[batch.position : batch.position + batch.size]
                    entries.append(self._parsed.get(raw) or self._parsed.setdefault(raw, Entry(batch, data, "", 0)))
        self._stored.entries, self._shape = entries, self._shape_now()

    def _check(self, history: History) -> None:
        log, stored = self._log, self._stored
        if self._forgetful:
            first = log.segments[0].base_offset if log.segments else log.start_offset
            history.known_from = max(history.known_from, first)
        if log.size_bytes != sum(len(entry.data) for entry in stored.entries):
            fail(f"the log does not have {log.size_bytes} bytes", Guarantee.DESCRIPTIONS)
        self._losses.check(log, stored, history)
        check_clean_part(log.start_offset, log.cleaned_to, stored, history)
        answers.check_indexes(log, stored)
        answers.check_epochs(log, stored)
        answers.check_transactions(log, stored, history, self._loaded_to)
        answers.check_producers(log, stored, history, self._expired)

    # appends and reads

    def _append(self) -> None:
        if self._cutting:
            self._sync()
            return
        if self._log.is_emptying and self.refusals:  # the disk has stopped the removal of its files
            end, self._cutting = self._log.end_offset, True
            self._log.truncate(end, partial(self._truncated, self._log, end, self.refusals))
            return
        log, history, stream = self._log, self._history, self.stream
        end, entries = history.end, []
        for _ in range(stream.pick([1, 1, 2, 3])):
            self._epoch += stream.pick([0, 0, 0, 0, 1, 2])
            gap = self._config.compacts and history.end > 0 and not stream.below(10)  # from the cleaner of a leader
            producer_id, offset = stream.pick(self._writers), history.end + gap
            entry = history.write(stream, producer_id, offset=offset, epoch=self._epoch, now_ms=self._now.wall_ms)
            entries.append(self._parsed.setdefault(entry.data, entry))
        data = b"".join(entry.data for entry in entries)
        found = list(batches(data))
        for batch in found:
            mend(data, batch)
        self._truncating_from = 0
        with self.attempt("append"):
            log.append(data, found, self._now)
        self._jobs.pop("walk", None)  # nobody appends to a log while it is loaded
        if self.failed:  # until the next sync, a power cut can bring its first batches back
            self._histories.append(history.until(end))
            self._half_appended = True
            self._pause_appends()
        elif stream.below(4):  # most appends need no comparison of the whole log
            self._stored.entries += entries
            self._shape = self._shape_now()

    def _lead(self) -> None:
        """The replica leads without an append. Its next leader may have records of an earlier epoch."""
        if not self._cutting:
            self._log.epochs.assign(self._epoch + 1, self._log.end_offset)

    def _commit(self, *, everything: bool = False) -> None:
        log = self._log
        # If the cleaner uses records that a power cut takes back, only other replicas have the right values.
        limit = self._history.synced_end if self._config.compacts else log.end_offset
        ends = [entry.end for entry in self._stored.between(log.high_watermark, limit)]
        if ends and not self._cutting:
            log.high_watermark = ends[-1] if everything or self.stream.below(2) else self.stream.pick(ends)
            self._losses.committed = max(self._losses.committed, log.high_watermark)
            answers.check_transactions(log, self._stored, self._history, self._loaded_to)

    def _read(self) -> None:
        """Many reads repeat the last one or continue it, so that they meet the caches."""
        log, pick = self._log, self.stream.pick
        for _ in range(3):
            offset = pick([log.read_end, self.stream.between(log.start_offset, log.end_offset)])
            end = pick([log.high_watermark, log.end_offset])
            read = answers.Read(offset, pick([1, 200, 10_000]), end, pick([True, True, False]))
            if self._last_read is not None and pick([True, False]):
                read = self._last_read[0]
            if log.start_offset <= read.offset <= log.end_offset:
                with self.attempt("read", skips=_SKIPS):
                    self._last_read = read, answers.check_read(log, self._stored, read)
                    if not read.at_least_one:  # the log may change before this read is repeated
                        log.ahead = None
                        log.read_ahead(read.offset, read.max_bytes, read.end_offset)

    def _search(self) -> None:
        times = [record.timestamp for entry in self._stored.entries for record in entry.records]
        for timestamp in (None, *(self.stream.pick(times) + self.stream.below(2) for _ in range(3))) if times else ():
            with self.attempt("read", skips=_SKIPS):
                answers.check_search(self._log, self._stored, timestamp)

    def _walk(self) -> None:
        """A coordinator loads the log in slices, while the cleaner replaces its segments."""

        def walking(offset: int) -> Iterator[None]:
            for batch, chunk in self._log.batches(offset):
                if [entry.data for entry in self._stored.between(offset, 2**63)[:1]] != [_bytes_of(batch, chunk)]:
                    fail(f"a walk at offset {offset} does not get the next batch", Guarantee.RESTORED)
                offset = batch.next_offset
                yield None

        self._advance("walk", partial(walking, self._log.start_offset), 2)

    # truncations

    def _truncate(self) -> None:
        log, stream = self._log, self.stream
        unclean = not stream.below(3)
        lowest = log.start_offset if unclean else max(self._losses.committed, log.start_offset)
        ends = [log.start_offset, *(entry.end for entry in self._stored.between(log.start_offset, log.end_offset))]
        ends = [end for end in ends if lowest <= end < log.end_offset]
        if self._cutting or not ends:
            return
        offset = end = stream.pick(ends)
        if (cut := self._stored.at(end)) is not None:
            offset = stream.between(end, cut.end - 1)
        end = min(end, log.cut_point(offset))
        if end < lowest:
            fail(f"a truncation to offset {offset} gives up the committed offset {end}", Guarantee.RECORDS_SURVIVE)
        self._cutting = True
        self._forgetful |= unclean
        self._cut_to = end
        self._truncating_from = max(self._truncating_from, self._losses.committed)
        with self.attempt("remove", "truncate", "replace", "read", skips=_SKIPS):
            log.truncate(offset, partial(self._truncated, self._log, end, self.refusals))
        self._follow_end()
        if self.failed:
            self._pause_appends()
        else:
            self._loaded_to = max(self._loaded_to, log.high_watermark)
            log.high_watermark = min(log.high_watermark, end)

    def _pause_appends(self) -> None:
        self._cutting = True
        self._waiting.append(partial(self._truncated, self._log, self._log.end_offset, self.refusals))

    def _follow_end(self) -> None:
        end = self._log.end_offset
        if self._cut_to <= end < self._history.end:
            self._histories.append(self._history.until(end))
            self._loaded_to = end
            self._emptied |= not self._log.segments
            self._losses.committed = min(self._losses.committed, end)

    def _truncated(self, log: Log, end: int, refusals: int) -> None:
        if log is not self._log:
            return
        self._cutting = False
        if self._log.end_offset != end and refusals == self.refusals:
            fail(f"the log was truncated to {end}, but ends at {self._log.end_offset}", Guarantee.REPLICAS_AGREE)

    def _restart_at(self) -> None:
        log, stream = self._log, self.stream
        if self._cutting:
            return
        lowest = log.end_offset
        if log.start_offset == log.end_offset:  # an empty log may go back
            lowest = max(lowest - 3, 0)
        offset = stream.between(min(lowest, log.end_offset), log.end_offset + 2)
        waits, had_files = offset <= log.end_offset, bool(log.segments)
        with self.attempt("replace"), suppress(StillThere):
            log.restart_at(offset, partial(self._truncated, self._log, offset, self.refusals) if waits else None)
            self._cutting = waits
            self._histories.append(History(offset, offset))
            self._truncating_from = max(self._truncating_from, self._losses.committed)
            self._losses.committed = self._loaded_to = offset
            return
        if had_files and not log.segments:
            # It has given up deleted records and their producers, to go back later. Its offsets stay, so its history continues:
            # as after any deletion, a power cut can bring these records back, and keep the next ones.
            self._history.known_from = self._loaded_to = log.end_offset

    # deletions and the cleaner

    def _delete(self) -> None:
        log = self._log
        if not self._cutting:
            # A follower gets the start of its leader, which may be above its own high watermark.
            highest = self._history.synced_end if self._config.compacts else log.end_offset
            offset = self.stream.pick([highest, *[self.stream.between(min(log.start_offset, highest), highest)] * 4])
            with self.attempt("replace", "replace", "read", "remove", skips=_SKIPS):
                log.delete_before(offset)
                self._history.start = max(self._history.start, offset)
                self._losses.committed = max(self._losses.committed, offset)
            answers.check_snapshot(log)

    def _retain(self) -> None:
        log, config, now_ms, refusals = self._log, self._config, self._now.wall_ms, self.refusals
        slices, begins = self.stream.pick([2, _ALL, _ALL]), "retention" not in self._jobs
        self._advance("retention", self._retaining, slices)
        self._compare()
        if begins and slices == _ALL and refusals == self.refusals and log.segments:
            end = log.segments[1].base_offset if log.segments[1:] else log.end_offset
            first = self._stored.between(-1, end)
            ages = (now_ms - max(newest_ms(entry), entry.batch.max_timestamp) for entry in first)
            if first and end <= log.high_watermark and 0 <= config.retention_ms < min(ages):
                fail(f"retention keeps the segment that ends at offset {end}", Guarantee.PROGRESS)

    def _retaining(self) -> Iterator[None]:
        config, now_ms = self._config, self._now.wall_ms
        for _ in self._log.retaining(self._now):
            history = self._history
            for producer_id, last in history.last_of.items():
                if now_ms - newest_ms(last) >= config.producer_id_expiration_ms and producer_id not in history.open:
                    self._expired[producer_id] = last.end
            if self._log.start_offset > history.start:
                self._check_deletion(now_ms)
                history.start = self._log.start_offset
            yield None

    def _check_deletion(self, now_ms: int) -> None:
        log, config, stored = self._log, self._config, self._stored
        for entry in stored.between(self._history.start, log.start_offset):
            after = sum(len(later.data) for later in stored.between(entry.end, log.end_offset))
            expired = 0 <= config.retention_ms < now_ms - newest_ms(entry) or 0 <= config.retention_bytes <= after
            if not expired or entry.end > self._losses.committed:
                fail(f"retention deletes offset {entry.base}, which it must keep", Guarantee.RETENTION)

    def _clean(self) -> None:
        """Run a part of a round, or all of it."""
        if not self._log.cleaner_waits and self.stream.below(2):
            self._catch_up()
            self._compare()
        for _ in range(self.stream.pick([1, 2, 4, 6, 30, 30])):
            if self._log.cleaner_waits:
                self._sync()
            self._advance("cleaner", self._cleaning, self.stream.pick([3, _ALL, _ALL]))
            self._compare()
            if "cleaner" not in self._jobs and not self._log.cleaner_waits:
                return

    def _cleaning(self) -> Iterator[int]:
        now = self._now

        def in_sync() -> bool:
            self._losses.began_ms, self._losses.in_sync = now.wall_ms, bool(self.stream.below(4))
            return self._losses.in_sync

        return self._log.cleaning(now, in_sync)

    # slices and syncs

    def _advance(self, name: str, begin: Callable[[], Iterator[object]], slices: int) -> None:
        job = self._jobs.pop(name, None) or begin()
        with self.attempt(*_ANY, skips=_SKIPS):
            if len(list(islice(job, slices))) == slices:
                self._jobs[name] = job

    def _start(self, name: str, job: Iterator[object]) -> None:
        """As in a broker, the work of the log begins at once."""
        if next(job, None) is not None:
            self._jobs[f"{next(self._numbers)}: {name}"] = job

    def _continue(self) -> None:
        if self._jobs:
            name = self.stream.pick(list(self._jobs))
            self._advance(name, partial(iter, ()), self.stream.pick([1, 3, _ALL]))

    def _checkpoint(self) -> None:
        self._advance("checkpoint", self._log.checkpointing, self.stream.pick([1, _ALL, _ALL]))

    def _catch_up(self) -> None:
        """Commit all records, and move the recovery point behind them."""
        log, refusals = self._log, self.refusals
        for _ in range(3):
            if self._waiting or self._running or self._history.synced_end < log.end_offset:
                self._sync(whole=True)
                self._compare()
        self._commit(everything=True)
        self._jobs.pop("checkpoint", None)
        self._advance("checkpoint", log.checkpointing, _ALL)
        self._sync(whole=True)
        if log.recovery_point < log.high_watermark == log.end_offset and log.segments and refusals == self.refusals:
            fail(f"a checkpoint leaves the recovery point at {log.recovery_point}", Guarantee.PROGRESS)

    def _sync(self, *, whole: bool = False) -> None:
        """Begin a sync, end it, or both."""
        if self._running is None:
            history = self._history
            promise = partial(self._promise, history, history.start, history.end)
            self._running, self._waiting = (self.disk.begin_sync(), [promise, *self._waiting]), []
            if not whole and not self.stream.below(3):
                return
        (sync, actions), self._running = self._running, None
        sync.run()
        self.disk.end_sync(sync)
        for action in actions:
            with self.attempt(*_ANY, skips=_SKIPS):
                action()
            if self.failed:
                fail("an error of the disk leaves the work that follows a sync", Guarantee.PROGRESS)
            if self._cutting:
                self._follow_end()

    def _promise(self, history: History, start: int, end: int) -> None:
        history.synced_start, history.synced_end = start, end
        del self._histories[: self._histories.index(history)]
        self._half_appended &= len(self._histories) > 1

    def _settle(self) -> None:
        """All work ends, and then the log has no files that it has given up."""
        log = self._log
        for _ in range(_MOST_SYNCS):
            if not (self._jobs or self._waiting or self._running):
                break
            self._continue()
            self._compare()
            self._sync()
            self._compare()
        else:
            fail("the work of the log does not end", Guarantee.PROGRESS)
        if log.cleaner_waits or self._cutting:
            fail("the cleaner or a truncation waits, but not for a sync", Guarantee.PROGRESS)
        paths = [f"{_FOLDER}/{name}" for name in self.disk.list(_FOLDER) if name.endswith(LOG)]
        if not (self.refusals or self._config.compacts):  # else some files may stay until the next start
            for path in sorted(set(paths) - {segment.path(LOG) for segment in log.segments}):
                fail(f"{path} is not a part of the log, but stays", Guarantee.PROGRESS)

    # crashes

    def _open(self, *, new_process: bool = True) -> None:
        work = RecoveryWork(self.limits)
        work.start = self._start
        self._jobs = {name: job for name, job in self._jobs.items() if name[0].isdigit() and not new_process}
        self._cutting, self._last_read = False, None
        if new_process:
            self._waiting, self._running = [], None
            self.disk.close()
            self.disk.open()
            sync_folder(ROOT, self.disk.system)  # as a broker does when it records its start
        self.failed = True
        while self.failed:
            self._log = Log(self.disk, _FOLDER, self._config, self._report, self._when_durable, work)
            with self.attempt(*_ANY, skips=_SKIPS):
                self._log.open(self._now)
        self._loaded_to = self._log.end_offset
        if self._log.high_watermark > max(self._losses.committed, self._log.start_offset, self._truncating_from):
            fail(f"the high watermark {self._log.high_watermark} is not committed", Guarantee.CONFIRMED_IS_COMMITTED)
        self._losses.committed = max(self._losses.committed, self._log.high_watermark)

    def _when_durable(self, action: Action) -> None:
        self._waiting.append(action)

    def _crash(self) -> None:
        how = self.stream.pick([self._power_cut, self._power_cut, self._kill, self._kill, self._abandon])
        self.done[-1] = how.__name__.strip("_").replace("_", " ")
        how()

    def _abandon(self) -> None:
        """The same process opens the log again. The old object must not use the files when its syncs end."""
        self._log.abandon()
        self._open(new_process=False)
        if self._half_appended:
            self._pause_appends()

    def _kill(self) -> None:
        old = self._log
        self._open()
        written = probes.checkpoint_of(old)._replace(discarded_to=0)  # a recovery completes the removal
        stored = written, min(written.cleaned_to, old.end_offset)
        if (probes.checkpoint_of(self._log), self._log.cleaned_to) != stored:
            fail(
                f"the checkpoint was {probes.checkpoint_of(old)}, and is {probes.checkpoint_of(self._log)} now",
                Guarantee.RESTORED,
            )
        if self._half_appended and len(self._histories) > 1:  # as in `_append`
            for segment in self._log.segments:
                self.disk.mark_dirty(segment.log_path)
            self._pause_appends()

    def _stop(self) -> None:
        """After a clean stop, even the high watermark is the same. Some files are damaged that the log can build again."""
        log, disk, stream = self._log, self.disk, self.stream
        log.prepare_close()
        disk.sync_all()
        log.close()
        disk.sync_all()
        self._promise(self._history, self._history.start, self._history.end)
        disk.close()
        derived = [name for name in disk.list(_FOLDER) if name.endswith((INDEX, TIMEINDEX, SNAPSHOT, epochs.FILE))]
        if derived and stream.below(3):
            self._damage(f"{_FOLDER}/{stream.pick(derived[-stream.pick([2, 4, len(derived)]) :])}")
        self._open()
        if log.segments and self._log.high_watermark != log.high_watermark:
            fail(f"the high watermark was {log.high_watermark}, and is {self._log.high_watermark}", Guarantee.RESTORED)

    def _damage(self, path: str) -> None:
        disk = self.disk
        content = bytes(disk.read(path, 0, disk.size(path)))
        self.done[-1] += f" with damage in {path}"
        self._damaged = True
        self._forgetful |= path.endswith(SNAPSHOT)
        disk.open()
        disk.remove(path)
        if self.stream.below(2):
            disk.append(path, content[:-3] + b"\xff\xff" + content[-1:] if path.endswith(SNAPSHOT) else content + b"?")
        disk.sync_all()

    def _power_cut(self) -> None:
        """The log is the start of one of its histories, with all that was synced."""
        self.disk.power_cut()
        self._open()
        log, histories = self._log, self._histories
        errors: list[CheckFailed] = []
        wrong_offsets: list[CheckFailed] = []
        # A deletion is not atomic with its snapshot, and the deleted records may not have been synced.
        self._forgetful |= not log.segments or histories[0].synced_start < histories[-1].start
        self._read_files()
        for index in reversed(range(len(histories))):
            rest = None
            try:
                rest = self._recovered(histories[index:])
                self._check(rest)
            except CheckFailed as error:
                (wrong_offsets if rest is None else errors).append(error)
            else:
                self._histories = [rest]
                known = max(log.high_watermark, log.recovery_point)
                self._losses.committed = max(min(self._losses.committed, log.end_offset), known)
                return
        raise (errors or wrong_offsets)[0]  # a history with the offsets of the log tells what is really wrong

    def _recovered(self, histories: list[History]) -> History:
        """Return the rest of the first history. A part of the changes that have led to the others may have survived."""
        start, end, history = self._log.start_offset, self._log.end_offset, histories[0]
        synced_end = min(one.synced_end for one in histories)
        if any(one.start == one.end for one in histories[1:]):  # a truncation removes the files of deleted records, too
            synced_end = min(synced_end, history.synced_start)
        if not (
            history.synced_start <= start <= max(one.start for one in histories) and synced_end <= end <= history.end
        ):
            synced = f"{history.synced_start} to {synced_end} of {history.start} to {history.end}"
            fail(f"a power cut leaves the offsets {start} to {end}, but {synced} were synced", Guarantee.DURABLE)
        rest = history.until(end)
        rest.start = rest.synced_start = start
        rest.synced_end = end
        return rest


def _bytes_of(batch: Batch, chunk: Buffer) -> bytes:
    return bytes(chunk[batch.position : batch.position + batch.size])
