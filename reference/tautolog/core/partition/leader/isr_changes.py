"""Sends the proposals of a leader for new in-sync replicas to the controller, and repeats them until it has decided (AlterPartition).

`core/replication/membership.py` says who is proposed. A leader makes one proposal in a partition epoch, and never withdraws it. So a
refusal begins a new partition epoch, too: the controller writes a change of the partition that changes nothing. The reason is that the
controller can get several copies of a request, in any order. If a leader could withdraw a proposal, this could happen:

1. The leader proposes to add a follower. The first copy is delayed in the network.
2. The controller refuses the second copy, because the follower is fenced at this moment.
3. The leader withdraws the proposal, and commits records without the follower.
4. The follower is unfenced, and the first copy arrives. The controller adds a replica that lacks committed records.

The model `replication-elr` has no step 3. Each refusal costs one record in the metadata log, but refusals are rare: a leader that has read
this record also knows that the new member is fenced or has restarted, so it does not propose it again. There is no pause between
proposals, so a refusal for another lasting reason would write many records.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from itertools import islice
from typing import Final, cast

import attrs

from tautolog.common.steps import RECORD
from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import require
from tautolog.core.metadata import disks, image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.replication import membership
from tautolog.core.runtime.node import Answer, Durable, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import TimerName
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.alter_partition import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionRequestTopicData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    BrokerState,
)
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition

RELOAD_AFTER_EXCEPTION = Part.REPLICATION

ALTER_PARTITION: Final = api_keys.ALTER_PARTITION, (3, 3)
RETRY_MS: Final = 50
_COST: Final = 5 * RECORD
"""The work of the controller for one proposal."""


@attrs.define(eq=False, repr=False, slots=False)
class IsrChanges:
    """The proposals for all partitions that this broker leads."""

    _runtime: Runtime
    _channel: ControllerChannel
    _metadata: Metadata
    _config: BrokerConfig
    _partitions: Mapping[TopicPartition, Partition]
    _node_id: int
    _unsent: dict[TopicIdPartition, Partition] = attrs.Factory(dict)
    _in_flight: bool = False
    """Whether a request is scheduled or in flight. The proposals that come meanwhile share the next request."""

    def start(self) -> None:
        """Check regularly for slow followers, and propose to remove them."""
        lag_ms = self._config.get_int("replica.lag.time.max.ms")
        self._runtime.after(max(lag_ms // 2, 1), self.start, TimerName.LAGGING_FOLLOWERS)
        now_ms = self._runtime.now.monotonic_ms
        for partition in self._partitions.values():
            state = partition.in_sync
            if state is not None and state.proposal is None:
                lagging = list(membership.lagging(state, partition.log.end_offset, now_ms, lag_ms))
                if lagging:
                    self._runtime.reached.add(Situation.LAGGING_FOLLOWER)
                    self._propose(partition, [node for node in state.isr if node not in lagging])

    def reload(self) -> None:
        """Send the open proposals again, because an exception may have lost their request."""
        self._in_flight = False
        for partition in self._partitions.values():
            if partition.in_sync is not None and partition.in_sync.proposal is not None:
                self._send_soon(partition)

    def caught_up(self, partition: Partition, node_id: int) -> None:
        """A follower has fetched. Propose it if it has caught up."""
        state, known = partition.in_sync, self._metadata.image
        if state is None or not membership.may_join(state, node_id, partition.log.local.high_watermark, known.brokers):
            return
        # As the next leader, it would undo a DeleteRecords that it has missed, unless the metadata has the start.
        if partition.remote.start_offset < 0 and partition.starts_after(partition.start_offset_of(node_id)):
            return
        if not disks.stays_out(known, known.brokers[node_id], state.isr):
            self._propose(partition, [*state.isr, node_id])

    def broker_changed(self, node_id: int) -> None:
        """A broker was fenced or unfenced. If it has caught up, it can be added now."""
        for partition in self._partitions.values():
            if node_id in partition.replicas:
                self.maybe_expand(partition)

    def maybe_expand(self, partition: Partition) -> None:
        """Propose the followers of a partition that have already caught up."""
        if partition.in_sync is not None:
            for node_id in list(partition.in_sync.progress):
                self.caught_up(partition, node_id)

    def _propose(self, partition: Partition, members: list[int]) -> None:
        assert partition.in_sync is not None
        membership.propose(partition.in_sync, members, f"{partition.topic}-{partition.index}")
        self._send_soon(partition)

    def _send_soon(self, partition: Partition) -> None:
        self._unsent[partition.topic_id, partition.index] = partition
        if not self._in_flight:
            self._in_flight = True
            self._runtime.when_durable(self._send, Durable.NOTHING)

    def _send(self) -> None:
        """Send the open proposals, but no more in one request than the controller can decide in a short step."""
        own = self._metadata.image.brokers.get(self._node_id)
        if own is None:  # it is about to register again
            self._runtime.after(RETRY_MS, self._send)
            return
        keys = list(islice(self._unsent, self._runtime.limits.slice_cost // _COST))
        proposed = {key: self._unsent.pop(key) for key in keys}
        sent: dict[TopicIdPartition, tuple[Partition, int]] = {}
        topics: dict[bytes, AlterPartitionRequestTopicData] = {}
        for (topic_id, index), partition in proposed.items():
            state = partition.in_sync
            if state is None or state.proposal is None:
                continue
            sent[topic_id, index] = partition, partition.partition_epoch
            epochs = state.proposal | {self._node_id: own.epoch}
            data = AlterPartitionRequestPartitionData(
                index,
                partition.leader_epoch,
                new_isr_with_epochs=[BrokerState(*member) for member in epochs.items()],
                leader_recovery_state=0,
                partition_epoch=partition.partition_epoch,
            )
            topics.setdefault(topic_id, AlterPartitionRequestTopicData(topic_id, [])).partitions.append(data)
        if not topics:
            self._in_flight = bool(self._unsent)
            if self._in_flight:
                self._runtime.after(0, self._send)
            return
        body = AlterPartitionRequest(self._node_id, own.epoch, list(topics.values()))
        self._channel.send(*ALTER_PARTITION, body, partial(self._responded, sent))

    def _responded(self, sent: dict[TopicIdPartition, tuple[Partition, int]], outcome: Outcome) -> None:
        self._in_flight = False
        states: dict[TopicIdPartition, AlterPartitionResponsePartitionData] = {}
        if isinstance(outcome, Answer):
            for topic in cast("AlterPartitionResponse", outcome.message).topics:
                states |= {(topic.topic_id, data.partition_index): data for data in topic.partitions}
        for key, (partition, partition_epoch) in sent.items():
            data = states.get(key)
            if data is not None and not data.error_code:
                self._accepted(partition, data)
            else:  # the proposal stays and counts, because a copy of the request may still be accepted
                self._runtime.after(RETRY_MS, partial(self._retry, partition, partition_epoch))
        if self._unsent:
            self._in_flight = True
            self._send()

    def _accepted(self, partition: Partition, data: AlterPartitionResponsePartitionData) -> None:
        """The controller has accepted a proposal. Use a larger ISR before it arrives in the metadata.

        A smaller one must come with the metadata, after each config that the controller has used for it. If that has raised
        `min.insync.replicas`, the former member is eligible, and a commit by the old value would leave it behind.
        """
        if any(node not in data.isr for node in partition.isr):
            return
        state = image.PartitionImage(
            list(partition.replicas),
            data.isr,
            data.leader_id,
            data.leader_epoch,
            data.partition_epoch,
            remote=partition.remote,
            doubts=partition.doubts,
        )
        if partition.leads and data.leader_epoch == partition.leader_epoch:
            partition.update(state, self._runtime.now, self._runtime.without)
            self.maybe_expand(partition)

    def _retry(self, partition: Partition, partition_epoch: int) -> None:
        """Repeat a proposal, unless the metadata already has another state."""
        if partition.partition_epoch == partition_epoch:
            self._send_soon(partition)

    def check_invariants(self) -> None:
        """A proposal that is never sent would block all later changes of its ISR."""
        require(self._in_flight or not self._unsent, "an unsent proposal waits only for a request in flight")
