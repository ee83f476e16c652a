"""Membership in a streams group (KIP-1071). The member behaves like a thread of a Kafka Streams application.

Each subscribed topic is one subtopology with a state. So a task is a partition. The member reads the partitions of its active tasks.
It confirms its standby tasks, but it keeps no state.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Any

from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.streams_group_heartbeat import (
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatRequestTaskIds,
    Subtopology,
    TopicInfo,
    Topology,
)
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim.clients.consumer_membership import ConsumerMembership


class StreamsMembership(ConsumerMembership):
    """One member. Only its messages differ from those of KIP-848."""

    key = api_keys.STREAMS_GROUP_HEARTBEAT
    _standby: tuple[TopicPartition, ...] = ()

    @cached_property
    def _process_id(self) -> str:
        """There are few ids, so that some members are threads of the same process."""
        return f"process-{self.client.chance.uuid()[0] % 3}"

    def _begin(self) -> None:
        self._standby = ()
        super()._begin()

    def _heartbeat(self, member_id: str, epoch: int) -> Any:
        return StreamsGroupHeartbeatRequest(self.group_id, member_id, epoch, instance_id=self.instance_id)

    def _request(self) -> Message:
        request: StreamsGroupHeartbeatRequest = self._heartbeat(self.member_id, self.generation)
        request.active_tasks, request.standby_tasks, request.warmup_tasks = _ids(self._owned), _ids(self._standby), []
        if self.generation == 0:
            request.topology = Topology(0, [self._subtopology(topic) for topic in self.topics])
            request.process_id = self._process_id
            request.rebalance_timeout_ms = self.max_poll_interval_ms
        return request

    def _subtopology(self, topic: str) -> Subtopology:
        return Subtopology(topic, [topic], state_changelog_topics=[TopicInfo(f"{self.group_id}-{topic}-changelog")])

    def _assignment(self, answer: Any) -> Any:
        return None if answer.active_tasks is None else answer

    def _take(self, given: Any) -> bool:
        self._standby = _tasks(given.standby_tasks)
        self._own(list(_tasks(given.active_tasks)))
        return True


def _tasks(ids: Iterable[Any]) -> tuple[TopicPartition, ...]:
    return tuple((one.subtopology_id, index) for one in ids for index in one.partitions)


def _ids(tasks: Iterable[TopicPartition]) -> list[StreamsGroupHeartbeatRequestTaskIds]:
    return [StreamsGroupHeartbeatRequestTaskIds(*item) for item in by_topic_name(tasks).items()]
