"""The log of one partition: record batches in segment files, with their indexes, leader epochs and producer states.

The log does not check batches. The caller has already written offsets, leader epochs and timestamps into them. The log
knows no replicas. Its owner sets the high watermark. Records below it are committed, and are never truncated or lost.

An append writes one file, the active segment. Indexes, leader epochs and producer states are derived from the batches
and kept in memory. `checkpoint` writes them to files, so that the next start does not read the whole log. The files
have the same names as in Kafka. The first append creates them, so an empty partition has no files.

**Durability.** No method waits for the disk, except `open` after a crash. If the process is killed, no change is lost.
After a power cut, `open` finds all batches up to the last sync, and perhaps some later ones, without a gap. A caller
that guarantees something about the log must wait for a sync: a leader before its answer, a follower before its next
fetch.

**For replicated logs** (the replicas of a partition, and the metadata log):

* `append` takes several batches of the leader in one buffer, and writes them at once.
* `truncate` removes the batch that contains an offset, and all later ones. Epochs, producer states and indexes are then
  as if these batches had never been written. The next append must wait until the truncation is durable. `then` is
  called at that time. Otherwise a power cut could mix old and new records.
* `restart_at` removes everything. A replica needs this if its log ends before the leader's log begins.
* `end_offset_for_epoch` answers OffsetForLeaderEpoch (KIP-101, KIP-279). It tells a replica where to truncate.
* `read` can read up to any offset: the end of the log for followers, the high watermark for consumers.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import accumulate, chain, pairwise
from typing import Final

from tautolog.common import steps
from tautolog.common.steps import ENTRY, Steps, bytes_cost, finish, restarting
from tautolog.core.errors import IllegalChange, InvariantBroken
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.checkpoints.manifest import Note
from tautolog.core.log.checkpoints.recovery_work import BATCH_COST, LIMIT, RecoveryWork
from tautolog.core.log.compaction.cleaner import CLEANED, SWAP, WAIT, Cleaner, Round, finish_swap
from tautolog.core.log.compaction.rounds import Due, Rounds, choose
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.integrity import DamagedData, Integrity, Watch
from tautolog.core.log.corruption.reindexing import Reindexing
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery.loader import load_log
from tautolog.core.log.recovery.producers import replay_producers
from tautolog.core.log.retention.deletion import Dropped
from tautolog.core.log.retention.expiry import FUTURE_MS, count_expired, loading_candidates, newest_ms
from tautolog.core.log.segments.index import TIME_ENTRY
from tautolog.core.log.segments.lookup import TimestampOffset, first_at, newest
from tautolog.core.log.segments.reader import Ahead, Reader
from tautolog.core.log.segments.rolling import must_roll
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import LOG, MAX_RELATIVE_OFFSET, Found, Report, Segment, file_name, offsets_of
from tautolog.core.log.truncation.full import Emptying
from tautolog.core.log.truncation.marker import CutMark
from tautolog.core.runtime.clock import BEFORE_ALL_MS
from tautolog.core.runtime.disk_reads import DiskIterator, DiskReads, awaiting_disk
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import Instant, NotCached, Storage, StorageError, WhenDurable
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records

MAX_OFFSET: Final = 2**63 - 1
_LONG_AGO: Final = -2
"""A period of the scrubber that is neither the current one nor the one before it, even at a start."""
_SCANNED_MUCH: Final = 1 << 20
"""If a start has scanned more than this, the log gets a new checkpoint at once."""
_COLD_BYTES: Final = 4 * PIECE
"""The limit of a read that needs the disk. Each attempt reads and checks all earlier pieces again."""


class Log:
    """The log in `folder`. Call `open` first. `report(level, text)` writes one line to the broker's log.

    `when_durable(action)` runs the action in a later step, when all data that was written until now is durable. The
    logs of a node share `work`. Each method that uses the disk may raise `StorageError`. The log is then as it was
    before the call, except that a truncation may have removed its last segments.
    """

    def __init__(
        self,
        storage: Storage,
        folder: str,
        config: LogConfig,
        report: Report,
        when_durable: WhenDurable,
        work: RecoveryWork | None = None,
        watch: Watch | None = None,
        disk_reads: DiskReads | None = None,
    ) -> None:
        self.disk_reads = disk_reads or DiskReads(storage, lambda _read: None)
        """The node's pending reads from the disk. A log that got no `disk_reads` must not wait for such a read, because
        no thread would carry it out."""
        self.folder = folder
        self.config = config
        """The configs of the topic. The owner of the log may replace them at any time."""
        self.start_offset = 0
        self.end_offset = 0
        self.size_bytes = 0
        self.high_watermark = 0
        """All records below this offset are committed. Only `set_high_watermark` changes it. It is a plain attribute
        and no property, because each fetch reads it."""
        self.unscanned = 0
        """The data that a start after a crash must scan: bytes, and `BATCH_COST` for each batch."""
        self.ahead: Ahead | None = None
        """The result of `read_ahead`. The owner may remove it at any time."""
        self.grows = False
        """Whether the manifest waits for the end of this log."""
        self._noted_end = 0  # the highest end that it has got
        self.epochs = EpochCache()
        self.producers = ProducerStates()
        self._storage = storage
        self._report = report
        self._when_durable = when_durable
        self._work = RecoveryWork() if work is None else work
        self._segments: list[Segment] = []
        self._bases: list[int] = []
        self._active: Segment | None = None
        self._reader = Reader(storage, self._segments, self._bases, self.limits)
        self._written = Checkpoint()  # the content of the file
        self._planned: Checkpoint | None = None  # will be written when its data is durable and committed
        self._uncommitted: tuple[Checkpoint, int] | None = None  # the arguments of a `_complete` that came too early
        self._dropped = Dropped(storage, folder, self._bases, report, when_durable, self._work.start)
        self._snapshots = Snapshots(storage, folder)
        self._cut_mark = CutMark(storage, folder, when_durable)
        self._emptying = Emptying(folder, report, when_durable)
        self._reindexing = Reindexing(self._segments, report, when_durable)
        self._swapping: tuple[int, ...] = ()  # what the checkpoint announces
        self._copying = False  # whether the folder may have rewritten files of a repair that are not announced
        self._cleaned_to = 0
        self._future_segment = -1  # the last one that was reported
        self.uncleanable = False
        self.purged_to = self.leader_purged_to = 0
        """The offset below which the last round of the cleaner has left no tombstone to wait, here and on the leader."""
        """Whether the cleaner has found records that it cannot write again. Another try would give the same error."""
        self._watch = Watch() if watch is None else watch
        self.integrity = Integrity(storage, self, self._segments, self._bases, self._watch)
        self.repairing = False
        """Whether a repair uses the files, so that the cleaner must wait."""
        self.overwritten = 0
        self._period = _LONG_AGO  # of the last append
        self._period_start = self._recent_start = 0  # the first offsets of that period, and of the one before it
        self._rounds = Rounds(when_durable)

    @property
    def limits(self) -> NodeLimits:
        """The limits of its node."""
        return self._work.limits

    @property
    def recovery_point(self) -> int:
        """All records below this offset are known to be durable and committed."""
        return self._written.recovery_point

    @property
    def noted(self) -> Note:
        """What the manifest says about this log."""
        return self._watch.manifest.of(self.folder)

    @property
    def is_unlisted(self) -> bool:
        """Whether the log has records, and its checkpoint is from before data version 5."""
        return self.start_offset < self.recovery_point and bool(self.size_bytes) and not self._written.segments

    @property
    def checkpointed_to(self) -> int:
        """The segments below this offset can be deleted without reading them for the states of their producers."""
        return self._written.segment

    @property
    def cleaned_to(self) -> int:
        """The first offset that the cleaner has not processed."""
        return self._cleaned_to

    @property
    def is_emptying(self) -> bool:
        """Whether the log is empty, but its folder may still have the old records. It refuses appends meanwhile (`emptying`)."""
        return bool(self._emptying.steps)

    @property
    def version(self) -> int:
        """Changes when positions in the files, or their names, are no longer valid."""
        return self._reader.version

    @property
    def segments(self) -> list[Segment]:
        """The segments, the oldest first. The last one is the active segment. Callers must not change the list."""
        return self._segments

    # starting and stopping

    def open(self, now: Instant) -> None:
        """Do all of `opening` now."""
        finish(self.opening(now))

    def opening(self, now: Instant, *, restorable: bool = False, leader_epoch: int | None = None) -> Work:
        """Recover the log from the files in the folder, and report removed data. After a crash, this may wait for the disk."""
        loaded = yield from load_log(
            self._storage,
            self.folder,
            self.config,
            self._report,
            now,
            self._watch,
            restorable=restorable,
            leader_epoch=leader_epoch,
        )
        self._install(list(loaded.segments))
        self._written = loaded.checkpoint
        self._snapshots = Snapshots(self._storage, self.folder, list(loaded.snapshots), loaded.checkpoint.snapshot)
        self._cleaned_to = min(loaded.checkpoint.cleaned_to, loaded.end_offset)
        self._noted_end = self.noted.synced_end
        self.epochs = loaded.epochs
        self.producers = loaded.producers
        self.start_offset = loaded.start_offset
        self.end_offset = loaded.end_offset
        self.unscanned = loaded.scan_cost
        self.set_high_watermark(loaded.high_watermark, may_fall=True)
        if self.unscanned > _SCANNED_MUCH:
            yield from self._preparing_checkpoint()
            self.checkpoint()
        if loaded.was_damaged:
            self.integrity.load()
        for offset in loaded.suspicions:
            self.integrity.suspect(offset)
        self._work.logs[self] = None  # after the last pause, because the owner may give up there
        if self._segments and self.end_offset > self._noted_end:
            self._grow()

    def prepare_close(self) -> None:
        """Write all data of the last checkpoint. Then the caller syncs the storage once for all logs, and calls `close`."""
        self._rounds.stop()
        self._planned = self._plan() if self._watch.has_room_to_spare() else None

    def close(self) -> None:
        """Write the last checkpoint, so that the next `open` scans nothing below the high watermark."""
        if self._planned is not None:
            self._complete(self._planned, self.unscanned)
        self._end_swaps(self._swapping)
        self._work.logs.pop(self, None)

    def abandon(self) -> None:
        """Stop using the files, because the folder will be deleted or opened again."""
        self._planned, self._swapping = None, ()
        self._watch.manifest.closed(self)
        self._dropped.clear()
        self._cut_mark.abandon()
        self._emptying.abandon()
        self._work.logs.pop(self, None)
        self._install([])
        self.integrity.abandon()
        self._rounds.stop()

    def note_ends(self, led_epoch: int) -> None:
        """Tell the next opening in this process what this log has had. `led_epoch` is that of a leader with followers, or -1."""
        committed_end = min(
            self.high_watermark, self.end_offset
        )  # an interrupted truncation may have lowered only the end
        self._watch.manifest.note(self.folder, committed_end=committed_end)
        if led_epoch >= 0:
            self._watch.manifest.note(self.folder, written_epoch=led_epoch, written_end=self.end_offset)

    def _install(self, segments: list[Segment]) -> None:
        """Use this list of segments from now on."""
        self._segments[:] = segments
        for segment in segments:
            self._reindexing.adopt(segment)
        self._bases[:] = [segment.base_offset for segment in segments]
        self._active = segments[-1] if segments else None
        self.size_bytes = sum(segment.size for segment in segments)
        self._forget()

    def _forget(self) -> None:
        self._reader.forget()
        self.integrity.forget()

    # the manifest

    def _grow(self) -> None:
        self.grows = True
        self._watch.manifest.grown(self)

    def end_to_note(self) -> tuple[int, int]:
        """See `Growing`. Only committed records count, so that the usual truncation of a follower needs no announcement."""
        self._noted_end = max(self._noted_end, self.high_watermark)
        self.grows = self._noted_end < self.end_offset
        return self._noted_end, max(self._written.shortenings, self.noted.shortenings)

    def _write_shortening(self, checkpoint: Checkpoint, offset: int) -> None:
        """Write a checkpoint that announces that the log will end at `offset`, so that a higher end in the manifest is no loss."""
        if offset < self._noted_end:
            checkpoint = checkpoint._replace(shortenings=max(self._written.shortenings, self.noted.shortenings) + 1)
        self._write_checkpoint(checkpoint)
        if offset < self._noted_end:
            self._noted_end = 0
        self.grows = False  # until the next append, because the old end must not be noted again

    # checkpoints

    def checkpoint(self) -> None:
        """Move the recovery point to the current end of the log, as soon as this end is durable and committed.

        After a crash, `open` scans only the data after the recovery point. An error of the disk is reported and not raised.
        On a full disk this may do nothing. If the commit comes after the sync, the next call or `completing_checkpoint` moves the recovery point.
        """
        finish(self.completing_checkpoint())
        if self._planned is not None or not self._watch.has_room_to_spare():
            return
        try:
            self._planned = planned = self._plan()
        except StorageError as error:
            self._report("warning", f"{self.folder} has no new checkpoint: {error}")
            return
        self._when_durable(partial(self._complete, planned, self.unscanned))

    @property
    def checkpoint_awaits_commit(self) -> bool:
        """Whether the data of a checkpoint is durable, but was not yet committed when its sync ended."""
        return self._uncommitted is not None

    def completing_checkpoint(self) -> Work:
        """Write such a checkpoint if its data is committed now."""
        if self._uncommitted is not None:
            waiting, self._uncommitted = self._uncommitted, None
            before = self._written
            self._complete(*waiting)
            yield steps.ENTRY if self._written is before else 2 * steps.FILE

    def checkpointing(self) -> Work:
        """`checkpoint`, with most of its work in slices."""
        if self._planned is not None and self._planned.recovery_point > self.high_watermark:
            # No other one can begin before the commit. That may take a whole outage, so each round until then must be cheap.
            yield from self.completing_checkpoint()
            return
        yield from self._preparing_checkpoint()
        self.checkpoint()
        yield 6 * steps.FILE + (len(self.producers.producers) + len(self.producers.aborted)) // 4

    def _preparing_checkpoint(self) -> Work:
        """Do the part of `_plan` that grows with the segments and the producers."""

        def saving() -> Work:
            for segment in self._reader.segments_from(self._written.segment):
                if segment.complete and self._watch.has_room_to_spare():
                    segment.save()
                    yield 3 * steps.FILE

        with suppress(StorageError):  # `checkpoint` tries again, and reports it
            yield from restarting(saving, self._version)
        if self.producers.changed:
            yield from self.producers.encoding()

    def _plan(self) -> Checkpoint:
        """Write all files that a checkpoint at the current end refers to, and return this checkpoint."""
        active = self._active
        if active is None:
            return self._written
        for segment in self._reader.segments_from(self._written.segment):
            segment.save()
        self._write_epochs()
        if self.producers.changed:
            self._snapshots.write(self.end_offset, self.producers)
        largest = active.largest
        return self._written._replace(
            recovery_point=self.end_offset,
            segment=active.base_offset,
            position=active.size,
            index_entries=len(active.index),
            time_entries=len(active.times),
            max_timestamp=largest[0],
            max_offset=largest[1],
            snapshot=self._snapshots.newest,
            last_epoch=max(self.epochs.epoch_at(self.end_offset - 1), 0),
        )

    def _complete(self, planned: Checkpoint, scanned: int) -> None:
        """Write a planned checkpoint when its data is durable, unless the log was truncated since."""
        if planned is not self._planned:
            return
        self._planned = None
        if not self._watch.has_room_to_spare():
            return
        try:
            if planned.recovery_point > self.high_watermark:
                # Under a steady load, followers may always be slower than the sync. Then a newer checkpoint would fail, too.
                self._planned, self._uncommitted = planned, (planned, scanned)
                self._write_checkpoint(self._written)  # saves the high watermark
                return
            before = self._written  # a power cut may restore it
            self._write_checkpoint(planned)
            self.unscanned -= scanned
            of_segments = {planned.snapshot, *self._bases} if self.config.remote_storage_enable else ()
            self._snapshots.remove_old(self.end_offset, before.snapshot, of_segments)
        except StorageError as error:
            self._report("warning", f"{self.folder} has no new checkpoint: {error}")

    def _write_epochs(self) -> None:
        if self.epochs.changed:
            self._storage.replace(f"{self.folder}/{EPOCHS_FILE}", self.epochs.encode())
            self.epochs.changed = False

    def _write_checkpoint(self, checkpoint: Checkpoint) -> None:
        checkpoint = checkpoint.listing(self._segments)._replace(
            start_offset=self.start_offset,
            high_watermark=self.high_watermark,
            cleaned_to=self._cleaned_to,
            swapping=self._swapping,
            copying=int(self._copying),
            shortenings=max(checkpoint.shortenings, self._written.shortenings),
            number=self._written.number,
        )
        if checkpoint != self._written:
            checkpoint = checkpoint._replace(number=checkpoint.number + 1)
            self._storage.replace(f"{self.folder}/{FILE}", checkpoint.encode())
            self._written = checkpoint

    # appending

    def append(self, data: Buffer, batches: list[Batch], now: Instant) -> None:
        """Append `data`, which consists of `batches` (at least one) with their final offsets and epochs.

        `batch.position` is the position in `data`. The first offset is `end_offset` or later. Epochs never decrease.
        """
        size = len(data)
        first_offset, last_offset = batches[0].base_offset, batches[-1].last_offset
        if first_offset < self.end_offset:
            text = f"{self.folder} ends at offset {self.end_offset}; a batch cannot start at {first_offset}"
            raise InvariantBroken(text, "the offsets in a log are in order")
        segment = self._active
        if segment is None or (segment.size and must_roll(segment, self.config, size, batches, now.wall_ms)):
            segment = self._next_segment(first_offset, last_offset, now)
        position = segment.size
        if self._storage.append(segment.log_path, data) != position:
            raise InvariantBroken(
                f"{segment.log_path} is not {position} bytes long", "only its log writes to a segment"
            )
        if segment is not self._active:
            self._roll(segment)
        at, epoch = position, self.epochs.latest
        for batch in batches:
            if batch.leader_epoch != epoch:  # older, if this broker has led without an append
                epoch = batch.leader_epoch
                self.epochs.assign(epoch, batch.base_offset)
            segment.note(batch, at)
            at += batch.size
            if batch.producer_id >= 0:
                self.producers.observe(batch, data)
        if at != position + size:
            raise InvariantBroken(
                f"{size} bytes are not made of batches of {at - position} bytes", "a segment consists of whole batches"
            )
        segment.modified_ms = now.wall_ms
        if self._period != self._watch.period:
            self._begin_period(first_offset)
        self.end_offset = last_offset + 1
        if not self.grows:
            self._grow()
        self.size_bytes += size
        cost = size + BATCH_COST * len(batches)
        self.unscanned += cost
        work = self._work
        work.added += cost
        if work.added > LIMIT:
            work.exceeded()

    def fits(self, size: int, batches: list[Batch], now: Instant) -> bool:
        """Whether the active segment takes all of `batches`, which have `size` bytes, even if they are appended one by one."""
        segment = self._active
        return (
            segment is not None
            and segment.size > 0
            and segment.index_bytes + len(batches) * TIME_ENTRY < self.config.segment_index_bytes
            and not must_roll(segment, self.config, size, batches, now.wall_ms)
        )

    def _begin_period(self, offset: int) -> None:
        self._recent_start = self._period_start if self._watch.period == self._period + 1 else offset
        self._period, self._period_start = self._watch.period, offset

    def _next_segment(self, first_offset: int, last_offset: int, now: Instant) -> Segment:
        """Create the segment for these offsets.

        It starts at the end of the last one, so that recovery can distinguish lost data from offsets that the cleaner
        removed.
        """
        base = first_offset if last_offset - self.end_offset > MAX_RELATIVE_OFFSET else self.end_offset
        return self._new_segment(base, now)

    def _new_segment(self, base: int, now: Instant) -> Segment:
        self._emptying.check_done()
        interval = self.config.index_interval_bytes
        return Segment(self._storage, self._report, self.folder, base, interval=interval, now_ms=now.wall_ms)

    def roll(self, now: Instant) -> None:
        """Begin an empty segment. The active one must have a batch."""
        segment = self._new_segment(self.end_offset, now)
        self._storage.append(segment.log_path, b"")  # the name of the file saves the next offset
        self._roll(segment)

    def _roll(self, segment: Segment) -> None:
        if self._active is not None:
            self._active.finish()
        self._reindexing.adopt(segment)
        self._segments.append(segment)
        self._bases.append(segment.base_offset)
        self._active = segment
        if self.config.remote_storage_enable and self.producers.producers and segment.base_offset == self.end_offset:
            # The earlier segments go soon. After an unclean election, a truncation must still find the producers of their records.
            with suppress(StorageError):
                self._snapshots.write(segment.base_offset, self.producers)
        self._watch.rolled(self.folder)

    # reading

    def read(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """Return whole batches that end at or below `end_offset`.

        The first one contains `offset`, or is the next one after it.

        The result has at most `max_bytes`. With `at_least_one` it contains the first batch even if that is larger.
        `offset` must be between `start_offset` and `end_offset` of the log. Below `unchecked_from`, this is `read_checked`.
        """
        end = min(end_offset, self.end_offset)
        if self.ahead is not None and self.ahead.offset == offset:
            ahead, self.ahead = self.ahead, None
            if ahead.answers(max_bytes, end, self._reader.version):
                self._reader.read_end = ahead.read_end
                return ahead.records
        if offset >= end:
            return b""
        if offset < self.unchecked_from:
            return self.read_checked(offset, max_bytes, end, at_least_one=at_least_one)
        try:
            return self._reader.read(offset, max_bytes, end, at_least_one=at_least_one)
        except StorageError:
            self.integrity.suspect(offset)
            raise

    def read_cached(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """`read` for a request. Raises `NotCached` instead of waiting for the disk; then the caller uses `disk_reads.begin`."""
        try:
            attempt = partial(self.read, offset, max_bytes, end_offset, at_least_one=at_least_one)
            return self.disk_reads.attempt((self.folder, offset), attempt)
        except NotCached:
            if max_bytes <= _COLD_BYTES:
                raise
        return self.read_cached(offset, _COLD_BYTES, end_offset, at_least_one=at_least_one)

    def reading(self, offset: int, max_bytes: int, end_offset: int) -> Steps[Buffer]:
        """`read_checked` of at least one batch, for work in slices."""
        return awaiting_disk(
            self._storage, partial(self.read_checked, offset, max_bytes, end_offset, at_least_one=True)
        )

    @property
    def unchecked_from(self) -> int:
        """The first offset of the recent data: this process has just checked it, and appended it to the active segment."""
        age = self._watch.period - self._period
        if age > 1 or self._active is None or self.integrity.damages:
            return self.end_offset
        return max(self._period_start if age else self._recent_start, self._active.base_offset)

    def read_checked(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """`read`, but the result ends before a damaged batch. Raises `DamagedData` if that is the first one."""
        if offset >= end_offset:
            return b""
        records, end = self.integrity.read(offset, max_bytes, end_offset, at_least_one=at_least_one)
        if records:
            self._reader.read_end = end
        return records

    def read_ahead(self, offset: int, max_bytes: int, end_offset: int) -> None:
        """Do a `read_cached` now, and keep its result in `ahead` until somebody asks for it. An earlier result stays for its reader."""
        if self.ahead is None and offset >= self.start_offset:
            end = min(end_offset, self.end_offset)
            if records := self.read_cached(offset, max_bytes, end, at_least_one=False):
                self.ahead = Ahead(offset, max_bytes, end, self._reader.version, records, self.read_end)

    @property
    def read_end(self) -> int:
        """The offset after the batches of the last `read` that returned some."""
        return self._reader.read_end

    def batches(self, from_offset: int, *, skip_damaged: bool = False) -> Iterator[tuple[Batch, Buffer]]:
        """Yield all batches from the one that contains `from_offset`, each with the buffer for `batch.position`.

        A damaged one raises `DamagedData`. `skip_damaged` leaves out those with a wrong checksum instead. The caller may pause. If the
        segments have changed meanwhile, the next offset is searched again.
        """

        def of(segment: Segment, start: int) -> Iterator[tuple[Batch, Buffer]]:
            if skip_damaged:
                return segment.verified(start, skip_damaged=True)
            return (found[1:] for found in self.integrity.batches(segment, start))

        version = None
        while version != self.version:
            version, start = self.version, from_offset
            for batch, chunk in chain.from_iterable(
                of(segment, start) for segment in self._reader.segments_from(start)
            ):
                from_offset = batch.next_offset
                yield batch, chunk
                if version != self.version:
                    break

    def batch_at(self, offset: int) -> Batch | None:
        """Return the header of the batch that contains `offset`, or of the next one."""
        return next((batch for batch, _ in self.batches(offset)), None)

    def records(self, from_offset: int) -> Iterator[Record]:
        """Yield all records from `from_offset` on. The log must not have compressed batches."""
        for batch, chunk in self.batches(from_offset):
            for record in batch_records(chunk, batch):
                if record.offset >= from_offset:
                    yield record

    def searching(self, timestamp: int | None, start_offset: int = 0) -> Steps[TimestampOffset | None]:
        """Return the first record with this timestamp or a later one. With None, the first one with the largest timestamp.

        Records below `start_offset` do not count: a tiered log keeps them for a moment after its start has moved in the metadata.
        """
        segments, peaks = self._segments, self._reader.peaks

        def search() -> Steps[TimestampOffset | None]:
            start = max(start_offset, self.start_offset)
            found = (
                yield from newest(segments, start) if timestamp is None else first_at(segments, peaks, timestamp, start)
            )
            if found is not None and self.start_offset <= found.offset < self.unchecked_from:
                yield from self.reading(found.offset, 0, self.end_offset)
            return found

        found = yield from restarting(search, self._version)
        for damage in self.integrity.unrepaired:
            if timestamp is None or found is None or damage.start.offset <= found.offset:
                raise DamagedData(damage.segment, damage.start, damage.why)  # the right record may be there
        return found

    def _version(self) -> int:
        return self._reader.version

    def lookup_timestamp(self, timestamp: int, start_offset: int = 0) -> TimestampOffset | None:
        """Do all of `searching` now."""
        return finish(self.searching(timestamp, start_offset))

    def max_timestamp(self) -> TimestampOffset | None:
        """Do all of `searching(None)` now."""
        return finish(self.searching(None))

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int]:
        """Answer OffsetForLeaderEpoch: the largest known epoch that is not above `epoch`, and the offset at which it ends.

        The answer is (-1, -1) if `epoch` is unknown.
        """
        return self.epochs.end_offset_for(epoch, self.end_offset)

    # the high watermark

    def set_high_watermark(self, offset: int, *, may_fall: bool = False, restarts: bool = False) -> None:
        """The records below `offset` are committed.

        It `may_fall` only if the log loses its records from there on, or is opened. If the log `restarts`, its end is about to follow.
        """
        is_beyond = offset > self.end_offset and not restarts
        if is_beyond or (offset < self.high_watermark and not may_fall):
            how = "beyond the end of the log" if is_beyond else "back"
            text = f"{self.folder}: the high watermark goes {how} from {self.high_watermark} to {offset}"
            raise IllegalChange(text, "the high watermark stays inside the log, and falls only with a truncation")
        self.high_watermark = offset

    def lower_high_watermark(self, end_offset: int) -> None:
        """The log is truncated to `end_offset`. The records that get the later offsets must not count as committed."""
        if end_offset < self.high_watermark:
            self.set_high_watermark(end_offset, may_fall=True)

    # truncating

    def cut_point(self, offset: int) -> int:
        """Return where a truncation to `offset` ends the log. If it cuts committed records of a cleaned log, that is its start.

        The cleaner may have removed older records because of them: values of the same keys, an aborted transaction, batches of the same
        producers. After an unclean election these count again, so the replica must copy them again.
        """
        return self.start_offset if offset < self.high_watermark and self._may_be_cleaned() else offset

    def _may_be_cleaned(self) -> bool:
        unfinished_to = self._written.segment if self.config.compacts else 0  # a round sets `cleaned_to` at its end
        return max(self._cleaned_to, unfinished_to) > self.start_offset

    def truncate(self, offset: int, then: Action | None = None, *, into: str | None = None) -> None:
        """Remove the batch that contains `offset`, and all later ones, or more (`cut_point`).

        `then` is called when the next append is allowed. Whole segments move to the folder `into`, if there is one (`aside`).

        Usually the log is truncated at once. After an unclean election, the checkpoint may have to announce it first. Then the
        log is truncated right before `then` is called, unless a new leader epoch has begun in the meantime. A cleaned log is emptied at
        once, and its files follow (`emptying`).
        """
        offset = self.cut_point(offset)
        if offset <= self.start_offset < self.end_offset and self._may_be_cleaned():
            self._empty(into)
        if self.is_emptying:
            self._emptying.resume(then)
            return
        new_end = max(offset, self.start_offset)
        keeps_point = new_end >= max(self.recovery_point, self._written.snapshot)
        if keeps_point and new_end >= self._noted_end:
            self._cut(offset, into)
            if then is not None:
                self._when_durable(then)
            return
        segment, _, end = self.integrity.find_end(new_end)
        self._rounds.stop()
        self._planned = None
        self._cut_mark.set()  # a log that is opened again must not trust the new checkpoint before it is durable
        point = self._written
        if not keeps_point:
            self._snapshots.write(end, self._producers_at(end))
            self.producers.changed = True  # the newest snapshot is not that of the end, and the log may keep its end
            point = point.scanning_from(segment.base_offset, snapshot=end)
        self._write_shortening(point, end)

        before = self.end_offset, self.epochs.latest

        def cut() -> None:
            # In the meantime, the log may have been abandoned. Or this broker is a leader now, and keeps its log.
            if self._segments and (self.end_offset, self.epochs.latest) == before:
                try:
                    self._cut(offset, into)
                except StorageError as error:
                    self._report("error", f"{self.folder} was not truncated to offset {offset}: {error}")
            if then is not None:
                self._when_durable(then)

        self._when_durable(cut)

    def _empty(self, into: str | None) -> None:
        start, segments = self.start_offset, self._segments.copy()
        self._rounds.stop()
        self._planned = None
        producers = self._producers_at(start)
        marked = self._scanning_from(start, lambda: producers)._replace(discarded_to=self.end_offset)
        high_watermark, cleaned_to = self.high_watermark, self._cleaned_to
        self.set_high_watermark(start, may_fall=True)
        self._cleaned_to = min(self._cleaned_to, start)
        try:
            self._write_shortening(marked, start)
        except StorageError:
            self.set_high_watermark(high_watermark, may_fall=True)
            self._cleaned_to = cleaned_to
            raise
        self.end_offset, self.unscanned = start, 0
        self._install([])
        self._shortened(start, producers)

        def remove_files() -> None:
            self._snapshots.remove_above(start)
            if into is not None:
                self._watch.set_aside(into)
            while segments:
                segments[-1].remove(into)
                segments.pop()
            for base in offsets_of(self._storage.list(self.folder), LOG):  # replaced by the cleaner, or deleted
                self._storage.remove(file_name(self.folder, base, LOG))

        def remove_mark() -> None:
            self._planned = None  # it would write the mark again
            self._cut_mark.set()
            self._write_checkpoint(self._written._replace(discarded_to=0))

        self._emptying.begin([remove_files, remove_mark])

    def _producers_at(self, offset: int, *, past_damage: bool = True) -> ProducerStates:
        if not self.producers.producers and not self.producers.aborted:
            return ProducerStates()
        if offset == self.end_offset:
            return self.producers
        return finish(
            replay_producers(self._storage, self.folder, self._segments, offset, self._written, past_damage=past_damage)
        )

    def _cut(self, offset: int, into: str | None = None) -> None:
        offset = max(offset, self.start_offset)
        if offset >= self.end_offset:
            return
        self._rounds.stop()
        self._planned = None
        segment, position, end = self.integrity.find_end(max(offset, self.start_offset))
        producers, largest = self._producers_at(end), segment.largest_before(position)
        self._cut_mark.set()
        if max(self._written.high_watermark, self._written.cleaned_to) > end:
            # After an unclean election. Or after a crash, the next records would count as committed, or as cleaned.
            self.lower_high_watermark(end)
            self._cleaned_to = min(self._cleaned_to, end)
            self._write_checkpoint(self._written)
        # First, because if the disk kept such a snapshot, it would later pass for one of the new batches.
        self.producers.changed |= self._snapshots.newest > end
        self._snapshots.remove_above(end)
        self._forget()
        kept = self._segments.index(segment) + 1 if end > self.start_offset else 0  # an empty log has no segments
        before = self.end_offset
        try:
            while len(self._segments) > kept:
                self._segments[-1].remove(into)
                dropped = self._segments.pop()
                self._bases.pop()
                self._active = self._segments[-1] if self._segments else None
                self.size_bytes -= dropped.size
                self.end_offset = max(dropped.base_offset, self.start_offset)
            if kept:
                self._storage.truncate(segment.log_path, position)
                self.size_bytes -= segment.size - position
                self.end_offset = end
                segment.cut(position, end, largest)
        finally:
            if self.end_offset < before:
                self.integrity.forget()
                self._shortened(end, producers)
        if not kept and self._written.segment < end:  # a recovery would need batches of the removed segments
            self._write_checkpoint(self._scanning_from(end, lambda: producers))

    def _shortened(self, planned_end: int, producers: ProducerStates) -> None:
        """Forget the batches after the end. `producers` are the states at `planned_end`, but the disk may have stopped the truncation.

        The batches that stay must keep their epochs, because the next fetch compares the logs by them.
        """
        end = self.end_offset
        self._period = _LONG_AGO  # an older segment may be the active one again
        self.grows = False  # the new end may be in a gap, which no file shows
        self.epochs.truncate_from_end(end)
        self.lower_high_watermark(end)
        self._cleaned_to = min(self._cleaned_to, end)
        before, self.producers = self.producers, producers
        producers.changed |= self._snapshots.newest >= 0  # also if all producers have expired since that snapshot
        if end > planned_end:
            self.producers = finish(replay_producers(self._storage, self.folder, self._segments, end, self._written))
        self.producers.keep_uncommitted_ends(before, end)

    def _scanning_from(self, base: int, states: Callable[[], ProducerStates]) -> Checkpoint:
        """Return a checkpoint that needs no segment below `base`, and save the `states` of the producers there (KIP-360).

        Without them, a recovery would forget these producers, and the log would accept their repeated batches again. But a full disk
        or a damaged segment must not prevent a deletion.
        """
        snapshot = -1
        if self.producers.producers or self.producers.aborted:
            try:
                self._snapshots.write(base, states())
                snapshot = base
            except StorageError as error:
                self._report("warning", f"{self.folder}: a crash would lose the producers below offset {base}: {error}")
        self.producers.changed |= bool(self._snapshots.offsets)  # the newest snapshot is no longer that of the end
        return self._written.scanning_from(base, snapshot=snapshot)

    def prepare_restart(self, offset: int, producers: ProducerStates) -> None:
        """Save the `producers` of a `restart_at`. This must be durable first, or a power cut could keep the new log without them."""
        Snapshots(self._storage, self.folder).write(offset, producers)

    def restart_at(self, offset: int, then: Action | None = None, producers: ProducerStates | None = None) -> None:
        """Remove everything.

        The log is then empty, and `then` is called when the next append, which begins at `offset`, is allowed.

        An append at or after the old end is allowed at once. `producers` are the states at `offset`, after `prepare_restart`.
        """
        self._emptying.check_done()
        if offset < self.start_offset:
            if any(one.size and one.base_offset >= offset for one in self._segments):
                self.restart_at(self.end_offset)  # or after a crash, their deleted records would pass for new ones
            self._dropped.check_gone(offset)
        producers = producers or ProducerStates()
        kept = [offset] if producers.producers else []
        self._rounds.stop()
        self._planned = None
        before, high_watermark = (self.start_offset, self._cleaned_to), self.high_watermark
        try:
            if then is not None:
                self._cut_mark.set(syncs=2)
            self.start_offset = self._cleaned_to = offset
            self.set_high_watermark(offset, may_fall=True, restarts=True)
            self._write_shortening(self._written.scanning_from(offset, snapshot=max(kept, default=-1)), offset)
        except StorageError:
            self.start_offset, self._cleaned_to = before
            self.set_high_watermark(high_watermark, may_fall=True)
            if (
                offset > self.end_offset
            ):  # the old log may grow past this snapshot, which lacks its aborted transactions
                self._snapshots.remove(kept)
            raise
        forget = partial(self._snapshots.remove, [one for one in self._snapshots.offsets if one not in kept])
        self._dropped.add(self._segments, forget, at_once=then is not None)
        self._install([])
        self.end_offset = offset
        self.unscanned = 0
        self.epochs = EpochCache()
        self.producers = producers
        self._snapshots = Snapshots(self._storage, self.folder, kept, max(kept, default=-1))
        if then is not None:
            self._when_durable(partial(self._when_durable, then))  # after the deletion is durable, too

    # deleting old records

    def delete_before(self, offset: int) -> None:
        """DeleteRecords: move `start_offset` up to `offset`, and delete the segments below it."""
        offset = min(offset, self.end_offset)
        if offset > self.start_offset:
            self._raise_start(offset, max(bisect_right(self._bases, offset) - 1, 0))

    def drop_segments_below_start(self) -> None:
        """Delete the segments that have ended since the start of the log was moved to their end."""
        if (count := bisect_right(self._bases, self.start_offset) - 1) > 0:
            self._raise_start(self.start_offset, count)

    def retain(self, now: Instant) -> int:
        """Do all of `retaining` now."""
        return finish(self.retaining(now))

    def retaining(
        self, now: Instant, expiry_ms: int | None = None, *, by_time: bool = True, below: int = MAX_OFFSET
    ) -> Steps[int]:
        """Delete the segments that retention by time or size does not keep, and return their number.

        Records at or above the high watermark or `below` are never deleted. This method also removes idle producers, and frees the
        memory of unused indexes. A tiered log deletes nothing here, because it does not know which records are in the store.

        Ages are measured against `expiry_ms`, by default the time of day. Without `by_time`, no segment goes because of its age.
        """
        expiry_ms = now.wall_ms if expiry_ms is None else expiry_ms
        yield from self.producers.expiring(expiry_ms, self.config.producer_id_expiration_ms)
        self._unload_indexes()
        return (yield from self.deleting_expired(now, self._untiered(below), expiry_ms if by_time else BEFORE_ALL_MS))

    def finding_expired(self, expiry_ms: int) -> Steps[int]:
        """Return the offset at which the log would start after `retaining`."""
        count = yield from self._counting_expired(self._untiered(MAX_OFFSET), expiry_ms)
        return max(self.start_offset, self._bases[count]) if count < len(self._bases) else self.end_offset

    def _untiered(self, below: int) -> Callable[[], int]:
        return lambda: -1 if self.config.remote_storage_enable else below

    def _counting_expired(self, end: Callable[[], int], now_ms: int) -> Steps[int]:
        yield len(self._segments) * ENTRY

        def limits() -> LogConfig:
            return self.config.local if self.config.remote_storage_enable else self.config

        def expired(config: LogConfig) -> int:
            below = min(self.high_watermark, end())
            return count_expired(self._segments, config, now_ms, self.start_offset, self.end_offset, below)

        def loading() -> Work:
            first = expired(limits()._replace(retention_ms=-1))  # these segments go whatever their age
            return loading_candidates(self._segments, limits(), now_ms, first)

        yield from restarting(loading, self._version)
        count = expired(limits())
        if count < len(self._segments) and now_ms != BEFORE_ALL_MS:
            self._report_future(self._segments[count], now_ms)
        return count

    def deleting_expired(self, now: Instant, end: Callable[[], int], expiry_ms: int | None = None) -> Steps[int]:
        """The deletions of `retaining`, only of the segments below `end()`. A tiered log applies its local retention."""
        now_ms = now.wall_ms if expiry_ms is None else expiry_ms
        count = yield from self._counting_expired(end, now_ms)
        if count == 0:
            return 0
        if count == len(self._segments):
            self.roll(now)
        self._raise_start(max(self.start_offset, self._bases[count]), count)
        yield 4 * steps.FILE
        return count

    def _report_future(self, oldest: Segment, now_ms: int) -> None:
        """Warn once if a timestamp in the future keeps the oldest segment, and with it all later ones (KAFKA-18929)."""
        config = self.config
        if not config.deletes or config.retention_ms < 0 or config.remote_storage_enable:
            return
        ahead_ms = newest_ms(oldest) - now_ms
        if ahead_ms > FUTURE_MS and oldest.base_offset != self._future_segment:
            self._future_segment = oldest.base_offset
            self._report(
                "warning",
                f"{self.folder}: retention.ms deletes nothing from offset {oldest.base_offset} on, because a record there is "
                f"{ahead_ms // 60_000} minutes in the future; message.timestamp.after.max.ms refuses such records",
            )

    def _unload_indexes(self) -> None:
        """Indexes take up to 5 MB for each GB of the log, so a log of terabytes must not keep all that it has written or read."""
        if self._rounds.running:  # the cleaner replaces the files of the indexes
            return
        for segment in self._segments[: bisect_left(self._bases, self._written.segment)]:
            segment.unload_if_unused()

    def _raise_start(self, offset: int, count: int) -> None:
        """Move the start of the log.

        The first `count` segments are below it, and are deleted when the new start is durable.
        """
        written, tidy, planned = self._written, lambda: None, self._planned
        if count:
            self._rounds.stop()
            base = self._bases[count]
            if written.segment < base:  # the recovery point must not be in a deleted segment
                self._planned = None
                written = self._scanning_from(base, partial(self._producers_at, base, past_damage=False))
                tidy = partial(self._snapshots.remove_below, base)
        before = self.start_offset
        self.start_offset = offset
        try:
            self._write_checkpoint(written)
        except StorageError:
            self.start_offset = before
            raise
        self.epochs.truncate_from_start(offset)
        self.producers.forget_before(offset)
        with suppress(StorageError):  # the next checkpoint writes them
            self._write_epochs()
        if offset > self.high_watermark:
            self.set_high_watermark(offset)
        if count:
            gone = self._segments[:count]
            self._install(self._segments[count:])
            self._dropped.add(gone, tidy)
        if planned is not None:  # else a log whose retention runs in step with its checkpoints would never get one
            self.checkpoint()

    # compaction

    @property
    def cleaner_waits(self) -> bool:
        """Whether the cleaner cannot continue before the next sync has ended."""
        return self._rounds.waits

    @property
    def cleaner_has_begun(self) -> bool:
        """Whether `cleaning` continues a round."""
        return self._rounds.running

    def cleaning(
        self,
        now: Instant,
        all_in_sync: Callable[[], bool] = lambda: True,
        purge_to: int | None = None,
        due: Due | None = None,
    ) -> Work:
        """Run the cleaner until its round has ended, or until `cleaner_waits`.

        This does nothing if `cleanup.policy` does not contain `compact`, or if the dirty part of the log is too small. `all_in_sync` says
        whether each replica has all committed records. With `purge_to`, tombstones and markers from this offset on stay. With `due`,
        a new round removes only what it could have removed at that earlier moment.
        """
        begin = partial(self._clean, now, all_in_sync, purge_to, due or Due(now.wall_ms, MAX_OFFSET))
        try:
            yield from self._rounds.run(begin, self.config, self._segments)
        except (StorageError, RecordsError) as error:
            self.uncleanable = isinstance(error, RecordsError)
            self._report("warning", f"{self.folder}: compaction stopped: {error}")

    def compact(self, now: Instant, budget_bytes: int = 1 << 20) -> bool:
        """Do as much of `cleaning` now as a copy of `budget_bytes` costs. Return whether there is more work."""
        return any(spent > bytes_cost(budget_bytes) for spent in accumulate(self.cleaning(now))) or self.cleaner_waits

    def _clean(self, now: Instant, all_in_sync: Callable[[], bool], purge_to: int | None, due: Due) -> Round:
        """Run one round of the cleaner: finish an interrupted round, then clean the segments below the recovery point."""
        if self.repairing or self.integrity.unrepaired:
            return
        yield from self._finishing_swaps()
        if not self.config.compacts or self.uncleanable:
            return
        if self._active is not None and self._written.segment < self._active.base_offset:
            yield from self.checkpointing()
            yield WAIT
        chosen = yield from choose(
            self._segments[: bisect_right(self._bases, self._written.segment)],
            self.config,
            cleaned_to=self._cleaned_to,
            last_stable_offset=min(self.producers.last_stable_offset(self.high_watermark), due.end_offset),
            now_ms=min(now.wall_ms, due.wall_ms),
        )
        if not chosen:
            return
        cleaner = Cleaner(
            self._storage,
            self._report,
            chosen,
            self.config,
            cleaned_to=max(self._cleaned_to, self.start_offset),
            end_offset=self._bases[len(chosen)],
            now_ms=now.wall_ms,
            expiry_ms=min(now.wall_ms, due.wall_ms),
            purge_to=(self.end_offset if purge_to is None else purge_to) if all_in_sync() else 0,
            producers=self.producers,
            known_to=min(self._snapshots.offsets, default=0),
            swap=self._swap,
            batches=self._to_clean,
            limits=self.limits,
        )
        yield from cleaner.run()
        self._forget_aborted(cleaner.without_records)
        self._cleaned_to, self.purged_to = cleaner.cleaned_to, min(cleaner.cleaned_to, cleaner.purged_to)
        self._write_checkpoint(self._written)

    def _to_clean(self, segment: Segment, offset: int) -> DiskIterator[Found]:
        """Damage below the start of the log does not stop the cleaner, which drops it."""
        ends = [damage.end.offset for damage in self.integrity.damages if damage.end.offset <= self.start_offset]
        return DiskIterator(self._storage, partial(self.integrity.batches, segment, max([offset, *ends]), PIECE))

    def _forget_aborted(self, markers: set[int]) -> None:
        """Forget aborted transactions without records, also in the snapshots. A later round can then remove their markers."""
        if any(ended.last_offset in markers for ended in self.producers.aborted):
            self._snapshots.forget_aborted(markers)
            self.producers.forget_aborted(markers)

    def _finishing_swaps(self) -> Round:
        """Complete the swaps that were interrupted. The files of a repair that has not announced them go, before a later swap does that."""
        if self._copying:
            for base in offsets_of(self._storage.list(self.folder), SWAP):
                self._storage.remove(file_name(self.folder, base, SWAP))
            yield WAIT
            self._copying = False
        for segment, following in pairwise(self._segments.copy()):
            if segment.log_path.endswith(SWAP):
                yield from finish_swap(self._storage, segment, following.base_offset)
                self._swapped()

    def _swap(self, old: list[Segment], new: Segment, end_offset: int) -> Round:
        """Let the complete `.log.cleaned` file of `new` replace the `old` segments, which end at `end_offset`."""
        new.finish()
        self._swapping = tuple(sorted({*self._swapping, *(segment.base_offset for segment in old)}))
        self._write_checkpoint(self._written)
        yield WAIT
        # From now on the rewritten file is valid, also after a crash: first with this name, then with that of the first old segment.
        self._storage.rename(new.path(CLEANED), new.path(SWAP))
        new.log_path = new.path(SWAP)
        self._replace(old, [new])
        yield from finish_swap(self._storage, new, end_offset, [segment.base_offset for segment in old[1:]])
        self._swapped()

    def _swapped(self) -> None:
        self._forget()
        self._when_durable(partial(self._end_swaps, self._swapping))

    def _end_swaps(self, announced: tuple[int, ...]) -> None:
        """The final names are durable. The announcement stays if another swap has begun since, or was interrupted."""
        if announced and announced is self._swapping and not any(one.log_path.endswith(SWAP) for one in self._segments):
            self._swapping = ()
            with suppress(StorageError):  # then the next checkpoint drops it
                self._write_checkpoint(self._written)

    def _replace(self, old: list[Segment], new: list[Segment]) -> None:
        first = bisect_left(self._bases, old[0].base_offset)
        self._segments[first : first + len(old)] = new
        self._bases[first : first + len(old)] = [segment.base_offset for segment in new]
        for segment in new:
            self._reindexing.adopt(segment)
        self.size_bytes += sum(segment.size for segment in new) - sum(segment.size for segment in old)
        self._forget()

    # repairs

    def begin_repair(self) -> None:
        """Stop the cleaner until `repairing` is False again."""
        self.repairing = True
        self._rounds.stop()

    def overwrite(self, segment: Segment, position: int, data: Buffer) -> None:
        """Write the original batches over damaged bytes. A complete segment may get back its lost end."""
        self._storage.overwrite(segment.log_path, position, data)
        self.overwritten += len(data)
        segment.forget_first_timestamp()
        grown = max(position + len(data) - segment.size, 0)
        segment.size += grown
        self.size_bytes += grown
        self._reader.peaks.clear()

    def may_replace(self, segment: Segment) -> bool:
        """Whether a segment is below the recovery point. The checkpoint has positions in the later ones."""
        return segment.base_offset < self._written.segment

    def segment_like(self, old: Segment) -> Segment:
        """Return an empty segment that can replace `old`."""
        return self._new_segment(old.base_offset, Instant(0, old.modified_ms))

    def swapping(self, old: list[Segment], new: list[Segment]) -> Round:
        """Replace each of these adjacent segments by one whose batches are in its `.log.cleaned` file.

        A power cut could keep only some of the new names. So all files are renamed first, and then one checkpoint announces them.
        """
        yield from self._finishing_swaps()
        yield WAIT  # an earlier announcement may end only when its final names are durable
        self._swapping, self._copying = (), True
        self._write_checkpoint(self._written)
        yield WAIT
        for segment in new:
            segment.finish()
            self._storage.rename(segment.path(CLEANED), segment.path(SWAP))
            segment.log_path = segment.path(SWAP)
            yield steps.FILE
        yield WAIT
        self._swapping, self._copying = tuple(segment.base_offset for segment in new), False
        try:
            self._write_checkpoint(self._written)
        except StorageError:
            self._swapping, self._copying = (), True
            raise
        self._replace(old, new)
        yield from self._finishing_swaps()

    def expect_copies(self, offset: int, epochs: Mapping[int, int]) -> None:
        """Batches of another replica will replace those from `offset` on. `epochs` has the first offset of each of their epochs."""
        self.epochs.include(epochs, self.start_offset)
        self._write_epochs()
        self.clean_again_from(offset)

    def clean_again_from(self, offset: int) -> None:
        """Records from this offset on may have returned, so the cleaner must find their keys again."""
        if self.config.compacts and offset < self._cleaned_to:
            self._cleaned_to = offset
            self._write_checkpoint(self._written)
