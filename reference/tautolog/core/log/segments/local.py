"""The segments of a log, its offsets, and the state that is derived from its batches. All other parts of a log build on this one.

       start_offset       cleaned_to           high_watermark      end_offset
            |                 |                      |                 |
    [ segment 0      ][ segment 120     ][ segment 250   ][ segment 370: active

An append writes one file, the active segment. It updates the indexes, the leader epochs and the producer states only in memory, because
a recovery can derive them from the batches again. The first append creates the first segment, so an empty partition has no files.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

from tautolog.core.errors import IllegalChange, InvariantBroken, require
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.reindexing import Reindexing
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.index import TIME_ENTRY
from tautolog.core.log.segments.reader import SegmentReader
from tautolog.core.log.segments.rolling import must_roll
from tautolog.core.log.segments.segment import MAX_RELATIVE_OFFSET, Report, Segment
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.ports import Instant, Storage, StorageError, WhenDurable
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch


class LocalLog:
    """The segments in `folder`. No method here waits for a sync: the callers order their changes so that a power cut is safe.

    `report(level, text)` writes a line to the broker's own log. `when_durable(action)` runs the action in a later step, after a sync of
    all that was written until now.
    """

    def __init__(
        self,
        storage: Storage,
        folder: str,
        config: LogConfig,
        report: Report,
        when_durable: WhenDurable,
        limits: NodeLimits,
        watch: Watch,
    ) -> None:
        self.storage, self.folder = storage, folder
        self.report, self.when_durable, self.limits, self.watch = report, when_durable, limits, watch
        self.config = config
        """The owner of the log may replace the configs at any time."""
        self.segments: list[Segment] = []
        """The oldest first. The parts share this list and `base_offsets`, but only this class changes them."""
        self.base_offsets: list[int] = []
        self.active: Segment | None = None
        self.start_offset = self.high_watermark = self.end_offset = self.size_bytes = 0
        self.cleaned_to = 0
        """The first dirty offset: compaction has processed all records below it."""
        self.epochs = EpochCache()
        self.producers = ProducerStates()
        self.snapshots = Snapshots(storage, folder)
        self.reader = SegmentReader(storage, self.segments, self.base_offsets, limits)
        self.abandoned = False
        """Whether the folder no longer belongs to this log. Actions that still wait for a sync must then leave the files alone."""
        self._reindexing = Reindexing(self.segments, report, when_durable)

    def append(self, data: Buffer, batches: list[Batch], now: Instant) -> None:
        """Append `data` with one write. It consists of `batches`, at least one, which have their final offsets and leader epochs.

        There may be a gap before a batch, because a follower copies the gaps of a compacted leader.
        """
        size, last = len(data), batches[-1]
        first_offset, last_offset = batches[0].base_offset, last.base_offset + last.last_offset_delta
        if first_offset < self.end_offset:
            text = f"{self.folder} ends at offset {self.end_offset}; a batch cannot start at {first_offset}"
            raise InvariantBroken(text, "the offsets in a log are in order")
        segment = self.active
        if segment is None or (segment.size and must_roll(segment, self.config, size, batches, now.wall_ms)):
            # A segment starts where the last one ends, also before a gap, so that a recovery can tell a gap from lost records.
            is_too_far = last_offset - self.end_offset > MAX_RELATIVE_OFFSET
            segment = self.new_segment(first_offset if is_too_far else self.end_offset, now.wall_ms)
        start = segment.size
        if (position := self.storage.append(segment.log_path, data)) != start:
            self._refuse_append(segment, position)
        # Memory changes only after the write, so a write that the disk refuses leaves the log as it was.
        if segment is not self.active:
            self._activate(segment)
        epoch = self.epochs.latest
        for batch in batches:
            if batch.leader_epoch != epoch:  # may be lower, if this broker led the latest epoch but appended nothing
                epoch = batch.leader_epoch
                self.epochs.assign(epoch, batch.base_offset)
            segment.note(batch, position)
            position += batch.size
            if batch.producer_id >= 0:
                self.producers.observe(batch, data)
        if position != start + size:
            text = f"{size} bytes are not made of batches of {position - start} bytes"
            raise InvariantBroken(text, "a segment consists of whole batches")
        segment.modified_ms = now.wall_ms
        self.end_offset = last_offset + 1
        self.size_bytes += size

    def _refuse_append(self, segment: Segment, position: int) -> NoReturn:
        """Undo an append at the wrong position. If somebody has removed the file, the append has created a new one."""
        text = f"{segment.log_path} has {position} bytes, and not {segment.size}"
        if position > segment.size or self.watch.lost_file is None:
            raise InvariantBroken(text, "only its log writes to a segment")
        self.watch.lost_file(self)
        self.storage.truncate(segment.log_path, position)
        raise StorageError(f"{text}, because somebody has removed or shortened it")

    def fits(self, size: int, batches: list[Batch], now: Instant) -> bool:
        """Whether the active segment would take all of `batches`, which have `size` bytes, even if they were appended one by one."""
        segment = self.active
        return (
            segment is not None
            and segment.size > 0
            and segment.index_bytes + len(batches) * TIME_ENTRY < self.config.segment_index_bytes
            and not must_roll(segment, self.config, size, batches, now.wall_ms)
        )

    def roll(self, now: Instant) -> None:
        """Begin an empty segment. The active one must have a batch."""
        require(self.active, "only a log with a segment rolls", self.folder)
        segment = self.new_segment(self.end_offset, now.wall_ms)
        self.storage.append(segment.log_path, b"")  # the name of the empty file preserves the end offset
        self._activate(segment)

    def new_segment(self, base_offset: int, now_ms: int) -> Segment:
        """Return a segment that has no file yet, and is not a part of the log yet."""
        interval = self.config.index_interval_bytes
        return Segment(self.storage, self.report, self.folder, base_offset, interval=interval, now_ms=now_ms)

    def _activate(self, segment: Segment) -> None:
        if self.active is not None:
            self.active.finish()
        self._splice(slice(len(self.segments), None), [segment])
        if self.config.remote_storage_enable and self.producers.producers and segment.base_offset == self.end_offset:
            # A tiered log deletes the earlier segments soon, so a truncation into this one could not replay their producers.
            with suppress(StorageError):
                self.snapshots.write(segment.base_offset, self.producers)
        self.watch.rolled(self.folder)

    def set_high_watermark(self, offset: int, *, may_fall: bool = False) -> None:
        """Mark the records below `offset` as committed. It `may_fall` only if the log loses its records from there on, or is opened."""
        if offset > self.end_offset or (offset < self.high_watermark and not may_fall):
            how = "beyond the end of the log" if offset > self.end_offset else "back"
            text = f"{self.folder}: the high watermark goes {how} from {self.high_watermark} to {offset}"
            raise IllegalChange(text, "the high watermark stays inside the log, and falls only with a truncation")
        self.high_watermark = offset

    def lower_high_watermark(self, end_offset: int) -> None:
        """Prepare for a truncation to `end_offset`: the new records at the later offsets must not count as committed."""
        if end_offset < self.high_watermark:
            self.set_high_watermark(end_offset, may_fall=True)

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int]:
        """Serve OffsetForLeaderEpoch (`EpochCache.end_offset_for`). As in Kafka, a deleted epoch ends at the start."""
        found, end_offset = self.epochs.end_offset_for(epoch, self.end_offset)
        if found != NO_EPOCH and end_offset <= self.start_offset:
            return epoch, self.start_offset
        return found, end_offset

    def include_epochs(self, starts: Mapping[int, int]) -> None:
        """Add the epochs of batches that have returned to the middle of the log (`EpochCache.include`)."""
        start_epoch = self.start_epoch
        self.epochs.include(starts, self.start_offset)
        self.epochs.start_after(start_epoch, self.start_offset)

    @property
    def is_provisional(self) -> bool:
        """Whether the epochs or the producer states were derived across a gap (`corruption/derived.py`)."""
        return bool(self.epochs.guesses or self.producers.uncertain)

    @property
    def start_epoch(self) -> int:
        """The leader epoch of the last deleted record, or -1 if there is none or it is unknown."""
        return self.epochs.epoch_at(self.start_offset - 1)

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record, even if that record is deleted, or -1."""
        return self.epochs.epoch_at(self.end_offset - 1)

    def remove_last_segment(self, into: str | None) -> None:
        """Delete the active segment, or move it to the folder `into`."""
        segment = self.segments[-1]
        segment.remove(into)
        self._splice(slice(-1, None), [])
        self.end_offset = max(segment.base_offset, self.start_offset)

    def truncate_last_segment(self, position: int, end_offset: int, largest: tuple[int, int]) -> None:
        """Truncate the active segment to `position` bytes. `largest` is its `Segment.largest_before` that position."""
        segment = self.segments[-1]
        self.storage.truncate(segment.log_path, position)
        self.size_bytes -= segment.size - position
        self.end_offset = end_offset
        segment.truncated(position, end_offset, largest)

    def set_segments(self, segments: Sequence[Segment]) -> None:
        """Use these segments from now on. No file changes."""
        self._splice(slice(None), segments)
        self.reader.forget()

    def replace_segments(self, old: list[Segment], new: list[Segment]) -> None:
        """Use rewritten segments instead of the `old` ones. No file changes."""
        first = bisect_left(self.base_offsets, old[0].base_offset)
        replaced = slice(first, first + len(old))
        require(self.segments[replaced] == old, "a swap replaces adjacent segments of its log", old[0].log_path)
        require(new[0].base_offset == old[0].base_offset, "a swap keeps the base offset", new[0].log_path)
        self._splice(replaced, new)
        self.reader.forget()

    def _splice(self, replaced: slice, new: Sequence[Segment]) -> None:
        """The only place that changes the list of segments, so that all that is derived from the list changes with it."""
        self.size_bytes -= sum(segment.size for segment in self.segments[replaced])
        self.segments[replaced] = new
        self.base_offsets[replaced] = [segment.base_offset for segment in new]
        self.active = self.segments[-1] if self.segments else None
        for segment in new:
            self.size_bytes += segment.size
            self._reindexing.adopt(segment)

    def check_invariants(self) -> None:
        """The offsets lie inside the log, and all that is derived from the segments agrees with them."""
        segments, bases, end = self.segments, self.base_offsets, self.end_offset
        require(0 <= self.start_offset <= end, "a log does not start after its end", self.start_offset, end)
        require(self.high_watermark <= end, "the high watermark is inside the log", self.high_watermark, end)
        require(self.cleaned_to <= end, "the first dirty offset is inside the log", self.cleaned_to, end)
        require(bases == [segment.base_offset for segment in segments], "each segment has its base offset", bases)
        require(bases == sorted(set(bases)), "the base offsets ascend", bases)
        require(self.active is (segments[-1] if segments else None), "the last segment is the active one", bases)
        require(all(segment.complete for segment in segments[:-1]), "only the active segment grows", bases)
        size = sum(segment.size for segment in segments)
        require(self.size_bytes == size, "a log has the size of its segments", self.size_bytes, size)
        self.epochs.check_invariants()
        self.producers.check_invariants()
