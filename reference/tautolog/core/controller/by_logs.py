"""Elects the leader of a partition without one by the logs of its replicas (after the unclean recovery of KIP-966).

The metadata says which replicas should have all committed records. But a broker that has restarted may run with an older copy of its
directory, and cannot know that. So each replica of a partition without a leader reports its log (`partition/reports.py`), and the
controller elects the most complete one (`comparing.py`):

    at once                            all replicas have reported, or an eligible one that has run since it was in sync
    after broker.session.timeout.ms    an eligible replica has reported, or none of those that are away should be complete
    after unclean.recovery.timeout.ms  a replica that is away should be complete, and so should one that has reported, but for its crash
    never                              only replicas that are away should be complete, or the others have lost their logs

An unclean election does not wait for replicas that are away, unless each reporting one has lost records. Only an operator's request
elects a replica that has lost its whole log. If an election has to do without a lost log, the metadata keeps that loss until an operator accepts it.

The reports are only in the memory of the active controller. The brokers send them again to the next one.

The *most complete* log has the newest point that a replica knows to be committed. Among those, it is that of a replica that should be
complete, or one that continues it. The newest epoch alone is no proof, because a leader can commit records of an older epoch without
writing any.

The metadata keeps what a follower that returns much later needs: lost and crashed replicas, losses that no operator has accepted, and the
last elections that were not provably clean, each with the end of the winner's log. If a replica is away, such an election skips 100
leader epochs: that replica may have records of the next epochs, because the metadata may be an older copy, too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cache
from math import inf
from typing import Final

import attrs

from tautolog.common.steps import ENTRY, RECORD
from tautolog.core.controller import comparing, elections
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.elections import Outcome, Rules
from tautolog.core.metadata.doubts import DoubtfulElection, Loss, LostReplica
from tautolog.core.metadata.image import PartitionImage, RegisteredBroker, Topic
from tautolog.core.metadata.records import NO_LEADER, MetadataRecord, PartitionDoubtsRecord
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest
from tautolog.protocol.topic_partition import TopicIdPartition

CHANGES = Part.QUORUM

TIMEOUT: Final = "unclean.recovery.timeout.ms"
LOOK_MS: Final = 500
AT_ONCE: Final = 200
"""The partitions that one step looks at when it is time."""
SKIPPED_EPOCHS: Final = 100
"""If the metadata is an older copy too, a replica that is away may have records of the next epochs. A leader must not use these again."""


@attrs.define
class _Reports:
    """The logs of one partition in one leader epoch without a leader, each with the broker epoch of its report."""

    leader_epoch: int
    logs: dict[int, tuple[int, ReportedLog]] = attrs.field(factory=dict)
    wait: tuple[int, int] | None = None
    """The length of the current wait, and its begin."""


class ByLogs:
    """These elections on the active controller. `rules` returns the rules of a topic."""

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

        A follower reports to say that its leader lacks records, and a leader to say how far it is synced (`partition/synced_ends.py`).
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
                self._runtime.report("warning", f"{topic.name}-{log.partition_index}: {text}, so the logs are compared")
                first.append(PartitionDoubtsRecord(*key, partition.doubts._replace(disputed=True)))
                first += self._deposed(topic, log.partition_index, rules(topic))
            elif broker.node_id == partition.leader and comparing.whole_at(log) > log.end_offset:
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

    def _has_waited(self, key: TopicIdPartition, partition: PartitionImage, wait_ms: int) -> bool:
        reports, now_ms = self._of(key, partition), self._runtime.now.monotonic_ms
        if reports.wait is None or reports.wait[0] != wait_ms:
            reports.wait = wait_ms, now_ms
        self._next_ms = min(self._next_ms, reports.wait[1] + wait_ms)
        return now_ms >= reports.wait[1] + wait_ms

    def _wait_ms(
        self, partition: PartitionImage, rules: Rules, logs: dict[int, ReportedLog], heard: list[int]
    ) -> int | None:
        """Return how long the election waits for the replicas that have not reported. None means until they do."""
        config = self._controller.config
        long_ms = config.get_int(TIMEOUT)
        short_ms = min(long_ms, config.get_int("broker.session.timeout.ms"))
        away = [node for node in partition.replicas if node not in heard]
        eligible, trusted = any(node in logs for node in _eligible(partition)), _trusted(partition)
        if not away:
            return 0
        if all(map(partition.doubts.has_lost, logs)):
            return None  # even a replica that was behind may have the lost records
        if rules.unclean or (eligible and partition.doubts.disputed):
            return short_ms if any(map(rules.active, away)) else 0
        if eligible or not any(node in trusted for node in away):
            return short_ms
        return long_ms if any(node in logs for node in trusted) else None

    # electing

    def elected(self, topic: Topic, index: int, rules: Rules) -> list[MetadataRecord]:
        """Return the records that give a leader to a partition without one, or none if it must wait."""
        partition = topic.partitions[index]
        outcome = elections.elect(partition, rules)
        if outcome.leader != NO_LEADER or not elections.needs_logs(partition, rules):
            return self._changed(topic, index, outcome)
        reported = self._reported((topic.topic_id, index), partition, rules)
        logs = {node: log for node, log in reported.items() if _may_lead(partition, node, log, rules)}
        proven = [node for node, log in logs.items() if log.was_in_sync and node in partition.elr]
        if proven and not partition.doubts.disputed:
            return self._changed(topic, index, elections.with_leader(partition, rules, proven[0]))
        if rules.asked and not logs:
            blind = elections.elect(partition, rules._replace(by_logs=False))
            if blind.leader == NO_LEADER:
                return []
            blind = blind._replace(
                elr=[node for node in blind.elr if not partition.doubts.has_lost(node)],
                recovering=blind.recovering or partition.doubts.has_lost(blind.leader),
            )
            return self._in_doubt(topic, index, blind, {}, unclean=True, asked=True)
        wait_ms = self._wait_ms(partition, rules, logs, list(reported)) if logs else None
        waits_for_disk = _has_lost_only_replica(partition)
        if Protection.ONLY_REPLICA_WAITS in rules.without:
            waits_for_disk = False
        if waits_for_disk and not (rules.unclean and any(node in logs for node in partition.adding)):
            wait_ms = None
        if not rules.asked and (wait_ms is None or not self._has_waited((topic.topic_id, index), partition, wait_ms)):
            return []
        commit = comparing.newest_commit(logs.values(), partition.doubts)
        eligible = [node for node in logs if node in _eligible(partition)]
        leader = comparing.most_complete(logs, eligible or _trusted(partition), commit)
        short = [node for node, log in logs.items() if not comparing.has(log, commit)]
        outcome = elections.with_leader(partition, rules, leader, lost=short)
        if not eligible:
            # The next leader commits other records, and nobody knows whether those that are away have the same.
            outcome = outcome._replace(elr=[])
        whole = [node for node in _trusted(partition) if node in logs and node not in short]
        return self._in_doubt(
            topic, index, outcome, reported, whole, unclean=rules.unclean and not eligible, asked=rules.asked
        )

    def _reported(self, key: TopicIdPartition, partition: PartitionImage, rules: Rules) -> dict[int, ReportedLog]:
        """Return the reports of the live replicas, in the order of the replicas."""
        reports, brokers = self._reports.get(key), self._controller.image.brokers
        known = {} if reports is None or reports.leader_epoch != partition.leader_epoch else reports.logs
        return {
            node: known[node][1]
            for node in partition.replicas
            if node in known and rules.active(node) and known[node][0] == brokers[node].epoch
        }

    def _changed(self, topic: Topic, index: int, outcome: Outcome) -> list[MetadataRecord]:
        partition = topic.partitions[index]
        if outcome.leader in partition.elr:
            self._runtime.reached.add(Situation.ELIGIBLE_LEADER)
        elif outcome.recovering and not partition.recovering:
            self._runtime.reached.add(Situation.LAST_KNOWN_LEADER)
        if partition.doubts.has_lost(outcome.leader):
            text = f"broker {outcome.leader} leads without the log that it has lost, so offsets may be used again"
            self._runtime.report("warning", f"{topic.name}-{index}: {text}")
        change = elections.change_record(topic.topic_id, index, partition, outcome)
        return [] if change is None else [change]

    def _in_doubt(
        self,
        topic: Topic,
        index: int,
        outcome: Outcome,
        reported: dict[int, ReportedLog],
        whole: Collection[int] = (),
        *,
        unclean: bool,
        asked: bool,
    ) -> list[MetadataRecord]:
        """Return the records of an election that is not provably clean. The doubt comes first, because a batch may end between them.

        `whole` has the reporting replicas that should have all committed records, and have those that the others know of.
        """
        partition, brokers = topic.partitions[index], self._controller.image.brokers
        ends = {node: comparing.end_of(log) for node, log in reported.items()}
        used = max([partition.leader_epoch, *(epoch for epoch, _ in ends.values())])
        if any(node not in reported for node in partition.replicas):
            used += SKIPPED_EPOCHS
        last_epoch, end_offset = ends.get(outcome.leader, (-1, 0))
        election = DoubtfulElection(
            used + 1,
            last_epoch,
            end_offset,
            leaders_between=last_epoch < partition.leader_epoch - 1,
            trusted=sorted(set(_trusted(partition))),
            seemed_complete=bool(whole),
            after_crash=not any(node in partition.elr for node in whole),
        )
        doubts = partition.doubts.after(election, [brokers[node].epoch for node in reported])
        if unclean:
            doubts = doubts._replace(unclean=election)
        blind = not any(node in reported for node in election.trusted)
        losses = [Loss(*one, end_offset) for one in doubts.lost if one.node_id in _once_complete(partition)]
        doubts = doubts.with_losses([one for one in losses if blind or one.certain])
        if asked:
            doubts = doubts._replace(losses=[])
        if blind or len(set(ends.values())) > 1:
            logs = "".join(
                f"; broker {node} ends at offset {end} in epoch {epoch}" for node, (epoch, end) in ends.items()
            )
            doubt = ", and may lack committed records" if blind else ""
            text = f"{topic.name}-{index}: broker {outcome.leader} leads{doubt}{logs}"
            self._runtime.report("warning" if blind else "info", text)
        return [PartitionDoubtsRecord(topic.topic_id, index, doubts, used), *self._changed(topic, index, outcome)]


def _eligible(partition: PartitionImage) -> list[int]:
    """A broker registers before it opens its logs. So a replica stays in `elr` if only that start finds damage, and cuts its log."""
    return [node for node in partition.elr if not partition.doubts.has_lost(node)]


def _trusted(partition: PartitionImage) -> list[int]:
    """The replicas that have all committed records, unless their disks have lost some without a trace."""
    return [node for node in _once_complete(partition) if not partition.doubts.has_lost(node)]


def _once_complete(partition: PartitionImage) -> list[int]:
    """A partition without a leader can have in-sync replicas: their brokers stop, and are not fenced yet."""
    return [*partition.isr, *partition.elr, *partition.doubts.crashed, *partition.last_known_elr]


def _has_lost_only_replica(partition: PartitionImage) -> bool:
    """A move does not end this wait, because the replicas that it adds have at most a part of the lost log."""
    old = [node for node in partition.replicas if node not in partition.adding or node in _once_complete(partition)]
    return len(old) == 1 and partition.doubts.has_lost(old[0])


def _may_lead(partition: PartitionImage, node_id: int, log: ReportedLog, rules: Rules) -> bool:
    """An empty log that is new says nothing about the partition. Its replica would hand out offset 0 again.

    If the only replica runs with another disk than the last time, nobody can compare their logs.
    """
    new = node_id in partition.adding and node_id not in _trusted(partition)
    if Protection.ONLY_REPLICA_WAITS in rules.without:
        return True
    return (log.end_offset > 0 and len(partition.replicas) > 1) or not (new or partition.doubts.has_lost(node_id))


def _noted_loss(partition: PartitionImage, broker: RegisteredBroker, log: ReportedLog) -> list[MetadataRecord]:
    """Return the records that say that a replica has lost its folder or the end of its log, or has it again."""
    doubts, directory_id = partition.doubts, b"".join(broker.log_dirs[:1]) or bytes(16)
    lost = [
        one
        for one in doubts.lost
        if (one.node_id, one.directory_id) != (broker.node_id, directory_id) or log.end_offset < one.end_offset
    ]
    if comparing.whole_at(log) > log.end_offset and not any(one.node_id == broker.node_id for one in lost):
        lost.append(LostReplica(broker.node_id, directory_id, comparing.whole_at(log)))
    if lost == doubts.lost:
        return []
    return [PartitionDoubtsRecord(log.topic_id, log.partition_index, doubts._replace(lost=lost))]
