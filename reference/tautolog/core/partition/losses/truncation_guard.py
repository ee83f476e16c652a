"""Carries out what a follower does with records that its leader lacks: it truncates, sets them aside, or disputes the leader.

`core/replication/truncation.py` has the rule. This module adds the replicas that a move brings back, and the leaders that have deleted
all that a follower could compare.

The metadata does not show what an only replica has lost. Nor does it show that a partition once had only one. So each log that is moved
back sets the records aside, as `leftovers.py` would.

Records that are set aside make the cluster unhealthy, unless they are what an outage leaves: the last writes of a leader that it has not
committed (`notes.py`).

A follower also removes the records below the start of its leader. That is safe because only retention and DeleteRecords raise the start
of a replicated log. A start with missing files never does, also without its checkpoint.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from tautolog.core.log.corruption.aside import Reason
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.former_replicas import ReturnedLog
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.partition.losses.manifest_writer import may_be_acknowledged
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.core.partition.partition import Partition
from tautolog.core.replication import truncation
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action

DISPUTE_MS: Final = 200
"""The pause before a follower that has disputed its leader fetches again."""


class TruncationGuard:
    """The decisions for the followers of one broker. Its methods may raise `StorageError`."""

    def __init__(self, runtime: Runtime, metadata: Metadata, reports: LogReports) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._reports = reports
        self.returned_logs: dict[Partition, ReturnedLog] = {}
        """The open partitions that a reassignment has brought back to this broker with their old records."""

    def intercepts_truncation(self, partition: Partition, offset: int, leader_committed: int, again: Action) -> bool:
        """The leader lacks the records from `offset` on, and has the high watermark `leader_committed`. `again` fetches again."""
        log = partition.log
        end = _last_epoch(partition), log.end_offset
        doubtful = truncation.may_be_committed(max(offset, log.start_offset), end, log.high_watermark, partition.doubts)
        returned = self._returned(partition)
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            doubtful, returned = False, None
        if returned is not None and not doubtful:
            self._cut_returned(partition, returned, offset, again)
        elif not doubtful:
            return False
        elif (why := self._why_leader_wins(partition, offset, leader_committed)) is not None:
            # A replica that was known to be behind, with records older than the winner's, most likely has the tail of a former leader.
            elections = partition.doubts.passed_over(*end)
            behind = not any(one.lacked(*end) or partition.node_id in one.trusted for one in elections)
            self._cut(partition, offset, why, again, was_behind=behind)
        else:
            self._dispute(partition, again)
        return True

    def _cut_returned(self, partition: Partition, returned: ReturnedLog, offset: int, again: Action) -> None:
        why = f"the replica was moved away, but leader {partition.leader} lacks them"
        self._cut(partition, offset, why, again, was_behind=not returned.acknowledged)

    def _cut(self, partition: Partition, offset: int, why: str, again: Action, *, was_behind: bool) -> None:
        log = partition.log
        acknowledged = may_be_acknowledged(
            log.manifest_entry.note,
            partition.doubts,
            max(offset, log.start_offset),
            (_last_epoch(partition), log.end_offset),
            high_watermark=log.high_watermark,
            was_behind=was_behind,
            syncs_always=log.local.watch.syncs_always,
        )
        truncate_and_set_aside(self._runtime, partition, offset, Reason(why, acknowledged), again)

    def disputes_epoch(self, partition: Partition, again: Action) -> bool:
        """Dispute a leader whose epoch is older than the last record here. The metadata is an older copy then, and must skip epochs."""
        if ahead := _last_epoch(partition) > partition.leader_epoch:
            self._dispute(partition, again)
        return ahead

    def _dispute(self, partition: Partition, again: Action) -> None:
        self._reports.send(partition)
        self._runtime.after(DISPUTE_MS, again)

    def _why_leader_wins(self, partition: Partition, offset: int, leader_committed: int) -> str | None:
        own = self._metadata.image.brokers.get(partition.node_id)
        why = truncation.why_leader_wins(
            offset,
            (_last_epoch(partition), partition.log.end_offset),
            partition.doubts,
            leader_epoch=partition.leader_epoch,
            leader_committed=leader_committed,
            broker_epoch=None if own is None else own.epoch,
        )
        if why is None and not self._reports.possible:
            why = "lacks them, and a broker is too old for a comparison"
        return None if why is None else f"leader {partition.leader} {why}"

    def intercepts_restart(self, partition: Partition, again: Action) -> bool:
        """The log is about to begin again behind its end. Return whether it sets records aside first; `again` then fetches again.

        The leader has deleted all that they could be compared with. Those that it has had are deleted on purpose.
        """
        log = partition.log
        end = _last_epoch(partition), log.end_offset
        lacking = [election for election in partition.doubts.elections if election.lacked(*end)]
        returned = self._returned(partition)
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            lacking, returned = [], None
        if returned is not None and not lacking:
            first = min(returned.lacked_from, _differs_from_remote(partition))
            if first < min(log.end_offset, returned.end[1]):
                self._cut_returned(partition, returned, first, again)
                return True
        if not lacking:
            return False
        first = min(min(one.end_offset, max(log.local.end_offset_for_epoch(one.last_epoch)[1], 0)) for one in lacking)
        why = f"leader {partition.leader} lacked them, and its log begins behind them now"
        self._cut(partition, first, why, again, was_behind=False)
        return True

    def _returned(self, partition: Partition) -> ReturnedLog | None:
        """What the replica has joined with, as long as it has copied nothing newer and has not been in sync."""
        returned, end = self.returned_logs.get(partition), (_last_epoch(partition), partition.log.end_offset)
        return returned if returned and end[0] >= 0 and end <= returned.end and not partition.was_in_sync else None


def _differs_from_remote(partition: Partition) -> int:
    """The first offset at which the remote segments have a record of another epoch, or else the end of the log."""
    log, remote = partition.log, partition.remote

    def differs(offset: int) -> bool:
        return remote.epoch_at(offset) not in {NO_EPOCH, log.epochs.epoch_at(offset)}

    both = range(log.start_offset, min(log.end_offset, remote.end_offset))
    return both[bisect_left(both, 1, key=differs)] if both and differs(both[-1]) else log.end_offset


def _last_epoch(partition: Partition) -> int:
    log = partition.log
    return log.epochs.epoch_at(log.end_offset - 1) if log.start_offset < log.end_offset else -1
