"""Stops a follower from truncating records that may have been committed.

Usually the records that a leader lacks were never committed, and the guard does nothing. Otherwise the follower disputes the
leader, or sets the records aside if the leader has to stay. `core/replication/truncation.py` has that rule. This module applies
it, and adds three cases:

* A reassignment has brought a replica back with its old log. The partition may have had a sole replica meanwhile, and the
  metadata shows neither that nor what it has lost. So the records that the leader lacks are always set aside.
* The leader's log starts after the end of the follower's, so the logs cannot be compared (`intercepts_restart`).
* The leader lacks records that the follower has already deleted (`intercepts_lower_start`).

Set-aside records make the cluster unhealthy, unless they are only the uncommitted last writes of a crashed leader
(`may_be_acknowledged`).

Deleting the records below the leader's start offset needs no guard. Only retention and DeleteRecords raise the start offset of a
replicated log; missing files never do, even if the checkpoint is missing too.

One loss remains. A sole replica loses records, and a reassignment then adds a broker whose old folder has their last
copy. If the leader's log already starts after them, that broker deletes them, unless it has compared the two logs since
its start. If it sets them aside instead, health gives only a warning.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.log.corruption.aside import Reason
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.former_replicas import ReturnedLog
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.partition.losses.manifest_writer import may_be_acknowledged
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.tiered_epochs import first_difference
from tautolog.core.replication import truncation
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action

DISPUTE_MS: Final = 200
"""The pause before a follower that has disputed its leader fetches again."""


class TruncationGuard:
    """If a method returns True, it has taken over, and calls `fetch_again` when it is done. Each may raise `StorageError`."""

    def __init__(self, runtime: Runtime, metadata: Metadata, reports: LogReports) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._reports = reports
        self.returned_logs: dict[Partition, ReturnedLog] = {}
        """The open partitions that a reassignment has brought back to this broker with their old records."""

    def intercepts_truncation(
        self, partition: Partition, offset: int, leader_committed: int, fetch_again: Action
    ) -> bool:
        """The leader, with the high watermark `leader_committed`, lacks the records from `offset` on. False allows a plain truncation."""
        log = partition.log
        end = log.local.last_epoch, log.end_offset
        doubtful = truncation.may_be_committed(max(offset, log.start_offset), end, log.high_watermark, partition.doubts)
        returned = self._returned(partition)
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            doubtful, returned = False, None
        if returned is not None and not doubtful:
            self._set_aside_returned(partition, returned, offset, fetch_again)
        elif not doubtful:
            return False
        elif (why := self._why_leader_wins(partition, offset, leader_committed)) is not None:
            self._set_aside(partition, offset, why, fetch_again, was_behind=was_behind(partition))
        else:
            self._dispute(partition, fetch_again)
        return True

    def intercepts_lower_start(
        self, partition: Partition, offset: int, leader_committed: int, fetch_again: Action
    ) -> bool:
        """The leader lacks the record at `offset`, which is deleted here. False allows a restart at the leader's start.

        Only committed records are deleted, so this leader has lost some. Nothing is left to set aside, but a dispute
        can still keep the leader from reusing their offsets, and from serving records that a client has deleted.
        """
        disputes = self._why_leader_wins(partition, offset, leader_committed) is None
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            disputes = False
        if disputes:
            self._dispute(partition, fetch_again)
        return disputes

    def _set_aside_returned(
        self, partition: Partition, returned: ReturnedLog, offset: int, fetch_again: Action
    ) -> None:
        why = f"the replica was moved away, but leader {partition.leader} lacks them"
        self._set_aside(partition, offset, why, fetch_again, was_behind=not returned.acknowledged)

    def _set_aside(self, partition: Partition, offset: int, why: str, fetch_again: Action, *, was_behind: bool) -> None:
        reason = reason_for(partition, offset, why, was_behind=was_behind)
        truncate_and_set_aside(self._runtime, partition, offset, reason, fetch_again)

    def disputes_epoch(self, partition: Partition, fetch_again: Action) -> bool:
        """Dispute a leader whose epoch is older than the last record here. The metadata was restored from a backup, and must skip epochs."""
        if ahead := partition.log.local.last_epoch > partition.leader_epoch:
            self._dispute(partition, fetch_again)
        return ahead

    def _dispute(self, partition: Partition, fetch_again: Action) -> None:
        self._reports.send(partition)
        self._runtime.after(DISPUTE_MS, fetch_again)

    def _why_leader_wins(self, partition: Partition, offset: int, leader_committed: int) -> str | None:
        own = self._metadata.image.brokers.get(partition.node_id)
        why = truncation.why_leader_wins(
            offset,
            (partition.log.local.last_epoch, partition.log.end_offset),
            partition.doubts,
            leader_epoch=partition.leader_epoch,
            leader_committed=leader_committed,
            broker_epoch=None if own is None else own.epoch,
        )
        return None if why is None else f"leader {partition.leader} {why}"

    def intercepts_restart(self, partition: Partition, fetch_again: Action) -> bool:
        """The whole log is about to be truncated, because the leader's starts after its end. False allows that.

        Records that the leader once had were deleted on purpose. Records that it is known to have lacked are set aside first.
        """
        log = partition.log
        if log.start_offset == log.end_offset:
            return False
        end = log.local.last_epoch, log.end_offset
        lacking = [election for election in partition.doubts.elections if election.lacked(*end)]
        returned = self._returned(partition)
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            lacking, returned = [], None
        if returned is not None and not lacking:
            first = min(returned.lacked_from, first_difference(log, partition.remote))
            if first < min(log.end_offset, returned.end[1]):
                self._set_aside_returned(partition, returned, first, fetch_again)
                return True
        if not lacking:
            return False
        first = min(
            min(election.end_offset, max(log.local.end_offset_for_epoch(election.last_epoch)[1], 0))
            for election in lacking
        )
        why = f"leader {partition.leader} lacked them, and its log begins behind them now"
        self._set_aside(partition, first, why, fetch_again, was_behind=False)
        return True

    def _returned(self, partition: Partition) -> ReturnedLog | None:
        """The old log with which this replica came back, unless it has since fetched newer records or joined the ISR."""
        returned, end = self.returned_logs.get(partition), (partition.log.local.last_epoch, partition.log.end_offset)
        return returned if returned and end[0] >= 0 and end <= returned.end and not partition.was_in_sync else None


def was_behind(partition: Partition) -> bool:
    """Whether the elections knew this replica to be behind, and its records are older than those of their winners.

    Then the records that the winners lack are most likely the tail of a former leader.
    """
    end = partition.log.local.last_epoch, partition.log.end_offset
    elections = partition.doubts.passed_over(*end)
    return not any(election.lacked(*end) or partition.node_id in election.trusted for election in elections)


def reason_for(partition: Partition, offset: int, why: str, *, was_behind: bool) -> Reason:
    """Describe the records from `offset` on, which are about to be set aside."""
    log = partition.log
    acknowledged = may_be_acknowledged(
        log.manifest_entry.note,
        partition.doubts,
        max(offset, log.start_offset),
        (log.local.last_epoch, log.end_offset),
        high_watermark=log.high_watermark,
        was_behind=was_behind,
    )
    return Reason(why, acknowledged)
