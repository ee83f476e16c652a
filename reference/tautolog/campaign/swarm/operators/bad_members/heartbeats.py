"""The members whose only request is a heartbeat: consumers of KIP-848, and threads of Kafka Streams (KIP-1071).

The first heartbeat of a member has all fields. The later ones have each optional field only by chance.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, ClassVar, Final

from tautolog.campaign.swarm.operators.bad_members.group import GONE, INSTANCE_IDS, PERCENT, BadMember, Group
from tautolog.campaign.swarm.operators.operator import error_of
from tautolog.core.groups.consumer import patterns
from tautolog.core.groups.epoch_member import LEFT, LEFT_FOR_A_MOMENT
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import consumer_group_heartbeat as consumer
from tautolog.protocol.messages import streams_group_heartbeat as streams
from tautolog.sim.clients.scripts import Script

_FATAL: Final = (*GONE, ErrorCode.UNRELEASED_INSTANCE_ID, ErrorCode.INVALID_REQUEST)
_OWN_TOPIC: Final = "cr.*d"
"""A regular expression for the name of the group's own topic, which is `BadMembers.name`."""


class HeartbeatMembers(ABC):
    """What both protocols have in common."""

    request_type: ClassVar[type[Any]]

    def __init__(self, group: Group) -> None:
        self._group = group
        self._operator = group.operator
        self._stream = group.operator.stream

    @abstractmethod
    def act(self, broker: int, member: BadMember) -> Script[None]:
        """Send the next heartbeat of a member."""

    def leave(self, broker: int, member: BadMember) -> Script[None]:
        """Leave the group. Half of the static members say that they will return."""
        epoch = LEFT
        if member.instance_id:
            epoch = self._stream.pick([LEFT, LEFT_FOR_A_MOMENT])
        yield from self._operator.send(broker, self._request(member, epoch))

    def leave_for_a_moment(self, broker: int, member: BadMember) -> Script[None]:
        """Tell the coordinator that another process will take the place of a static member."""
        yield from self._operator.send(broker, self._request(member, LEFT_FOR_A_MOMENT))

    def _request(self, member: BadMember, epoch: int) -> Any:
        return self.request_type(self._group.name, member.member_id, epoch, instance_id=member.instance_id)

    def _send(self, broker: int, member: BadMember, body: Any, min_version: int = 0) -> Script[Any]:
        """Send a heartbeat. Return its response, or None if that has an error or the member has lost it."""
        response = yield from self._operator.send(broker, body, since=min_version)
        error = error_of(response)
        if error == ErrorCode.FENCED_MEMBER_EPOCH:  # it gives up all that it has, and joins again
            member.epoch = 0
            member.owned = []
            member.active_tasks = []
            member.standby_tasks = []
        elif error in _FATAL:
            self._group.forget(member)
        if error:
            return None
        is_received = self._stream.happens(90 * PERCENT)
        if not is_received:
            return None
        member.epoch = response.member_epoch
        return response


class Consumers(HeartbeatMembers):
    """Sends the heartbeats of KIP-848."""

    request_type = consumer.ConsumerGroupHeartbeatRequest

    def act(self, broker: int, member: BadMember) -> Script[None]:
        image = self._operator.image()
        if image is None:
            return
        topic_ids = {name: topic.topic_id for name, topic in image.topics.items()}
        is_joining = not member.epoch
        body = self._request(member, member.epoch)
        if is_joining or self._stream.happens(15 * PERCENT):
            self._change_subscription(member, body)
        if is_joining or self._stream.happens(75 * PERCENT):
            body.topic_partitions = [
                consumer.ConsumerGroupHeartbeatRequestTopicPartitions(topic_ids[topic], [index])
                for topic, index in member.owned
                if topic in topic_ids
            ]
        min_version = 1 if body.subscribed_topic_regex else 0
        response = yield from self._send(broker, member, body, min_version)
        if response is not None and response.assignment is not None:
            self._take_assignment(member, response.assignment, topic_ids)

    def _change_subscription(self, member: BadMember, body: Any) -> None:
        """Choose the topics and the assignor of a member. It may also set or remove a regular expression."""
        self._group.subscribe(member)
        body.subscribed_topic_names = member.topics
        body.rebalance_timeout_ms = member.rebalance_timeout_ms
        body.server_assignor = self._stream.pick([None, "range", "uniform"])
        changes_regex = self._group.name not in member.topics or self._stream.happens(50 * PERCENT)
        if changes_regex and patterns.AVAILABLE:
            body.subscribed_topic_regex = self._stream.pick(["", _OWN_TOPIC, _OWN_TOPIC])

    def _take_assignment(self, member: BadMember, assignment: Any, topic_ids: Mapping[str, bytes]) -> None:
        """A member owns its assigned partitions. A stubborn one also keeps those that it must revoke."""
        assigned = {(topic.topic_id, index) for topic in assignment.topic_partitions for index in topic.partitions}
        kept = member.owned if member.is_stubborn else []
        member.owned = [
            (topic, index)
            for topic, index in self._group.partitions()
            if (topic, index) in kept or (topic_ids.get(topic), index) in assigned
        ]


class StreamThreads(HeartbeatMembers):
    """Sends the heartbeats of KIP-1071. A stateful subtopology reads the workload, and another one the own topic."""

    request_type = streams.StreamsGroupHeartbeatRequest

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        workload_topic = next(iter(self._operator.cluster.topics))
        changelogs = [streams.TopicInfo(f"{group.name}-store")]
        stateful = streams.Subtopology("0", [workload_topic], state_changelog_topics=changelogs)
        self._topology = streams.Topology(1, [stateful, streams.Subtopology("1", [group.name])])

    def act(self, broker: int, member: BadMember) -> Script[None]:
        is_joining = not member.epoch
        body = self._request(member, member.epoch)
        if is_joining:
            yield from self._prepare_join(member, body)
        if self._stream.happens(20 * PERCENT):
            offsets = [streams.TaskOffset("0", 0, self._stream.below(9))]
            body.task_offsets = offsets
            body.task_end_offsets = offsets
        if is_joining or self._stream.happens(75 * PERCENT):
            body.active_tasks = member.active_tasks
            body.standby_tasks = member.standby_tasks
            body.warmup_tasks = []
        response = yield from self._send(broker, member, body)
        if response is not None and response.active_tasks is not None:
            self._take_tasks(member, response)

    def _prepare_join(self, member: BadMember, body: Any) -> Script[None]:
        has_own_topic = any(topic == self._group.name for topic, _ in self._group.partitions())
        if not has_own_topic:  # without it, there are no tasks
            yield from self._group.change_topic()
        body.topology = self._topology
        body.rebalance_timeout_ms = member.rebalance_timeout_ms
        # A member keeps its process, also after a restart, so that the checks can compare the threads of a process.
        body.process_id = member.instance_id or INSTANCE_IDS[int(member.member_id[-1]) % 2]
        endpoint = streams.StreamsGroupHeartbeatRequestEndpoint(member.member_id, 80)
        body.user_endpoint = self._stream.pick([None, endpoint])

    def _take_tasks(self, member: BadMember, response: Any) -> None:
        """A thread runs its assigned tasks. A stubborn one keeps the first active tasks that it has got."""
        if member.is_stubborn and member.owned:
            return
        member.active_tasks = response.active_tasks
        member.standby_tasks = response.standby_tasks
        sources = {part.subtopology_id: part.source_topics[0] for part in self._topology.subtopologies}
        member.owned = [
            (sources[tasks.subtopology_id], index) for tasks in response.active_tasks for index in tasks.partitions
        ]
