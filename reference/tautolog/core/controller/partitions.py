"""Requests about partitions: new in-sync replicas, elections, reassignments.

The leader of a partition proposes a new set of in-sync replicas with AlterPartition. The controller accepts it only
from the current leader, and only if it is based on the current state of the partition (`partition_epoch`). Each new
member must be alive, and must not have restarted since it caught up (KIP-841, KIP-903).

A reassignment first adds the new replicas. When all of them are in sync, it removes the old ones. If the replication factor
becomes smaller, it also waits for the replicas that stay.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from tautolog.core.controller import elections
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.creation import MAX_RECORDS, Refusal, check_replicas
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.alter_partition import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)
from tautolog.core.metadata.image import Partition, Topic
from tautolog.core.metadata.records import NO_LEADER, MetadataRecord, PartitionChangeRecord
from tautolog.core.protections import Protection
from tautolog.core.situations import Situation
from tautolog.core.timers import Timer

PREFERRED: Final = 0
UNCLEAN: Final = 1
NOT_NEEDED: Final = Refusal(ErrorCode.ELECTION_NOT_NEEDED, "The partition has the leader that it should have.")
NOT_AVAILABLE: Final = Refusal(
    ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, "The preferred leader is not in sync, or its broker is down."
)
NONE_ELIGIBLE: Final = Refusal(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "No replica that may lead is available.")


def _moved(target: Sequence[int], adding: Sequence[int], removing: Sequence[int], isr: Sequence[int]) -> bool:
    """Whether a reassignment can end. Its end must not leave fewer replicas in sync than necessary."""
    return set(target if len(adding) < len(removing) else adding) <= set(isr)


class Partitions:
    """Changes of partitions on the active controller."""

    def __init__(self, controller: Controller, brokers: Brokers) -> None:
        self._controller = controller
        self._brokers = brokers
        self._rebalance: Timer | None = None

    def lead(self) -> None:
        """Start the periodic election of preferred leaders."""
        config = self._controller.config
        if config.get_bool("auto.leader.rebalance.enable"):
            interval_ms = config.get_int("leader.imbalance.check.interval.seconds") * 1000
            self._rebalance = self._controller.runtime.after(interval_ms, self._balance)

    def step_down(self) -> None:
        """Stop the periodic election, because this node is no longer the controller."""
        if self._rebalance is not None:
            self._rebalance.cancel()

    def _balance(self) -> None:
        changes: list[MetadataRecord] = []
        for topic in self._controller.image.topics.values():
            for index, partition in enumerate(topic.partitions):
                if partition.leader != partition.replicas[0]:
                    change = self._preferred(topic, index, partition)
                    if change is not None:
                        changes.append(change)
        self._controller.write(changes[:MAX_RECORDS])
        self.lead()

    # in-sync sets

    def alter(self, body: AlterPartitionRequest) -> AlterPartitionResponse:
        """Handle AlterPartition, and answer with the state of each partition."""
        broker = self._controller.image.brokers.get(body.broker_id)
        if broker is None or broker.epoch != body.broker_epoch:
            return AlterPartitionResponse(0, ErrorCode.STALE_BROKER_EPOCH)
        topics = []
        for asked in body.topics:
            topic = self._controller.image.by_id.get(asked.topic_id)
            answers = [self._alter(topic, body.broker_id, data) for data in asked.partitions]
            topics.append(AlterPartitionResponseTopicData(asked.topic_id, answers))
        return AlterPartitionResponse(0, 0, topics)

    def _alter(
        self, topic: Topic | None, sender: int, data: AlterPartitionRequestPartitionData
    ) -> AlterPartitionResponsePartitionData:
        index = data.partition_index
        if topic is None or not 0 <= index < len(topic.partitions):
            error = ErrorCode.UNKNOWN_TOPIC_ID if topic is None else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            return AlterPartitionResponsePartitionData(index, error)
        partition = topic.partitions[index]
        current = partition.leader, partition.leader_epoch, partition.partition_epoch
        error = self._refusal(partition, sender, data)
        if not error:
            isr = [member.broker_id for member in data.new_isr_with_epochs]
            error = self._accept(topic, index, partition, isr, recovering=data.leader_recovery_state == 1)
        elif (sender, data.leader_epoch, data.partition_epoch) == current:
            # A late copy must not succeed when the reason has gone. An empty change begins the next partition epoch.
            self._controller.write([PartitionChangeRecord(index, topic.topic_id)])
        if error:
            return AlterPartitionResponsePartitionData(index, error)
        return AlterPartitionResponsePartitionData(
            index,
            0,
            partition.leader,
            partition.leader_epoch,
            partition.isr,
            int(partition.recovering),
            partition.partition_epoch,
        )

    def _refusal(self, partition: Partition, sender: int, data: AlterPartitionRequestPartitionData) -> ErrorCode:
        """Return the error if a proposal is refused (`alter_partition` in the model)."""
        without = self._controller.without
        if data.leader_epoch > partition.leader_epoch or data.partition_epoch > partition.partition_epoch:
            return ErrorCode.NOT_CONTROLLER  # the leader knows newer metadata than this controller
        if data.leader_epoch < partition.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if sender != partition.leader:
            return ErrorCode.INVALID_REQUEST
        if data.partition_epoch < partition.partition_epoch and Protection.ALTER_PARTITION_EPOCH not in without:
            self._controller.runtime.reached.add(Situation.OUTDATED_ISR)
            return ErrorCode.INVALID_UPDATE_VERSION
        members = data.new_isr_with_epochs
        if not any(member.broker_id == sender for member in members) or any(
            member.broker_id not in partition.replicas for member in members
        ):
            return ErrorCode.INVALID_REQUEST
        for member in members:
            broker = self._controller.image.brokers.get(member.broker_id)
            joins = member.broker_id not in partition.isr  # a leader that shuts down stays in the ISR of its successor
            if joins and Protection.KIP_841_FENCED_JOIN not in without and (broker is None or not broker.active):
                return ErrorCode.INELIGIBLE_REPLICA
            if Protection.KIP_903_BROKER_EPOCH not in without and (
                broker is None or member.broker_epoch not in {-1, broker.epoch}
            ):
                return ErrorCode.INELIGIBLE_REPLICA
        return ErrorCode.NONE

    def _accept(self, topic: Topic, index: int, partition: Partition, isr: list[int], *, recovering: bool) -> ErrorCode:
        rules = self._brokers.rules(topic)
        replicas = [node for node in partition.replicas if node not in partition.removing]
        if _moved(replicas, partition.adding, partition.removing, isr):
            outcome = elections.elect(partition, rules, isr=isr, replicas=replicas)
            none: list[int] | None = []
        else:
            replicas, none = partition.replicas, None
            outcome = elections.elect(partition, rules, isr=isr)
        outcome = outcome._replace(recovering=recovering and partition.recovering)
        change = elections.change_record(
            topic.topic_id, index, partition, outcome, replicas=replicas, adding=none, removing=none
        )
        refusal = None if change is None else self._controller.write([change])
        return ErrorCode.NONE if refusal is None else refusal.error

    # elections

    def elect(self, topic: Topic, index: int, kind: int) -> Refusal | None:
        """Handle ElectLeaders: a preferred election, or an unclean election for a partition without a leader."""
        partition = topic.partitions[index]
        if kind == PREFERRED:
            if partition.leader == partition.replicas[0]:
                return NOT_NEEDED
            change = self._preferred(topic, index, partition)
            return NOT_AVAILABLE if change is None else self._write(change)
        if partition.leader != NO_LEADER:
            return NOT_NEEDED
        rules = self._brokers.rules(topic)._replace(unclean=True)
        outcome = elections.elect(partition, rules)
        if outcome.leader == NO_LEADER:
            return NONE_ELIGIBLE
        change = elections.change_record(topic.topic_id, index, partition, outcome)
        return None if change is None else self._write(change)

    def _preferred(self, topic: Topic, index: int, partition: Partition) -> PartitionChangeRecord | None:
        rules = self._brokers.rules(topic, prefer_first=True)
        first = partition.replicas[0]
        if first not in partition.isr or not rules.active(first):
            return None
        return elections.change_record(topic.topic_id, index, partition, elections.elect(partition, rules))

    def _write(self, change: PartitionChangeRecord) -> Refusal | None:
        return self._controller.write([change])

    # reassignment

    def reassign(self, topic: Topic, index: int, target: Sequence[int] | None, *, resize: bool) -> Refusal | None:
        """Start to move a partition to other replicas. None cancels a move. Without `resize`, their number must stay."""
        partition = topic.partitions[index]
        original = [node for node in partition.replicas if node not in partition.adding]
        if target is None:
            if not partition.adding and not partition.removing:
                return Refusal(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
            return self._replace(topic, index, partition, original, [], [])
        refusal = check_replicas(self._controller.image, target)
        if refusal is not None:
            return refusal
        factor = len(partition.replicas) - len(partition.removing)
        if len(target) != factor and not resize:
            text = f"The replication factor is {factor}, and the request does not allow {len(target)}."
            return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, text)
        adding = [node for node in target if node not in original]
        removing = [node for node in original if node not in target]
        if _moved(target, adding, removing, partition.isr):
            return self._replace(topic, index, partition, list(target), [], [])
        return self._replace(topic, index, partition, [*target, *removing], adding, removing)

    def _replace(
        self,
        topic: Topic,
        index: int,
        partition: Partition,
        replicas: list[int],
        adding: list[int],
        removing: list[int],
    ) -> Refusal | None:
        outcome = elections.elect(partition, self._brokers.rules(topic), replicas=replicas)
        complete = {*partition.isr, *partition.elr} or set(partition.last_known_elr)
        if complete and complete.isdisjoint(replicas) and not outcome.isr:
            text = f"None of the replicas {replicas} of {topic.name}-{index} has all records: that would be an unclean election."
            return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
        change = elections.change_record(
            topic.topic_id, index, partition, outcome, replicas=replicas, adding=adding, removing=removing
        )
        return None if change is None else self._write(change)

    def reassigning(self) -> Iterator[tuple[Topic, int, Partition]]:
        """Yield each partition that is moving to other replicas."""
        for topic in self._controller.image.topics.values():
            for index, partition in enumerate(topic.partitions):
                if partition.adding or partition.removing:
                    yield topic, index, partition
