"""Compares the logs that the replicas of a partition have reported. These are pure functions.

The log with the newest last epoch is not always the most complete one. A leader can commit records of an earlier epoch without writing one
of its own, and a leader between the two may have left other records at their offsets. So the comparison begins with a replica that should
have all committed records, and prefers another one only if that has provably more.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages.report_logs import ReportedLog

CHANGES = Part.QUORUM

Point = tuple[int, int]
"""The epoch of a record and the offset after it. Two logs with the same point are equal up to there."""


def point_at(log: ReportedLog, end_offset: int) -> Point:
    """Return the point of the record before `end_offset`. Its epoch is -1 if the report does not have it."""
    epochs = (one.epoch for one in reversed(log.epochs) if one.start_offset < end_offset)
    return next(epochs, NO_EPOCH), end_offset


def end_of(log: ReportedLog) -> Point:
    """Return the point of the last record."""
    return point_at(log, log.end_offset)


def whole_at(log: ReportedLog) -> int:
    """Return the end that a log needs to count as whole again. It has a loss if that is above its end.

    Of the records that an opening has cut, only the first one counts, because the others need not have been committed.
    """
    return max(log.lost_end, log.end_offset + 1) if log.is_cut else log.lost_end


def has(log: ReportedLog, point: Point) -> bool:
    """Whether a log reaches this point. Records that it has deleted or no longer names the epoch of count as equal."""
    epoch, end_offset = point
    own, _ = point_at(log, end_offset)
    return log.end_offset >= end_offset and (own == epoch or NO_EPOCH in {own, epoch})


def newest_commit(logs: Collection[ReportedLog], doubts: Doubts) -> Point:
    """Return the newest point that a replica knows to be committed. An unclean election may have given some up."""
    points = (point_at(log, log.high_watermark) for log in logs)
    return max((point for point in points if point[0] >= 0 and not doubts.gave_up(*point)), default=(NO_EPOCH, 0))


def most_complete(logs: Mapping[int, ReportedLog], trusted: Collection[int], commit: Point) -> int:
    """Return the replica with the most complete log. `trusted` should have all committed records. Of equal logs, the first one wins."""
    complete = [node for node, log in logs.items() if has(log, commit)] or list(logs)
    base = max([node for node in complete if node in trusted] or complete, key=lambda node: end_of(logs[node]))
    longer = [node for node in complete if has(logs[node], end_of(logs[base]))]
    return max(
        longer, key=lambda node: (logs[node].end_offset > logs[base].end_offset, end_of(logs[node]), node in trusted)
    )
