"""Requests about partitions: new in-sync replicas, elections, reassignments.

`core/replication/` decides which proposal is accepted, who leads, and when a reassignment ends. This module reads the requests, writes the
records, and responds.

The changes of one request are one batch, because each batch costs a write, a sync and an answer to each other node. So each change is
computed from the state before the request, and a request changes a partition at most once.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import islice
from typing import Final, TypeAlias

from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.creation import Refusal, check_replicas
from tautolog.core.controller.partition_changes import change_record
from tautolog.core.metadata import displaced
from tautolog.core.metadata.image import PartitionImage, Topic
from tautolog.core.metadata.records import NO_LEADER, MetadataRecord, PartitionChangeRecord, PartitionDoubtsRecord
from tautolog.core.replication import elections, membership
from tautolog.core.replication.elections import Rules
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_partition import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)

RELOAD_AFTER_EXCEPTION = Part.QUORUM

PREFERRED: Final = 0
UNCLEAN: Final = 1
NOT_NEEDED: Final = Refusal(ErrorCode.ELECTION_NOT_NEEDED, "The partition has the leader that it should have.")
NOT_AVAILABLE: Final = Refusal(
    ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, "The preferred leader is not in sync, or its broker is down."
)
NONE_ELIGIBLE: Final = Refusal(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "No replica that may lead is available.")
NEXT_MS: Final = 100

TopicAndIndex: TypeAlias = tuple[Topic, int]
_Decision: TypeAlias = PartitionChangeRecord | Refusal | None


class Partitions:
    """Changes of partitions on the active controller."""

    def __init__(self, controller: Controller, brokers: Brokers) -> None:
        self._controller = controller
        self._brokers = brokers
        self._rebalance: Timer | None = None
        self.assigned_ms: int | None = None
        """When this node has last accepted a reassignment of an operator."""

    def lead(self) -> None:
        """Start the periodic election of preferred leaders."""
        config = self._controller.config
        if config.get_bool("auto.leader.rebalance.enable"):
            self._balance_after(config.get_int("leader.imbalance.check.interval.seconds") * 1000)

    def _balance_after(self, delay_ms: int) -> None:
        self.step_down()
        self._rebalance = self._controller.runtime.after(max(delay_ms, NEXT_MS), self._balance)

    def step_down(self) -> None:
        """Stop the periodic election, because this node is no longer the controller."""
        if self._rebalance is not None:
            self._rebalance.cancel()

    def _balance(self) -> None:
        self.lead()
        rules = cache(partial(self._brokers.rules, prefer_first=True))
        possible = (
            _preferred(topic, index, rules(topic))
            for topic in self._controller.image.topics.values()
            for index, partition in enumerate(topic.partitions)
            if partition.leader != partition.replicas[0]
        )
        most = self._controller.runtime.limits.elections_at_once
        changes = list(islice(filter(None, possible), most))
        if self._controller.write(changes) is None and len(changes) == most:
            self._balance_after(NEXT_MS)

    def _write(
        self, decisions: Mapping[TopicAndIndex, _Decision], first: Sequence[MetadataRecord] = ()
    ) -> dict[TopicAndIndex, Refusal | None]:
        """Write the `first` records and all changes, and return for each partition why it was not changed."""
        changes = [one for one in decisions.values() if isinstance(one, PartitionChangeRecord)]
        failure = self._controller.write_in_batches([*first, *changes])
        return {
            partition: failure if isinstance(one, PartitionChangeRecord) or (first and one is None) else one
            for partition, one in decisions.items()
        }

    # in-sync sets

    def alter(self, body: AlterPartitionRequest) -> AlterPartitionResponse:
        """Handle AlterPartition, and answer with the state of each partition."""
        broker = self._controller.image.brokers.get(body.broker_id)
        if broker is None or broker.epoch != body.broker_epoch:
            return AlterPartitionResponse(0, ErrorCode.STALE_BROKER_EPOCH)
        by_id, rules = self._controller.image.by_id, cache(self._brokers.rules)
        decisions: dict[TopicAndIndex, _Decision] = {}

        def decide(topic: Topic | None, data: AlterPartitionRequestPartitionData) -> ErrorCode:
            index = data.partition_index
            if topic is None or not 0 <= index < len(topic.partitions):
                return ErrorCode.UNKNOWN_TOPIC_ID if topic is None else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            if decisions.get((topic, index)) is not None:
                return ErrorCode.INVALID_UPDATE_VERSION  # the earlier change begins the next partition epoch
            error, decisions[topic, index] = self._alter(topic, body.broker_id, data, rules(topic))
            return error

        errors = [[decide(by_id.get(asked.topic_id), data) for data in asked.partitions] for asked in body.topics]
        failures = self._write(decisions)
        topics = []
        for asked, own in zip(body.topics, errors, strict=True):
            answers = [
                AlterPartitionResponsePartitionData(data.partition_index, error)
                if error
                else _altered((by_id[asked.topic_id], data.partition_index), failures)
                for data, error in zip(asked.partitions, own, strict=True)
            ]
            topics.append(AlterPartitionResponseTopicData(asked.topic_id, answers))
        return AlterPartitionResponse(0, 0, topics)

    def _alter(
        self, topic: Topic, sender: int, data: AlterPartitionRequestPartitionData, rules: Rules
    ) -> tuple[ErrorCode, PartitionChangeRecord | None]:
        index = data.partition_index
        partition = topic.partitions[index]
        error = membership.refusal(partition, sender, data, self._controller.image.brokers, self._controller.without)
        if error is ErrorCode.INVALID_UPDATE_VERSION:
            self._controller.runtime.reached.add(Situation.OUTDATED_ISR)
        if not error:
            isr = [member.broker_id for member in data.new_isr_with_epochs]
            return error, _accepted(topic, index, rules, isr, recovering=data.leader_recovery_state == 1)
        current = partition.leader, partition.leader_epoch, partition.partition_epoch
        if (sender, data.leader_epoch, data.partition_epoch) == current:
            # A late copy must not succeed when the reason has gone. An empty change begins the next partition epoch.
            return error, PartitionChangeRecord(index, topic.topic_id)
        return error, None

    # elections

    def elect(self, partitions: Iterable[TopicAndIndex], kind: int) -> dict[TopicAndIndex, Refusal | None]:
        """Handle ElectLeaders: preferred elections, or unclean elections for partitions without a leader.

        A request for an unclean election accepts a loss of records. So it also ends the losses that health names for a partition with a leader.
        """
        rules = cache(partial(self._brokers.rules, prefer_first=kind == PREFERRED))
        decisions: dict[TopicAndIndex, _Decision] = {}
        doubts: list[MetadataRecord] = []
        for topic, index in dict.fromkeys(partitions):
            partition = topic.partitions[index]
            if kind == PREFERRED:
                leads = partition.leader == partition.replicas[0]
                decisions[topic, index] = (
                    NOT_NEEDED if leads else _preferred(topic, index, rules(topic)) or NOT_AVAILABLE
                )
            elif partition.leader != NO_LEADER:
                decisions[topic, index] = None if partition.doubts.losses else NOT_NEEDED
                if partition.doubts.losses:
                    doubts.append(PartitionDoubtsRecord(topic.topic_id, index, partition.doubts._replace(losses=[])))
            else:
                decisions[topic, index] = NONE_ELIGIBLE
                for record in self._brokers.by_logs.elected(
                    topic, index, rules(topic)._replace(unclean=True, asked=True)
                ):
                    if not isinstance(record, PartitionChangeRecord):
                        doubts.append(record)
                    elif record.leader >= 0:
                        decisions[topic, index] = record
        return self._write(decisions, doubts)

    # reassignment

    def reassign(
        self, targets: Mapping[TopicAndIndex, Sequence[int] | None], *, resize: bool, by_operator: bool = True
    ) -> dict[TopicAndIndex, Refusal | None]:
        """Start to move partitions to other replicas. None cancels a move. Without `resize`, their number must stay."""
        rules = cache(self._brokers.rules)
        decisions = {
            partition: self._reassign(*partition, target, rules(partition[0]), resize=resize)
            for partition, target in targets.items()
        }
        assigned = {
            (topic.topic_id, index): _left(topic.partitions[index], target)
            for (topic, index), target in targets.items()
            if by_operator and not isinstance(decisions[topic, index], Refusal)
        }
        if not assigned:
            return self._write(decisions)
        self.assigned_ms = self._controller.runtime.now.monotonic_ms
        return self._write(decisions, displaced.overruled(self._controller.image, assigned))

    def _reassign(
        self, topic: Topic, index: int, target: Sequence[int] | None, rules: Rules, *, resize: bool
    ) -> _Decision:
        partition = topic.partitions[index]
        original = [node for node in partition.replicas if node not in partition.adding]
        if target is None:
            if not partition.adding and not partition.removing:
                return Refusal(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
            return _replaced(topic, index, rules, original, [], [])
        refusal = check_replicas(self._controller.image, target, partition.replicas)
        if refusal is not None:
            return refusal
        factor = len(partition.replicas) - len(partition.removing)
        if len(target) != factor and not resize:
            text = f"The replication factor is {factor}, and the request does not allow {len(target)}."
            return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, text)
        adding = [node for node in target if node not in original]
        removing = [node for node in original if node not in target]
        if membership.move_can_end(target, adding, removing, partition.isr):
            return _replaced(topic, index, rules, list(target), [], [])
        return _replaced(topic, index, rules, [*target, *removing], adding, removing)

    def reassigning(self) -> Iterator[tuple[Topic, int, PartitionImage]]:
        """Yield each partition that is moving to other replicas."""
        for topic in self._controller.image.topics.values():
            for index, partition in enumerate(topic.partitions):
                if partition.adding or partition.removing:
                    yield topic, index, partition


def _left(partition: PartitionImage, target: Sequence[int] | None) -> list[int]:
    """The brokers that a reassignment takes the partition from, or does not let it reach."""
    return [] if target is None else [node for node in partition.replicas if node not in target]


def _accepted(
    topic: Topic, index: int, rules: Rules, isr: list[int], *, recovering: bool
) -> PartitionChangeRecord | None:
    partition = topic.partitions[index]
    if not any(map(rules.active, isr)):  # the last in-sync replica stays the leader until its broker stops
        rules = rules._replace(active=lambda node: node == partition.leader)
    replicas = [node for node in partition.replicas if node not in partition.removing]
    if membership.move_can_end(replicas, partition.adding, partition.removing, isr):
        roles = elections.elect(partition, rules, isr=isr, replicas=replicas)
        none: list[int] | None = []
    else:
        replicas, none = partition.replicas, None
        roles = elections.elect(partition, rules, isr=isr)
    roles = roles._replace(recovering=recovering and partition.recovering)
    return change_record(topic.topic_id, index, partition, roles, replicas=replicas, adding=none, removing=none)


def _altered(
    partition: TopicAndIndex, failures: Mapping[TopicAndIndex, Refusal | None]
) -> AlterPartitionResponsePartitionData:
    """The answer to an accepted proposal, after the write."""
    topic, index = partition
    failure, state = failures[partition], topic.partitions[index]
    if failure is not None:
        return AlterPartitionResponsePartitionData(index, failure.error)
    return AlterPartitionResponsePartitionData(
        index, 0, state.leader, state.leader_epoch, state.isr, int(state.recovering), state.partition_epoch
    )


def _preferred(topic: Topic, index: int, rules: Rules) -> PartitionChangeRecord | None:
    partition = topic.partitions[index]
    first = partition.replicas[0]
    if first not in partition.isr or not rules.active(first):
        return None
    return change_record(topic.topic_id, index, partition, elections.elect(partition, rules))


def _replaced(
    topic: Topic, index: int, rules: Rules, replicas: list[int], adding: list[int], removing: list[int]
) -> _Decision:
    partition = topic.partitions[index]
    roles = elections.elect(partition, rules, replicas=replicas, adding=adding)
    complete = {*partition.isr, *partition.elr} or set(partition.last_known_elr)
    if complete and complete.isdisjoint(replicas) and not roles.isr:
        text = f"None of the replicas {replicas} of {topic.name}-{index} has all records: that would be an unclean election."
        return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
    return change_record(topic.topic_id, index, partition, roles, replicas=replicas, adding=adding, removing=removing)
