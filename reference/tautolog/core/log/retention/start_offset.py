"""Moves the start offset of a log forward: for DeleteRecords, and for retention by time and size."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import attrs

from tautolog.common.steps import ENTRY, FILE, Steps, restarting
from tautolog.core.errors import require
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.compaction.compactor import Compactor
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.retention.deletion import SegmentDeletions
from tautolog.core.log.retention.expiry import FUTURE_MS, count_expired, finding_delay, loading_candidates, newest_ms
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import MAX_OFFSET, Segment
from tautolog.core.runtime.jumps import BEFORE_ALL_MS, NO_EXPIRY, Expiry
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.core.runtime.slices import Work


@attrs.define(eq=False, slots=False)
class Retention:
    """Deletes the old records of one log."""

    _local: LocalLog
    _integrity: Integrity
    _checkpoints: Checkpoints
    _compaction: Compactor
    _deletions: SegmentDeletions
    _warned_about: int = -1
    """The base offset of the last segment that was reported for a timestamp in the future."""
    waits_for_gap: bool = False
    """Whether the last check has kept expired segments, because the age of missing records before them is unknown."""

    def delete_before(self, offset: int, *, by_leader: bool = False) -> None:
        """Move the start offset up to `offset`, and delete the segments below it. See `Checkpoint.leader_start`."""
        offset = min(offset, self._local.end_offset)
        if offset > self._local.start_offset:
            self._advance_start(offset, max(bisect_right(self._local.base_offsets, offset) - 1, 0), by_leader=by_leader)

    def drop_segments_below_start(self) -> None:
        """Delete a segment that `delete_before` had to keep because it was the active one, if the log has rolled since."""
        if (count := bisect_right(self._local.base_offsets, self._local.start_offset) - 1) > 0:
            self._advance_start(self._local.start_offset, count)

    def _advance_start(self, offset: int, count: int, *, by_leader: bool = False) -> None:
        """Let the log start at `offset`. Its first `count` segments leave it now, and their files go when the new start is durable."""
        local, checkpoints = self._local, self._checkpoints
        require(offset >= local.start_offset, "retention moves the start forward", local.start_offset, offset)
        checkpoint, was_in_flight, remove_snapshots = checkpoints.written, checkpoints.in_flight, lambda: None
        if count:
            base = local.base_offsets[count]
            require(base <= offset, "a deleted segment ends at or below the start offset", base, offset)
            self._compaction.stop()
            if checkpoint.segment < base:  # the recovery point must not be in a deleted segment
                checkpoints.cancel()
                checkpoint = checkpoints.rebased(base, partial(checkpoints.producers_at, base))
                remove_snapshots = partial(local.snapshots.remove_below, base)
        start_epoch = local.epochs.known_epoch_at(offset - 1)
        leader_start = offset if by_leader else checkpoints.written.leader_start
        checkpoints.write(checkpoint, start_offset=offset, start_epoch=start_epoch, leader_start=leader_start)
        local.start_offset = offset
        local.epochs.start_after(start_epoch, offset)
        local.producers.forget_before(offset)
        with suppress(StorageError):  # the next checkpoint writes them
            checkpoints.write_epochs()
        if offset > local.high_watermark:
            local.set_high_watermark(offset)
        if count:
            deleted = local.segments[:count]
            local.set_segments(local.segments[count:])
            self._integrity.forget()
            self._deletions.schedule(deleted, remove_snapshots)
        if was_in_flight:  # otherwise a log whose retention runs in step with its checkpoints would never get one
            checkpoints.begin()

    def retaining(
        self, now: Instant, expiry: Expiry | None = None, *, by_time: bool = True, below: int = MAX_OFFSET
    ) -> Steps[int]:
        """Do the periodic work: expire idle producers, free unused indexes, and delete expired segments. Return the number of these.

        Records at or above the high watermark or `below` stay. Ages are measured by `expiry`, by default now. Without
        `by_time`, only `retention.bytes` applies.
        """
        local = self._local
        expiry = expiry or Expiry(now.wall_ms)
        yield from local.producers.expiring(expiry, local.config.producer_id_expiration_ms)
        # Indexes take up to 5 MB for each GB, so a log of terabytes must not keep them all. But compaction replaces their files.
        if not self._compaction.is_running:
            for segment in local.segments[: bisect_left(local.base_offsets, self._checkpoints.written.segment)]:
                segment.unload_if_unused()
        return (yield from self.deleting_expired(now, self._untiered(below), expiry if by_time else NO_EXPIRY))

    def finding_expired(self, expiry: Expiry) -> Steps[int]:
        """Return the offset at which the log would start after `retaining`."""
        local = self._local
        count = yield from self._counting_expired(self._untiered(MAX_OFFSET), expiry)
        offset = max(local.start_offset, local.base_offsets[count]) if count < len(local.segments) else local.end_offset
        delay = partial(finding_delay, local.segments, local.config, expiry, offset)
        self.waits_for_gap = yield from restarting(delay, lambda: local.reader.version)
        return offset

    def _untiered(self, below: int) -> Callable[[], int]:
        """Let nothing expire in a tiered log, because only `core/remote/` knows which records the object store has."""
        return lambda: -1 if self._local.config.remote_storage_enable else below

    def deleting_expired(self, now: Instant, below: Callable[[], int], expiry: Expiry | None = None) -> Steps[int]:
        """Delete the expired segments below an offset, and return their number. A tiered log applies its local retention.

        `below` is a function, because the offset and the configs may change while this work pauses.
        """
        local = self._local
        if count := (yield from self._counting_expired(below, expiry or Expiry(now.wall_ms))):
            if count == len(local.segments):
                local.roll(now)
            self._advance_start(max(local.start_offset, local.base_offsets[count]), count)
            yield 4 * FILE
        return count

    def _counting_expired(self, below: Callable[[], int], expiry: Expiry) -> Steps[int]:
        local = self._local
        yield len(local.segments) * ENTRY

        def limits() -> LogConfig:
            return local.config.local if local.config.remote_storage_enable else local.config

        def expired(config: LogConfig) -> int:
            limit = min(local.high_watermark, below())
            return count_expired(local.segments, config, expiry, local.start_offset, local.end_offset, limit)

        def loading() -> Work:
            first = expired(limits()._replace(retention_ms=-1))  # these segments go whatever their age
            return loading_candidates(local.segments, limits(), expiry, first)

        yield from restarting(loading, lambda: local.reader.version)
        count = expired(limits())
        if count < len(local.segments) and expiry.now_ms != BEFORE_ALL_MS:
            self._warn_about_future(local.segments[count], expiry.now_ms)
        return count

    def _warn_about_future(self, oldest: Segment, now_ms: int) -> None:
        """Warn once if a timestamp in the future keeps the oldest segment, and with it all later ones (KAFKA-18929)."""
        config = self._local.config
        if not config.deletes or config.retention_ms < 0 or config.remote_storage_enable:
            return
        ahead_ms = newest_ms(oldest) - now_ms
        if ahead_ms > FUTURE_MS and oldest.base_offset != self._warned_about:
            self._warned_about = oldest.base_offset
            self._local.report(
                "warning",
                f"{oldest.folder}: retention.ms deletes nothing from offset {oldest.base_offset} on, because a record there is "
                f"{ahead_ms // 60_000} minutes in the future; check the producers' clocks; message.timestamp.after.max.ms refuses such records",
            )

    def check_invariants(self) -> None:
        """A restart would delete no record that the log still serves."""
        stored, start = self._checkpoints.written.start_offset, self._local.start_offset
        require(stored <= start, "the stored start offset is not above that of the log", stored, start)
