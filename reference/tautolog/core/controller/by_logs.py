"""Carries out the elections by the logs: it collects the reports, keeps the time of each wait, and writes the result.

`core/replication/elections_by_logs.py` has the rules, and `partition/losses/log_reports.py` sends the reports. They are only in the memory of the
active controller, so the brokers send them again to the next one.

The metadata keeps what a follower that returns much later needs (`metadata/doubts.py`): lost and crashed replicas, and the last elections
that were not provably clean. If an election has to do without a lost log, the metadata keeps that loss until an operator accepts it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from math import inf
from typing import Final

import attrs

from tautolog.common.steps import ENTRY, RECORD
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partition_changes import change_record
from tautolog.core.metadata.doubts import Loss, LostReplica
from tautolog.core.metadata.image import PartitionImage, RegisteredBroker, Topic
from tautolog.core.metadata.records import NO_LEADER, MetadataRecord, PartitionDoubtsRecord
from tautolog.core.replication import elections, elections_by_logs
from tautolog.core.replication.elections import Roles, Rules
from tautolog.core.replication.elections_by_logs import Choice, Logs, Wait
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.QUORUM

TIMEOUT: Final = "unclean.recovery.timeout.ms"
LOOK_MS: Final = 500
AT_ONCE: Final = 200
"""The partitions that one step looks at when it is time."""


@attrs.define
class _Reports:
    """The logs of one partition in one leader epoch without a leader, each with the broker epoch of its report."""

    leader_epoch: int
    logs: dict[int, tuple[int, ReportedLog]] = attrs.field(factory=dict)
    wait: tuple[int, int] | None = None
    """The length of the current wait, and its begin."""


class ByLogs:
    """The elections by the logs, on the active controller. `rules` returns the rules of a topic."""

    def __init__(self, controller: Controller, rules: Callable[[Topic], Rules]) -> None:
        self._controller = controller
        self._runtime = controller.runtime
        self._rules = rules
        self._reports: dict[TopicIdPartition, _Reports] = {}
        self._timer: Timer | None = None
        self._job: Job | None = None
        self._looks_at_all = False
        """Whether the next look includes the partitions without a report."""
        self._seen: tuple[object, ...] = ()
        """The `_inputs` at the begin of the last look."""
        self._next_ms: float = inf
        """When the first wait ends."""

    def look_at_all(self, delay_ms: int = LOOK_MS) -> None:
        """Give a leader to each partition that can have one, in slices."""
        self._looks_at_all = True
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._runtime.after(delay_ms, self._look)

    def step_down(self) -> None:
        """Forget all reports."""
        self._reports.clear()
        for running in (self._timer, self._job):
            if running is not None:
                running.cancel()
        self._timer = self._job = None

    # reports

    def report(self, body: ReportLogsRequest) -> ErrorCode:
        """Handle ReportLogs.

        A follower reports to say that its leader lacks records, and a leader to say how far it is synced (`partition/losses/synced_ends.py`).
        A leader reports a loss that its election has not known.
        """
        image = self._controller.image
        broker = image.brokers.get(body.broker_id)
        if broker is None or broker.epoch != body.broker_epoch:
            return ErrorCode.STALE_BROKER_EPOCH
        rules = cache(self._rules)
        first: list[MetadataRecord] = []
        reported: list[TopicIdPartition] = []
        for key, log in {(log.topic_id, log.partition_index): log for log in body.logs}.items():
            topic = image.by_id.get(log.topic_id)
            if topic is None or not 0 <= log.partition_index < len(topic.partitions):
                continue
            partition = topic.partitions[log.partition_index]
            if log.leader_epoch != partition.leader_epoch or broker.node_id not in partition.replicas:
                continue
            if partition.leader == NO_LEADER:
                self._of(key, partition).logs[broker.node_id] = broker.epoch, log
                first += _noted_loss(partition, broker, log)
                reported.append(key)
            elif broker.active and broker.node_id != partition.leader:
                text = f"broker {broker.node_id} has records up to offset {log.end_offset - 1} that the leader {partition.leader} lacks"
                self._runtime.report(
                    "warning",
                    f"{topic.name}-{log.partition_index}: {text}, so the replicas' logs will be compared to elect a leader",
                )
                first.append(PartitionDoubtsRecord(*key, partition.doubts._replace(disputed=True)))
                first += self._deposed(topic, log.partition_index, rules(topic))
            elif broker.node_id == partition.leader and has_loss(log):
                first += _noted_loss(partition, broker, log) + self._deposed(topic, log.partition_index, rules(topic))
            elif partition.replicas == [broker.node_id] and log.end_offset != partition.doubts.synced_end:
                doubts = partition.doubts._replace(synced_by=broker.node_id, synced_end=log.end_offset)
                first.append(PartitionDoubtsRecord(*key, doubts))
        if reported:
            self._look_later()
        refusal = self._controller.write_in_batches(first) or self._controller.write_in_batches(self._due(reported))
        self._looks_at_all |= refusal is not None
        return ErrorCode.NONE if refusal is None else refusal.error

    def _of(self, key: TopicIdPartition, partition: PartitionImage) -> _Reports:
        reports = self._reports.get(key)
        if reports is None or reports.leader_epoch != partition.leader_epoch:
            reports = self._reports[key] = _Reports(partition.leader_epoch)
        return reports

    def _deposed(self, topic: Topic, index: int, rules: Rules) -> list[MetadataRecord]:
        return self._changed(topic, index, elections.with_leader(topic.partitions[index], rules, NO_LEADER))

    # waiting

    def _look_later(self) -> None:
        if self._timer is None:
            self._timer = self._runtime.after(LOOK_MS, self._look)

    def _look(self) -> None:
        """A partition that could not be elected has a new chance only if its wait has ended, or the metadata has changed."""
        self._timer = None
        if self._reports or self._looks_at_all:
            self._look_later()
            has_changed = self._seen != self._inputs()
            is_due = self._looks_at_all or has_changed or self._runtime.now.monotonic_ms >= self._next_ms
            if is_due and (self._job is None or not self._job.running):
                self._job = self._runtime.slices.start("the elections by the logs", self._looking())

    def _inputs(self) -> tuple[object, ...]:
        """A broker config applies only when its record is committed, so the end of the log does not show that change."""
        config = self._controller.config
        return self._controller.next_offset, config.text(TIMEOUT), config.text("unclean.leader.election.enable")

    def _looking(self) -> Work:
        keys, at_all = dict.fromkeys(self._reports), self._looks_at_all
        self._looks_at_all, self._seen, self._next_ms = False, self._inputs(), inf
        for topic in list(self._controller.image.topics.values()) if at_all else ():
            keys |= {(topic.topic_id, at): None for at, one in enumerate(topic.partitions) if one.leader == NO_LEADER}
            yield ENTRY * len(topic.partitions)
        waiting = list(keys)
        for start in range(0, len(waiting), AT_ONCE):
            records = self._due(waiting[start : start + AT_ONCE])
            if self._controller.write_in_batches(records) is not None:
                self._looks_at_all = True
                self._look_later()  # the timer may have ended during this look
            yield RECORD * (min(AT_ONCE, len(waiting)) + 3 * len(records))

    def _due(self, keys: list[TopicIdPartition]) -> list[MetadataRecord]:
        records: list[MetadataRecord] = []
        rules = cache(self._rules)
        for topic_id, index in keys:
            topic = self._controller.image.by_id.get(topic_id)
            if topic is None or topic.partitions[index].leader != NO_LEADER:
                self._reports.pop((topic_id, index), None)
            else:
                records += self.elected(topic, index, rules(topic))
        return records

    def _has_waited(self, key: TopicIdPartition, partition: PartitionImage, wait: Wait) -> bool:
        """Whether a wait is over. It begins again when a report or a change of the metadata gives it another length."""
        if wait is Wait.FOR_EVER:
            return False
        config = self._controller.config
        long_ms = config.get_int(TIMEOUT)
        short_ms = min(long_ms, config.get_int("broker.session.timeout.ms"))
        wait_ms = {Wait.NOT_AT_ALL: 0, Wait.SHORT: short_ms, Wait.LONG: long_ms}[wait]
        reports, now_ms = self._of(key, partition), self._runtime.now.monotonic_ms
        if reports.wait is None or reports.wait[0] != wait_ms:
            reports.wait = wait_ms, now_ms
        self._next_ms = min(self._next_ms, reports.wait[1] + wait_ms)
        return now_ms >= reports.wait[1] + wait_ms

    # electing

    def elected(self, topic: Topic, index: int, rules: Rules) -> list[MetadataRecord]:
        """Return the records that give a leader to a partition without one, or none if it must wait."""
        key, partition = (topic.topic_id, index), topic.partitions[index]
        roles = elections.elect(partition, rules)
        if roles.leader != NO_LEADER or not elections.needs_logs(partition, rules):
            return self._changed(topic, index, roles)
        reported = self._reported(key, partition, rules)
        logs = elections_by_logs.candidates(partition, rules, reported)
        if (proven := elections_by_logs.proven(partition, logs)) is not None:
            return self._changed(topic, index, elections.with_leader(partition, rules, proven))
        if rules.asked and not logs:
            blind = elections_by_logs.choose_blindly(partition, rules)
            return [] if blind is None else self._in_doubt(topic, index, blind, {}, asked=True)
        if rules.asked or self._has_waited(key, partition, elections_by_logs.wait(partition, rules, logs, reported)):
            choice = elections_by_logs.choose(partition, rules, logs)
            return self._in_doubt(topic, index, choice, reported, asked=rules.asked)
        return []

    def _reported(self, key: TopicIdPartition, partition: PartitionImage, rules: Rules) -> dict[int, ReportedLog]:
        """Return the reports of the live replicas, in the order of the replicas."""
        reports, brokers = self._reports.get(key), self._controller.image.brokers
        known = {} if reports is None or reports.leader_epoch != partition.leader_epoch else reports.logs
        return {
            node: known[node][1]
            for node in partition.replicas
            if node in known and rules.active(node) and known[node][0] == brokers[node].epoch
        }

    def _changed(self, topic: Topic, index: int, roles: Roles) -> list[MetadataRecord]:
        partition = topic.partitions[index]
        if roles.leader in partition.elr:
            self._runtime.reached.add(Situation.ELIGIBLE_LEADER)
        elif roles.recovering and not partition.recovering:
            self._runtime.reached.add(Situation.LAST_KNOWN_LEADER)
        if partition.doubts.has_lost(roles.leader):
            text = f"broker {roles.leader} is now the leader although it has lost its log, so offsets may be reused; check the offsets of this partition's consumer groups"
            self._runtime.report("warning", f"{topic.name}-{index}: {text}")
        change = change_record(topic.topic_id, index, partition, roles)
        return [] if change is None else [change]

    def _in_doubt(
        self, topic: Topic, index: int, choice: Choice, reported: Logs, *, asked: bool
    ) -> list[MetadataRecord]:
        """Return the records of an election that is not provably clean. The doubt comes first, because a batch may end between them."""
        partition, brokers = topic.partitions[index], self._controller.image.brokers
        election = elections_by_logs.remembered(partition, choice, reported)
        doubts = partition.doubts.after(election, [brokers[node].epoch for node in reported])
        if choice.unclean:
            doubts = doubts._replace(unclean=election)
        blind = not any(node in reported for node in election.trusted)
        complete = elections_by_logs.once_complete(partition)
        losses = [Loss(*one, election.end_offset) for one in doubts.lost if one.node_id in complete]
        doubts = doubts.with_losses([one for one in losses if blind or one.certain])
        if asked:
            doubts = doubts._replace(losses=[])
        ends = {node: elections_by_logs.end_of(log) for node, log in reported.items()}
        if blind or len(set(ends.values())) > 1:
            logs = "".join(
                f"; broker {node} ends at offset {end} in epoch {epoch}" for node, (epoch, end) in ends.items()
            )
            doubt = ", and may lack committed records" if blind else ""
            text = f"{topic.name}-{index}: broker {choice.roles.leader} is now the leader{doubt}{logs}"
            self._runtime.report("warning" if blind else "info", text)
        used_epoch = election.leader_epoch - 1  # the change of the leader begins the next one
        doubt_record = PartitionDoubtsRecord(topic.topic_id, index, doubts, used_epoch)
        return [doubt_record, *self._changed(topic, index, choice.roles)]


def has_loss(log: ReportedLog) -> bool:
    """Whether a log has lost records: they are gone, or they were set aside at the opening because they are behind damage."""
    return log.is_cut or log.lost_end > log.end_offset


def needed_end(log: ReportedLog) -> int:
    """Return the end offset with which a log that `has_loss` counts as whole again.

    It needs each record that is gone. Of those that its opening has set aside it needs the first, because the others need not have been
    committed.
    """
    first_set_aside = log.end_offset
    return max(log.lost_end, first_set_aside + 1) if log.is_cut else log.lost_end


def _noted_loss(partition: PartitionImage, broker: RegisteredBroker, log: ReportedLog) -> list[MetadataRecord]:
    """Return the records that say that a replica has lost its folder or the end of its log, or has it again."""
    doubts, directory_id = partition.doubts, b"".join(broker.log_dirs[:1]) or bytes(16)
    lost = [
        one
        for one in doubts.lost
        if (one.node_id, one.directory_id) != (broker.node_id, directory_id) or log.end_offset < one.end_offset
    ]
    if has_loss(log) and not any(one.node_id == broker.node_id for one in lost):
        lost.append(LostReplica(broker.node_id, directory_id, needed_end(log)))
    if lost == doubts.lost:
        return []
    return [PartitionDoubtsRecord(log.topic_id, log.partition_index, doubts._replace(lost=lost))]
