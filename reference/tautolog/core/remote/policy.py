"""Decides what a tiered log does next: when it rolls, what its leader uploads, and where it begins after retention.

The functions change nothing. Those that look at a local segment may raise `StorageError`.

A record with a timestamp in the future counts as written when its segment ended. An idle segment ends at most once in
`remote.log.manager.task.interval.ms`. On a full disk, each active segment of `_WORTH_A_ROLL` bytes or more ends, so that it can be
uploaded.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from functools import partial
from itertools import islice, pairwise
from operator import attrgetter
from typing import Final

from tautolog.common.steps import ENTRY, Steps, restarting
from tautolog.core.log.config import LogConfig
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.log.retention.expiry import count_expired, loading_candidates, newest_ms
from tautolog.core.log.segments.segment import Segment
from tautolog.core.remote.backpressure import Unsent
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.slices import Work

_BASE_OFFSET: Final = attrgetter("base_offset")
_WORTH_A_ROLL: Final = 1 << 18


def should_roll(log: Log, *, disk_is_full: bool) -> bool:
    """Whether the active segment must end to make room. Without appends, as on a full disk, nothing else would end it."""
    config = log.config
    if not log.segments or not log.segments[-1].size:
        return False
    if log.start_offset == log.end_offset or config.remote_log_copy_disable:
        return log.start_offset == log.end_offset  # all its records are deleted, so its file can go
    # A disk that other topics keep almost full still takes some records. Each of them must not become a remote segment.
    return disk_is_full and log.segments[-1].size >= min(config.segment_bytes // 64, _WORTH_A_ROLL)


def is_old(log: Log, wall_ms: int) -> bool:
    """Whether the active segment has waited long enough for its upload."""
    config = log.config
    if not log.segments or not log.segments[-1].size or config.remote_log_copy_disable:
        return False
    # Not the timestamps of the records, because a client that sends old ones would get a segment for each few batches.
    age_ms = wall_ms - log.segments[-1].created_ms
    return age_ms > config.segment_ms or 0 <= config.local.retention_ms < age_ms


def ended_long_ago(log: Log, wall_ms: int, below: int) -> int:
    """Return the end of the last segment up to `below` that has ended before `local.retention.ms`, or -1.

    Its timestamps may be in the future, or it may have none. They must not keep it and all later segments on the disk.
    """
    retention_ms, end_offset = log.config.local.retention_ms, -1
    for following in islice(log.segments, 1, None if retention_ms >= 0 else 0):
        if following.base_offset > below or wall_ms - following.created_ms <= retention_ms:
            break
        end_offset = following.base_offset
    return end_offset


def agrees(log: Log, remote: RemoteLog) -> bool:
    """Whether a log is known to have the published history, as far as both reach.

    Equal epochs at one offset mean equal records up to it.
    """
    last = min(log.end_offset, remote.end_offset) - 1
    return last < log.start_offset or remote.epoch_at(last) in {NO_EPOCH, log.epochs.known_epoch_at(last)}


def next_segment(log: Log, remote: RemoteLog) -> Segment | None:
    """Return the local segment with the first batch that is not in the store, if it gets no more batches."""
    offset = max(remote.end_offset, log.start_offset)
    if len(log.segments) < 2 or offset >= log.segments[-1].base_offset:
        return None
    segment = log.integrity.segment_of(offset)
    if offset > segment.base_offset or not segment.size:  # compaction may have removed the rest of it
        first = log.reader.read_checked(offset, 0, log.end_offset, at_least_one=True)
        segment = log.integrity.segment_of(log.reader.read_end - 1 if first else log.end_offset)
    return None if segment is log.segments[-1] else segment


def lag_is_over(log: Log, segment: Segment, wall_ms: int) -> bool:
    """Whether `remote.copy.lag.ms` or `remote.copy.lag.bytes` permits the upload of a segment."""
    lag_ms, lag_bytes = _lags(log.config)
    if not lag_ms:
        return True
    later = log.segments[bisect_right(log.segments, segment.base_offset, key=_BASE_OFFSET) :]
    age_ms = wall_ms - min(newest_ms(segment), later[0].created_ms)  # a timestamp may be in the future
    return 0 <= lag_bytes <= sum(one.size for one in later) or 0 <= lag_ms <= age_ms


def unsent(log: Log, remote: RemoteLog, wall_ms: int, stable_offset: int | None) -> Unsent:
    """Return the bytes that the store lacks, in whole segments. Only a leader has a `stable_offset`."""
    if log.config.remote_log_copy_disable:
        return Unsent()
    segments = log.segments[max(bisect_right(log.segments, remote.end_offset, key=_BASE_OFFSET) - 1, 0) :]
    local = newer = sum(segment.size for segment in segments)
    due = backlog = 0
    lag_ms, lag_bytes = _lags(log.config)
    for segment, following in pairwise(segments if stable_offset is not None else ()):
        newer -= segment.size
        if lag_ms and not (0 <= lag_bytes <= newer or 0 <= lag_ms <= wall_ms - following.created_ms):
            break
        backlog += segment.size if due and following.base_offset <= (stable_offset or 0) else 0
        due += segment.size
    return Unsent(local, due, backlog)


def _lags(config: LogConfig) -> tuple[int, int]:
    """Return the time and the bytes by which an upload is delayed. A time of 0 means no delay."""
    lag_ms = config.local.retention_ms if config.remote_copy_lag_ms < 0 else config.remote_copy_lag_ms
    lag_bytes = config.local.retention_bytes if config.remote_copy_lag_bytes < 0 else config.remote_copy_lag_bytes
    return 0 if lag_ms < 0 and lag_bytes < 0 else lag_ms, lag_bytes


def only_local_bytes(log: Log, remote: RemoteLog) -> int:
    """Return the size of the records that are not in the store. It can be too small by `index.interval.bytes` and one batch."""
    first = bisect_left(log.segments, remote.end_offset, key=_BASE_OFFSET)
    size = sum(segment.size for segment in log.segments[first:])
    if first and log.integrity.end_of(partly := log.segments[first - 1]) > remote.end_offset:
        partly.load()
        position = partly.index.around(remote.end_offset - partly.base_offset)[1]
        size += partly.size - position if position >= 0 else 0
    return size


def retained_from(log: Log, remote: RemoteLog, expiry: Expiry) -> Steps[int]:
    """Return the first offset that `retention.ms` and `retention.bytes` keep, of the remote and the local records together."""
    # The disk may take seconds, and an operator may raise the retention meanwhile.
    return restarting(partial(_retained_from, log, remote, expiry), lambda: log.config)


def _retained_from(log: Log, remote: RemoteLog, expiry: Expiry) -> Steps[int]:
    config = log.config
    if not config.deletes:
        return remote.start_offset
    count = yield from awaiting_disk(log.local.storage, partial(_count_remote, log, remote, config, expiry))
    if count < len(remote.segments):
        offset = remote.segments[count].base_offset
        yield ENTRY * (count + len(log.segments))
        return offset
    end_offset = remote.end_offset

    def expired(limits: LogConfig) -> int:
        return count_expired(log.segments, limits, expiry, log.start_offset, log.end_offset, log.high_watermark)

    def loading() -> Work:
        return loading_candidates(log.segments, config, expiry, expired(config._replace(retention_ms=-1)))

    yield from restarting(loading, lambda: log.version)
    count = expired(config)
    return max(end_offset, _base_of(log.segments, count, log.end_offset)) if count else end_offset


def _base_of(segments: Sequence[Segment], place: int, end_offset: int) -> int:
    return segments[place].base_offset if place < len(segments) else end_offset


def _count_remote(log: Log, remote: RemoteLog, config: LogConfig, expiry: Expiry) -> int:
    segments, count = remote.segments, 0
    if config.retention_bytes >= 0:
        excess = remote.size_bytes + only_local_bytes(log, remote) - config.retention_bytes
        while count < len(segments) and excess >= segments[count].size_bytes:
            excess -= segments[count].size_bytes
            count += 1
    if config.retention_ms >= 0:
        while count < len(segments) and expiry.exceeds(segments[count].newest_ms, config.retention_ms):
            count += 1
    return count
