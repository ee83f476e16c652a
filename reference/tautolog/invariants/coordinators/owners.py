"""In a group, a partition has one owner, and only this member commits its offset.

* In a consumer group of KIP-848, the next owner gets a partition only when it was released. In a streams group, the same is true for an
  active task, and no two threads of a process have the same task.
* A group accepts a commit only from the member that has the partition (KIP-848) or its task (KIP-1071), or from a member of the
  current generation. A consumer with its current epoch may also commit for a partition that nobody in its group reads.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Any

from tautolog.core.broker import Broker
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, by_subtopology, task
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import CheckFailed, Guarantee


def partition_name(broker: Broker, partition: TopicIdPartition) -> str:
    """The name of a partition in a message."""
    topic = broker.image.by_id.get(partition[0])
    return f"{partition[0].hex() if topic is None else topic.name}-{partition[1]}"


def _exclusive(broker: Broker, group: ConsumerGroup | StreamsGroup, member_id: str, *, moved: bool) -> list[str]:
    """The names of the partitions or tasks of a member that no other member may have."""
    current = group.assignments[member_id]
    partitions = [*current.assigned, *current.revoking]
    if isinstance(group, ConsumerGroup):
        return [partition_name(broker, partition) for partition in partitions]
    active, standby = (
        [f"task {name}_{index}" for name, indexes in by_subtopology(partitions, role) for index in indexes]
        for role in (ACTIVE, STANDBY)
    )
    if moved:
        return active
    return active + [f"{name} in {group.members[member_id].process.process_id}" for name in active + standby]


def partitions_have_one_owner(broker: Broker, moved: Container[str] = ()) -> None:
    """`released_before_given` in the model.

    In the streams groups of `moved`, a member has changed its process. As in Kafka it keeps its tasks, so a process may have one twice.
    """
    for group in broker.groups.groups.values():
        if not isinstance(group, (ConsumerGroup, StreamsGroup)):
            continue
        owners: dict[str, str] = {}
        for member_id in group.assignments:
            for name in _exclusive(broker, group, member_id, moved=group.group_id in moved):
                other = owners.setdefault(name, member_id)
                if other != member_id:
                    text = f"group {group.group_id}: {name} has two owners, {other} and {member_id}"
                    raise CheckFailed(broker.node_id, text, Guarantee.ONE_OWNER)


def is_unread(group: ConsumerGroup, topic: str, partition: TopicIdPartition) -> bool:
    """Whether no member has a partition, or may subscribe to its topic. This uses none of the group's own indexes."""
    if any(partition in given.assigned or partition in given.revoking for given in group.assignments.values()):
        return False
    return not any(
        topic in group.topics_of(member) or (member.pattern and member.pattern not in group.matches)
        for member in group.members.values()
    )


def only_owners_commit(broker: Broker) -> None:
    """Check each commit that this broker accepts from now on (`no_zombie_commits` in the model)."""

    def checked(
        check_commit: Callable[..., ErrorCode], version: int, group_id: str, epoch: int, member_id: str, *others: Any
    ) -> ErrorCode:
        error = check_commit(version, group_id, epoch, member_id, *others)
        group = broker.groups.groups.get(group_id)
        if error or not isinstance(group, (ConsumerGroup, StreamsGroup)) or member_id not in group.assignments:
            return error
        current = group.assignments[member_id]
        for partition in others[-1]:
            owned = partition
            if isinstance(group, StreamsGroup):
                owned = task(group.configured.readers.get(partition[0], ""), partition[1])
            elif epoch == current.epoch and is_unread(group, broker.image.by_id[partition[0]].name, partition):
                continue
            if owned not in current.assigned and owned not in current.revoking:
                name = partition_name(broker, partition)
                text = f"group {group_id} accepts a commit of {member_id} for {name}, which this member does not have"
                raise CheckFailed(broker.node_id, text, Guarantee.FENCED_MEMBER)
        return error

    probes.OFFSETS_CHECK_COMMIT.around(broker.groups.offsets, checked)


def only_current_members_commit(broker: Broker) -> None:
    """Check that only current members commit in a classic group.

    Its coordinator knows the generation, but not the owners of the partitions.
    """

    def checked(
        check_commit: Callable[..., ErrorCode],
        version: int,
        group_id: str,
        generation: int,
        member_id: str,
        *others: Any,
    ) -> ErrorCode:
        error = check_commit(version, group_id, generation, member_id, *others)
        group = broker.groups.groups.get(group_id)
        if error or generation < 0 or not isinstance(group, ClassicGroup):
            return error
        if generation != group.generation or member_id not in group.members:
            text = f"group {group_id} accepts a commit of {member_id}, which is not in generation {group.generation}"
            raise CheckFailed(broker.node_id, text, Guarantee.FENCED_MEMBER)
        return error

    probes.OFFSETS_CHECK_COMMIT.around(broker.groups.offsets, checked)
