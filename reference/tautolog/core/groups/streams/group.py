"""One streams group (KIP-1071). Its members are the threads of a Kafka Streams application, and they get tasks instead of partitions.

It has the states of `exclusive_group`, and one more: it is NotReady while topics are missing or have a wrong number of partitions.

An active task moves like a partition: its next member gets it after the last one has revoked it. A member also waits for a task that another
thread of its process still has. A member changes between the active and the standby role in one step, so it keeps the state of the task.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from functools import partial
from typing import ClassVar, Final

from tautolog.core.coordinator.partitioned import unlink
from tautolog.core.groups.epoch_member import Assignment, Subscription
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.streams import records as streams_records
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, in_role, task
from tautolog.core.groups.streams.topology import Configured, inputs, required
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.streams_group_heartbeat import TaskOffset, Topology
from tautolog.protocol.messages.streams_group_topology_description_update import TopologyDescription
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

NO_TOPOLOGY: Final = Topology()


class StreamsGroup(ExclusiveGroup):
    """One group. Of the attributes below, only `topology` is stored in the log."""

    type: ClassVar = "streams"
    records: ClassVar = streams_records

    def __init__(self, group_id: str, without: frozenset[Protection] = frozenset()) -> None:
        super().__init__(group_id, without)
        self.topology = NO_TOPOLOGY
        self.configured = Configured()
        self.threads: dict[str, dict[str, None]] = {}
        """The members of each process."""
        self.creating = False
        """Whether a request for the group's internal topics waits for the controller."""
        self.creation_error = ""
        self.first_assignment_ms = 0
        """The group waits for more members until this time (monotonic clock)."""
        self.shutdown_by: str | None = None
        """The member that has asked all members to stop."""
        self.endpoints_epoch = 0
        """Increases when the tasks of a member with an endpoint change."""
        self.task_offsets: dict[str, list[TaskOffset]] = {}
        """For each member, the offsets up to which it has the states of tasks."""
        self.task_end_offsets: dict[str, list[TaskOffset]] = {}
        self.description: TopologyDescription | None = None
        self.ask_description_ms = 0
        """The group asks no member for the description before this time (monotonic clock)."""

    # -- questions

    def state_name(self) -> str:
        """Return the state; see above."""
        return "NotReady" if self.members and self.configured.status else super().state_name()

    def subscribed(self) -> dict[str, None]:
        """Return the topics that the topology needs."""
        return dict.fromkeys(required(self.topology))

    def is_subscribed(self, topic: str) -> bool:
        return bool(self.members) and any(topic in inputs(part) for part in self.topology.subtopologies)

    def unit_of(self, partition: TopicIdPartition) -> TopicIdPartition:
        """Return the task that reads a partition. Nobody has the one for a topic outside of the topology."""
        return task(self.configured.readers.get(partition[0], ""), partition[1])

    def may_commit(self, member_id: str, epoch: int, given: Iterable[TopicIdPartition]) -> bool:
        """See `ExclusiveGroup.may_commit`. The member must have the active tasks that read these partitions."""
        readers, given = self.configured.readers, list(given)
        tasks = [task(readers[topic_id], index) for topic_id, index in given if topic_id in readers]
        return len(tasks) == len(given) and super().may_commit(member_id, epoch, tasks)

    # -- changes

    def set_topology(self, topology: Topology) -> None:
        """Store the topology of the first member."""
        self._changing(partial(self.set_topology, self.topology))
        self.topology = topology
        self.unwritten.append(streams_records.topology_record(self.group_id, topology))

    def set_member(self, member_id: str, member: Subscription | None) -> None:
        if member_id in self.members:
            unlink(self.threads, self.members[member_id].process.process_id, member_id)
        super().set_member(member_id, member)
        if member is not None:
            self.threads.setdefault(member.process.process_id, {})[member_id] = None

    def learn(self, key: EpochKey, raw: Buffer) -> None:
        if key.kind is RecordKind.TOPOLOGY:
            self.set_topology(streams_records.read_topology(raw))
        else:
            super().learn(key, raw)

    def _is_whole(self, member_id: str) -> bool:
        """If the topology was damaged, the members must join again and send it."""
        return self.topology is not NO_TOPOLOGY and super()._is_whole(member_id)

    def remove(self, member_id: str) -> None:
        super().remove(member_id)
        self.task_offsets.pop(member_id, None)
        self.task_end_offsets.pop(member_id, None)

    # -- reconciliation

    def _next(
        self,
        member_id: str,
        current: Assignment,
        target: frozenset[TopicIdPartition],
        owned: AbstractSet[TopicIdPartition] | None,
    ) -> Assignment:
        promoted = {in_role(task, STANDBY) for task in target} & current.assigned.keys()
        new = super()._next(member_id, current, target | promoted, owned)
        demoted = {in_role(task, STANDBY) for task in new.revoking} & target
        active = {task: epoch for task, epoch in new.assigned.items() if task[0].startswith(ACTIVE)}
        standby = [task for task in sorted(demoted.union(new.assigned)) if in_role(task, ACTIVE) not in active]
        return new._replace(assigned=active | dict.fromkeys(standby, 0))

    def _free(self, task: TopicIdPartition, member_id: str) -> bool:
        if task[0].startswith(ACTIVE) and not super()._free(task, member_id):
            return False
        process_id = self.members[member_id].process.process_id
        return not any(
            in_role(task, role) in tasks
            for other in self.threads[process_id]
            if other != member_id and (current := self.assignments.get(other)) is not None
            for tasks in (current.assigned, current.revoking)
            for role in (ACTIVE, STANDBY)
        )
