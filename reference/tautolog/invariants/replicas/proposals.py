"""The controller accepts a proposal of in-sync replicas exactly if it is current (KIP-497, KIP-841, KIP-903).

An accepted proposal becomes the ISR, and the answer has the new state. A refused one changes nothing, and can never succeed later.
"""

from __future__ import annotations

from copy import copy

from tautolog.core.metadata.image import PartitionImage
from tautolog.invariants.observer import Node
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_partition import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
)
from tautolog.sim.guarantees import Guarantee


class ProposalCheck:
    """One AlterPartition request. Create it before the controller handles the request."""

    def __init__(self, node: Node, body: AlterPartitionRequest) -> None:
        self._node = node
        self._body = body
        self._image = image = node.broker.controller.image
        self.unwritten = False
        """Whether the log has refused the records of this request."""
        self._before = {
            (one.topic_id, data.partition_index): copy(topic.partitions[data.partition_index])
            for one in body.topics
            if (topic := image.by_id.get(one.topic_id)) is not None
            for data in one.partitions
            if 0 <= data.partition_index < len(topic.partitions)
        }

    def check(self, answer: AlterPartitionResponse) -> None:
        """Compare the answer and the new states with the states before the request."""
        body, sender = self._body, self._image.brokers.get(self._body.broker_id)
        if answer.error_code:
            return
        if sender is None or sender.epoch != body.broker_epoch:
            text = f"a proposal of a former process of broker {body.broker_id} is accepted"
            self._node.fail(text, Guarantee.FENCED_BROKER)
        for asked, answered in zip(body.topics, answer.topics, strict=True):
            for data, result in zip(asked.partitions, answered.partitions, strict=True):
                # If a request names a partition twice, the first entry counts.
                if (old := self._before.pop((asked.topic_id, data.partition_index), None)) is not None:
                    topic = self._image.by_id[asked.topic_id]
                    if problem := self._problem(data, result, old, topic.partitions[data.partition_index]):
                        self._node.fail(f"{topic.name}-{data.partition_index}: {problem}", Guarantee.FENCED_BROKER)

    def _problem(
        self,
        data: AlterPartitionRequestPartitionData,
        result: AlterPartitionResponsePartitionData,
        old: PartitionImage,
        new: PartitionImage,
    ) -> str | None:
        sent = self._body.broker_id, data.leader_epoch, data.partition_epoch
        is_current = sent == (old.leader, old.leader_epoch, old.partition_epoch)
        wrong = self._wrong_member(data, old) if is_current else f"its sender and its epochs are {sent}"
        if new.partition_epoch > old.partition_epoch + 1:
            return "one request changes the partition twice"
        if result.error_code:
            if (new.isr, new.leader, new.replicas) != (old.isr, old.leader, old.replicas):
                return "a refused proposal changes the partition"
            if wrong is None and result.error_code != ErrorCode.KAFKA_STORAGE_ERROR:
                return f"a valid proposal is refused with {ErrorCode(result.error_code).name}"
            if wrong and is_current and not self.unwritten and new.partition_epoch == old.partition_epoch:
                return "a late copy of a refused proposal could still succeed"
            return None
        if wrong:
            return f"a proposal is accepted, although {wrong}"
        proposed = [one.broker_id for one in data.new_isr_with_epochs if one.broker_id in new.replicas]
        if sorted(new.isr) != sorted(proposed):
            return f"{proposed} are proposed and accepted, but {new.isr} are in sync"
        if new.recovering != (old.recovering and data.leader_recovery_state == 1):
            return "the recovery of the leader does not end when it says so"
        said = result.leader_id, result.leader_epoch, result.partition_epoch, result.isr
        if said != (new.leader, new.leader_epoch, new.partition_epoch, new.isr):
            return "the answer to a proposal has another state than the controller"
        return None

    def _wrong_member(self, data: AlterPartitionRequestPartitionData, old: PartitionImage) -> str | None:
        ids = [one.broker_id for one in data.new_isr_with_epochs]
        if old.leader not in ids or len(set(ids)) < len(ids) or not set(ids) <= set(old.replicas):
            return f"{ids} are not the leader and other replicas"
        for member in data.new_isr_with_epochs:
            known = self._image.brokers.get(member.broker_id)
            if known is None or member.broker_epoch not in {-1, known.epoch}:
                return f"broker {member.broker_id} has restarted since it caught up"
            if member.broker_id not in old.isr and (known.fenced or known.in_controlled_shutdown):
                return f"broker {member.broker_id} is fenced or stops"
        return None
