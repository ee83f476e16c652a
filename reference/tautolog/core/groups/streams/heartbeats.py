"""StreamsGroupHeartbeat: the only request that the threads of a Kafka Streams application need to join, to get tasks and to leave (KIP-1071).

`heartbeat_steps` explains the steps of a heartbeat. The first member sends the topology. The coordinator creates its internal topics, and
assigns tasks when all topics exist. Until then, each answer has a status with the reason.

As in Kafka 4.4, the topology of a group cannot change, source topics cannot be regular expressions, and there are no warm-up tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, cast

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.assignors import Assigning
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.epoch_member import LEFT_FOR_A_MOMENT, Process, Subscription
from tautolog.core.groups.exclusive_steps import ExclusiveSteps, identity, invalid_identity
from tautolog.core.groups.heartbeat_steps import JOINING, Configs, Refused
from tautolog.core.groups.records import group_key
from tautolog.core.groups.streams import topology as streams_topology
from tautolog.core.groups.streams.group import NO_TOPOLOGY, StreamsGroup
from tautolog.core.groups.streams.tasks import (
    ACTIVE,
    STANDBY,
    TaskCandidate,
    assign_tasks,
    by_subtopology,
    in_role,
    task,
    tasks_in,
)
from tautolog.core.groups.streams.topology import StatusCode
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.runtime.node import MayUse, Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.topic_creation import TopicCreation
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import streams_group_heartbeat as messages
from tautolog.protocol.messages.streams_group_heartbeat import (
    Status,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    Topology,
)
from tautolog.protocol.messages.streams_group_topology_description_update import (
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_ASK_AGAIN_MS: Final = 30_000
_SOURCE, _PROCESSOR, _SINK = 1, 2, 3


class StreamsHeartbeats(ExclusiveSteps[StreamsGroup]):
    """The streams groups of this broker. `groups` is the coordinator's table."""

    group_class = StreamsGroup
    feature = "streams.version"
    configs = Configs("streams.session.timeout.ms", "streams.heartbeat.interval.ms", "streams.assignment.interval.ms")

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
        topic_creation: TopicCreation,
    ) -> None:
        super().__init__(runtime, metadata, config, groups, journal, rebalances)
        self._topic_creation = topic_creation
        self._keeps_descriptions = bool(config.text("group.streams.topology.description.plugin.class"))

    # -- requests

    def heartbeat(self, peer: Peer, request: Request) -> StreamsGroupHeartbeatResponse:
        """Return the answer to a heartbeat. It must wait until the records of the group are committed."""
        body = cast("StreamsGroupHeartbeatRequest", request.body)
        try:
            _check_request(body)
            self._check_coordinator(body.group_id)
            group = self._group(body.group_id, joins=body.member_epoch == JOINING)
            if body.member_epoch < 0:
                self._leave(group, body)
                answer = StreamsGroupHeartbeatResponse(member_id=body.member_id, member_epoch=body.member_epoch)
            else:
                answer = self._beat(group, body, peer.host, request.client_id or "")
        except Refused as refused:
            return StreamsGroupHeartbeatResponse(error_code=refused.error, error_message=refused.text)
        if body.shutdown_application:
            group.shutdown_by = group.shutdown_by or body.member_id
        if body.member_epoch >= 0:
            self._create_topics(group, peer, request.may_use)
            answer.status = list(self._statuses(group, group.members[body.member_id].process, request.version))
            answer.topology_description_required = request.version > 0 and self._asks_description(group, body.member_id)
        return answer

    def _beat(
        self, group: StreamsGroup, body: StreamsGroupHeartbeatRequest, client_host: str, client_id: str
    ) -> StreamsGroupHeartbeatResponse:
        group_id, member_id, joins = group.group_id, body.member_id, body.member_epoch == JOINING
        existed = self._groups.get(group_id) is group
        if joins and all(one.epoch == LEFT_FOR_A_MOMENT for one in group.assignments.values()):
            group.shutdown_by = None  # all members have stopped, but static ones are still in the group
        if group.is_empty():
            delay_ms = self._setting(group_id, "streams.initial.rebalance.delay.ms")
            group.first_assignment_ms = self._runtime.now.monotonic_ms + delay_ms
        try:
            owned = _owned(group, body)
            self._find_member(group, member_id, body, owned, self._config.get_int("group.streams.max.size"))
            if body.topology is not None:
                _take_topology(group, body.topology)
            known = group.members.get(member_id, Subscription())
            member = identity(known, body, client_host, client_id)._replace(process=_process(known.process, body))
            if body.task_offsets is not None:
                group.task_offsets[member_id] = body.task_offsets
            before, current = self.advance(group, member_id, member, owned)
        except Refused:
            self._undo(group)
            if member_id not in group.members:
                group.task_offsets.pop(member_id, None)
            raise
        if body.task_end_offsets is not None:
            group.task_end_offsets[member_id] = body.task_end_offsets
        moved = current.assigned.keys() != before.assigned.keys()
        endpoint = member.process.endpoint
        if existed and (endpoint != known.process.endpoint or (moved and endpoint)):
            group.endpoints_epoch += 1
        answer = StreamsGroupHeartbeatResponse(
            member_id=member_id,
            member_epoch=current.epoch,
            heartbeat_interval_ms=self._setting(group_id, self.configs.heartbeat_interval),
            task_offset_interval_ms=self._setting(group_id, "streams.task.offset.interval.ms"),
            acceptable_recovery_lag=self._setting(group_id, "streams.acceptable.recovery.lag"),
            endpoint_information_epoch=group.endpoints_epoch,
        )
        # After a lost answer, a member sends its old epoch or its old tasks. It needs the assignment again.
        behind = body.member_epoch != before.epoch or (owned is not None and owned != current.assigned.keys())
        if joins or moved or behind:
            ids = messages.StreamsGroupHeartbeatResponseTaskIds
            answer.active_tasks = [ids(*one) for one in by_subtopology(current.assigned, ACTIVE)]
            answer.standby_tasks = [ids(*one) for one in by_subtopology(current.assigned, STANDBY)]
            answer.warmup_tasks = []
        if body.endpoint_information_epoch != group.endpoints_epoch:
            answer.partitions_by_user_endpoint = _endpoints(group)
        elif joins:
            answer.partitions_by_user_endpoint = _endpoints(group) or None
        return answer

    def remove(self, group: StreamsGroup, *member_ids: str) -> ErrorCode:
        """See `HeartbeatSteps.remove`. The others must stop sending queries to the endpoints of these members."""
        has_endpoint = any(group.members[member_id].process.endpoint is not None for member_id in member_ids)
        error = super().remove(group, *member_ids)
        if has_endpoint and group.members and not error:
            group.endpoints_epoch += 1
        return error

    def _statuses(self, group: StreamsGroup, process: Process, version: int) -> Iterator[Status]:
        if process.topology_epoch < group.topology.epoch:
            yield Status(StatusCode.STALE_TOPOLOGY, f"The group has the newer topology epoch {group.topology.epoch}.")
        if group.assignment_epoch < group.epoch:
            yield Status(StatusCode.ASSIGNMENT_DELAYED, "The group waits for more members before it assigns tasks.")
        if group.configured.status is not None:
            code, text = group.configured.status
            yield Status(code, f"{text} {group.creation_error}".strip())
        if group.shutdown_by is not None:
            yield Status(
                StatusCode.SHUTDOWN_APPLICATION, f"Member {group.shutdown_by:.200} has asked all members to stop."
            )
        missing = [name for name in self._tags(group) if name not in dict(process.tags)]
        if missing and version > 0:
            yield Status(StatusCode.MISSING_CLIENT_TAGS, f"Set client.tag.{missing[0]:.200} in the application.")

    # -- step 1: the group and its topics

    def _group(self, group_id: str, *, joins: bool) -> StreamsGroup:
        """Return the group. If a member joins, create it. It replaces a classic group without members, and gets its offsets."""
        old = self._groups.get(group_id)
        if isinstance(old, StreamsGroup):
            return old
        if not joins or not (old is None or (isinstance(old, ClassicGroup) and old.is_empty())):
            raise Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a streams group.")
        group = StreamsGroup(group_id, self._runtime.without)
        if old is not None:
            group.offsets = old.offsets
            group.unwritten.append((group_key(group_id), None))
        return group

    def check_topics(self, group: StreamsGroup, *, changed: bool) -> None:
        """See `HeartbeatSteps.check_topics`. Also compute the tasks."""
        if changed or group.group_id not in self._checked:
            group.configured = streams_topology.configure(group.topology, self._metadata.image.topics)
        super().check_topics(group, changed=changed)

    def _create_topics(self, group: StreamsGroup, peer: Peer, may_create: MayUse | None) -> None:
        """Ask the controller for the missing internal topics. If this fails, the next heartbeat tries again."""
        missing = group.configured.missing

        def created(errors: dict[str, ErrorCode]) -> None:
            group.creating = False
            texts = (f"The creation of {name} has failed: {error.name}." for name, error in errors.items() if error)
            group.creation_error = next(texts, "")

        if not missing:
            group.creation_error = ""
        elif may_create is not None and not all(may_create(topic.name) for topic in missing):
            group.creation_error = "This client has no permission to create them."
        elif not group.creating:
            group.creating = True
            self._topic_creation.create_as_given(missing, created, peer)

    # -- step 2: the target assignment

    def _assign(self, group: StreamsGroup) -> None:
        if self._runtime.now.monotonic_ms >= group.first_assignment_ms:
            super()._assign(group)

    def _targets(self, group: StreamsGroup) -> Assigning:
        names = self._tags(group)
        members = {
            member_id: TaskCandidate(
                member.process.process_id,
                frozenset(tag for tag in member.process.tags if tag[0] in names),
                {task(one.subtopology_id, one.partition): one.offset for one in group.task_offsets.get(member_id, ())},
            )
            for member_id, member in group.members.items()
        }
        tasks = group.configured
        return assign_tasks(members, tasks.stateful, tasks.stateless, self._standbys(group), dict(group.targets))

    def assignor(self, group: StreamsGroup) -> str:
        """Return the name of the assignor of a group. The config allows only one."""
        return str(self._value(group.group_id, "streams.assignor.name"))

    def _assignor_configs(self, group: StreamsGroup) -> str:
        return f"{self._standbys(group)} {self._tags(group)}"

    def _standbys(self, group: StreamsGroup) -> int:
        return self._setting(group.group_id, "streams.num.standby.replicas")

    def _tags(self, group: StreamsGroup) -> list[str]:
        return cast("list[str]", self._value(group.group_id, "streams.rack.aware.assignment.tags"))

    # -- the description of the topology (KIP-1331)

    def _asks_description(self, group: StreamsGroup, member_id: str) -> bool:
        now_ms = self._runtime.now.monotonic_ms
        stale = group.members[member_id].process.topology_epoch != group.topology.epoch
        if not self._keeps_descriptions or group.description is not None or stale or now_ms < group.ask_description_ms:
            return False
        group.ask_description_ms = now_ms + _ASK_AGAIN_MS
        return True

    def keep_description(self, body: StreamsGroupTopologyDescriptionUpdateRequest) -> None:
        """Keep the description from a member, or raise `Refused`."""
        if not self._keeps_descriptions:
            text = "The broker keeps no descriptions. Set group.streams.topology.description.plugin.class."
            raise Refused(ErrorCode.UNSUPPORTED_VERSION, text)
        if not body.group_id or not body.member_id:
            raise Refused(ErrorCode.INVALID_REQUEST, "The group id or the member id is empty.")
        self._check_coordinator(body.group_id)
        group, description = self._group(body.group_id, joins=False), body.topology_description
        if body.member_id not in group.members:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, "The member is not in the group.")
        if body.topology_epoch != group.topology.epoch:
            raise Refused(ErrorCode.INVALID_REQUEST, f"The topology epoch of the group is {group.topology.epoch}.")
        types = {node.node_type for part in description.subtopologies for node in part.nodes}
        stores = {(store.source.node_type, store.processor.node_type) for store in description.global_stores}
        if types - {_SOURCE, _PROCESSOR, _SINK} or stores - {(_SOURCE, _PROCESSOR)}:
            raise Refused(ErrorCode.INVALID_REQUEST, "A node of the topology has a wrong type.")
        group.description = description

    # -- the coordinator moves

    def changed(self, changes: Changes) -> None:
        """See `HeartbeatSteps.changed`. The assignment also depends on configs."""
        super().changed(changes)
        if changes.configs:
            self._checked.clear()

    def loaded(self, group: StreamsGroup) -> None:
        """See `HeartbeatSteps.loaded`. Members can commit offsets before their next heartbeats."""
        super().loaded(group)
        group.configured = streams_topology.configure(group.topology, self._metadata.image.topics)
        # Each earlier increase came with a record. So no member has this epoch for other endpoints.
        group.endpoints_epoch = self._journal.end_offset(group.group_id) % (1 << 30)


def _check_request(body: StreamsGroupHeartbeatRequest) -> None:
    """Raise `Refused` if a field is missing or invalid."""
    joins, topology = body.member_epoch == JOINING, body.topology
    tasks = [body.active_tasks, body.standby_tasks, body.warmup_tasks]
    wrong = invalid_identity(body)
    if not body.member_id:
        wrong = "the member id is empty"
    elif joins and tasks != [[], [], []]:
        wrong = "a joining member must send empty lists of tasks"
    elif 0 < tasks.count(None) < len(tasks):
        wrong = "a member must send all lists of tasks or none"
    elif joins != (topology is not None):
        wrong = "a member must send its topology when it joins, and only then"
    elif topology is not None and any(part.source_topic_regex for part in topology.subtopologies):
        wrong = "regular expressions for source topics need group.protocol=classic"
    if wrong is not None:
        raise Refused(ErrorCode.INVALID_REQUEST, f"Invalid heartbeat: {wrong}.")
    if topology is not None and (problem := streams_topology.problem(topology)):
        raise Refused(ErrorCode.STREAMS_INVALID_TOPOLOGY, problem)


def _owned(group: StreamsGroup, body: StreamsGroupHeartbeatRequest) -> frozenset[TopicIdPartition] | None:
    """Return the tasks that the member has. Raise `Refused` if the topology has no such task, and the member never got it."""
    if body.active_tasks is None:
        return None
    owned = frozenset(tasks_in(body.active_tasks, ACTIVE) + tasks_in(body.standby_tasks, STANDBY))
    tasks = group.configured
    current = group.assignments.get(body.member_id)
    if current is not None and tasks.status is None:
        given = {in_role(task, ACTIVE) for task in (*current.assigned, *current.revoking)}
        others = {in_role(task, ACTIVE) for task in owned} - given
        if others and others.difference(tasks.stateful, tasks.stateless):  # a usual heartbeat need not read all tasks
            raise Refused(ErrorCode.INVALID_REQUEST, "Invalid heartbeat: a task is not in the topology.")
    return owned


def _take_topology(group: StreamsGroup, topology: Topology) -> None:
    topology = Topology(topology.epoch, sorted(topology.subtopologies, key=lambda part: part.subtopology_id))
    if group.topology is NO_TOPOLOGY:
        group.set_topology(topology)
    elif topology.epoch >= group.topology.epoch and topology != group.topology:
        text = "The group has another topology. Use a new application.id, or delete the group and its offsets."
        raise Refused(ErrorCode.INVALID_REQUEST, text)


def _process(before: Process, body: StreamsGroupHeartbeatRequest) -> Process:
    """Fields that the request leaves out have not changed. But a member that joins without an endpoint has none."""
    if body.topology is not None:
        before = before._replace(topology_epoch=body.topology.epoch, endpoint=None)
    endpoint, tags = body.user_endpoint, body.client_tags
    return Process(
        before.topology_epoch,
        before.process_id if body.process_id is None else body.process_id,
        before.endpoint if endpoint is None else (endpoint.host, endpoint.port),
        before.tags if tags is None else tuple(sorted((tag.key, tag.value) for tag in tags)),
    )


def _endpoints(group: StreamsGroup) -> list[messages.EndpointToPartitions]:
    """Return the partitions of each member that has an endpoint. Applications use them to find the state of a key."""
    topics = {part.subtopology_id: streams_topology.inputs(part) for part in group.topology.subtopologies}

    def partitions(tasks: Iterable[TopicIdPartition], role: bytes) -> list[messages.TopicPartition]:
        return [
            messages.TopicPartition(topic, existing)
            for name, indexes in by_subtopology(tasks, role)
            for topic in topics.get(name, ())
            if (existing := [index for index in indexes if index < group.configured.sizes.get(topic, 0)])
        ]

    return [
        messages.EndpointToPartitions(
            messages.StreamsGroupHeartbeatResponseEndpoint(*member.process.endpoint),
            partitions(group.assignments[member_id].assigned, ACTIVE),
            partitions(group.assignments[member_id].assigned, STANDBY),
        )
        for member_id, member in group.members.items()
        if member.process.endpoint is not None
    ]
