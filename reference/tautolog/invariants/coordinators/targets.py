"""After a heartbeat, a share group or a streams group has targets for the present topics, and the sender has moved towards its own.

`rebalances` calls these functions, and has the same for consumer groups. Each yields a sentence for each problem.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any

from tautolog.core.broker import Broker
from tautolog.core.groups.consumer import patterns
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_member import Assignment
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, in_role, tasks_in
from tautolog.core.groups.streams.topology import configure
from tautolog.invariants.coordinators.fences import owned_in
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes


def owned_by_sender(body: Any) -> set[TopicIdPartition] | None:
    """The partitions or the tasks that the sender of a heartbeat says it owns."""
    if isinstance(body, StreamsGroupHeartbeatRequest):
        return None if body.active_tasks is None else named_tasks(body)
    return owned_in(body)


def named_tasks(message: Any) -> set[TopicIdPartition]:
    """The tasks in a heartbeat or in its answer."""
    return {*tasks_in(message.active_tasks, ACTIVE), *tasks_in(message.standby_tasks, STANDBY)}


def of_patterns(broker: Broker, group: ConsumerGroup) -> Iterator[str]:
    """A group that will not look at the topics again has all that match. With ACLs, it may see only some."""
    steps = broker.groups.heartbeats
    if (
        group.group_id not in probes.checked_groups_of(steps)
        or probes.permission_checks_of(steps)
        or not patterns.AVAILABLE
    ):
        return
    right = {pattern: patterns.matching(pattern, broker.image.topics) for pattern in group.patterns}
    if group.matches != right:
        yield f"its regular expressions match {group.matches}, not {right}"


def of_share_group(broker: Broker, group: ShareGroup, member_id: str) -> Iterator[str]:
    """Each partition that a member reads gets a state, and then a member."""
    steps, topics = broker.groups.share_heartbeats, broker.image.topics
    asked = probes.initializing_of(steps).get(group, set())
    if asked and not probes.state_requests_of(steps).initializes(group.group_id):
        yield "it waits for an initialization that has ended"
    own = {topics[name].topic_id for name in group.members[member_id].topics if name in topics}
    target = {part for part in group.targets.get(member_id, ()) if part[0] in own}
    if group.assignments[member_id].assigned.keys() != target:
        yield "the member does not get its target"
    if group.epoch != group.assignment_epoch or group.group_id not in probes.checked_groups_of(steps):
        return
    known = [topics[name] for name in group.topics if name in topics]
    wanted = {(topic.topic_id, index) for topic in known for index in range(len(topic.partitions))}
    if not wanted <= group.partitions.initialized | asked:
        yield "nothing initializes a partition that it reads"
    if set().union(*group.targets.values()) != wanted & group.partitions.initialized:
        yield "the targets are not the partitions that have a state"


def of_streams_group(broker: Broker, group: StreamsGroup, body: Any, after: Assignment) -> Iterator[str]:
    """Each task is active once, and no process has it twice."""
    tasks = configure(group.topology, broker.image.topics)
    if tasks != group.configured:
        yield "its tasks are those of earlier topics"
    if group.epoch == group.assignment_epoch:
        given = [(group.members[name].process.process_id, one) for name, of in group.targets.items() for one in of]
        if sorted(one for _, one in given if one[0].startswith(ACTIVE)) != sorted([*tasks.stateful, *tasks.stateless]):
            yield "the targets do not have each active task once"
        if max(Counter((process, in_role(one, ACTIVE)) for process, one in given).values(), default=0) > 1:
            yield "the targets give a task twice to one process"
    target, owned = group.targets.get(body.member_id, frozenset()), owned_by_sender(body)
    active = {one for one in after.assigned if one[0].startswith(ACTIVE)}
    used = {in_role(one, ACTIVE) for other in group.assignments.values() for one in (*other.assigned, *other.revoking)}
    if after.revoking:
        if owned is not None and owned.isdisjoint(after.revoking):
            yield "the tasks that the member has revoked are not free"
    elif after.epoch != group.assignment_epoch or not active <= target:
        yield "the member does not move towards its target"
    elif any(in_role(one, ACTIVE) not in used for one in target):
        yield "the member does not get a free task of its target"
