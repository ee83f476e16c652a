"""ShareGroupHeartbeat: the request with which members of share groups join, get partitions, and leave (KIP-932).

`heartbeat_steps` explains the steps of a heartbeat. In the last one, the member gets its target assignment at once. Only partitions with
a state in the share coordinator can be assigned, so the first heartbeat for a topic also starts the initialization of this state:

    initializing    the group coordinator has asked the share coordinator, and waits for its answer
    initialized     the partition can be assigned; the next heartbeat increases the group epoch

If the share coordinator does not answer, or if the group coordinator moves, the next heartbeat asks again. `partitions`
explains the start offsets.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import cast

from tautolog.common.steps import ENTRY, RECORD
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import Attempt, Backlog
from tautolog.core.coordinator.journal import Journal
from tautolog.core.coordinator.partitioned import unlink
from tautolog.core.groups.assignors import Assigning, assign_shared
from tautolog.core.groups.epoch_member import LEFT, NOTHING, Subscription, by_topic
from tautolog.core.groups.heartbeat_steps import JOINING, Configs, HeartbeatSteps, Refused
from tautolog.core.groups.records import too_long
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.partitions import SharePartitions
from tautolog.core.groups.share.states import Errors, ShareStates
from tautolog.core.groups.table import Groups
from tautolog.core.metadata import names as topic_names
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class ShareHeartbeats(HeartbeatSteps[ShareGroup]):
    """The share groups of this broker. `groups` is the coordinator's table."""

    group_class = ShareGroup
    feature = "share.version"
    configs = Configs("share.session.timeout.ms", "share.heartbeat.interval.ms", "share.assignment.interval.ms")

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        states: ShareStates,
    ) -> None:
        super().__init__(runtime, metadata, config, groups, journal)
        self._states = states
        self._asked: dict[ShareGroup, set[TopicIdPartition]] = {}  # partitions whose initialization has no answer yet
        self._groups_of: dict[bytes, dict[str, None]] = {}  # by topic id
        self._orphans = Backlog(runtime, "the removal of share-partitions", self._remove_orphans, journal.reload)

    # -- requests

    def heartbeat(self, peer: Peer, request: Request) -> ShareGroupHeartbeatResponse:
        """Return the answer to a heartbeat. It must wait until the records of the group are committed."""
        body = cast("ShareGroupHeartbeatRequest", request.body)
        try:
            self._check_request(body)
            group = self._group(body.group_id, create=body.member_epoch == JOINING)
            if body.member_epoch == LEFT:
                return self._leave(group, body.member_id)
            return self._beat(group, body, peer.host, request.client_id or "")
        except Refused as refused:
            return ShareGroupHeartbeatResponse(error_code=refused.error, error_message=refused.text)

    def _check_request(self, body: ShareGroupHeartbeatRequest) -> None:
        """Raise `Refused` if a field is missing or invalid."""
        wrong = None
        if not body.member_id:
            wrong = "the member id is empty"
        elif not body.group_id:
            wrong = "the group id is empty"
        elif body.rack_id == "":
            wrong = "the rack id is empty"
        elif body.member_epoch < LEFT:
            wrong = "the member epoch is invalid"
        elif body.member_epoch == JOINING and not body.subscribed_topic_names:
            wrong = "a joining member must send a subscription"
        elif too_long(body.group_id) or too_long(body.member_id):
            wrong = "a field is too long"
        if wrong is not None:
            raise Refused(ErrorCode.INVALID_REQUEST, f"Invalid heartbeat: {wrong}.")
        self._check_coordinator(body.group_id)

    def new_group(self, group_id: str) -> ShareGroup | None:
        """A group without members that is not yet in the coordinator's table, or None if the id is in use."""
        if group_id in self._groups:
            return None
        return ShareGroup(group_id, self._runtime.without)

    def _group(self, group_id: str, *, create: bool) -> ShareGroup:
        group = self._groups.get(group_id)
        if isinstance(group, ShareGroup):
            return group
        if create and (new := self.new_group(group_id)) is not None:
            return new
        raise Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a share group.")

    def _beat(
        self, group: ShareGroup, body: ShareGroupHeartbeatRequest, client_host: str, client_id: str
    ) -> ShareGroupHeartbeatResponse:
        member_id, names = body.member_id, body.subscribed_topic_names
        self._check_member(group, member_id, body.member_epoch)
        known = group.members.get(member_id, Subscription())
        member = Subscription(
            rack_id=known.rack_id if body.rack_id is None else body.rack_id,
            client_id=client_id,
            client_host=client_host,
            topics=known.topics if names is None else tuple(sorted(set(names))),
        )
        before = group.assignments.get(member_id, NOTHING)
        checked = group.group_id in self._checked
        self._change(group, member_id, member)
        topics = self._metadata.image.topics
        group.reconcile(member_id, {topics[name].topic_id for name in member.topics if name in topics})
        missing: set[TopicIdPartition] = set()
        if group.unwritten or not checked:
            missing = self._missing(group)
            self._await_topics(group, known)
        if self._states.deletes(group.group_id):
            self._checked.discard(group.group_id)  # a later heartbeat initializes them
            missing = set()
        if missing:
            group.set_partitions(group.partitions.initialize(missing, self._metadata.image.by_id))
        self._write(group)
        if missing:
            self._link(group)
            self._initialize(group, {one: group.partitions.start_of(one) for one in sorted(missing)}, _nothing)
        self.expect(group, member_id)
        current = group.assignments[member_id]
        answer = ShareGroupHeartbeatResponse(
            member_id=member_id,
            member_epoch=current.epoch,
            heartbeat_interval_ms=self._setting(group.group_id, self.configs.heartbeat_interval),
        )
        if body.member_epoch == JOINING or names is not None or current.assigned.keys() != before.assigned.keys():
            answer.assignment = Assignment([TopicPartitions(*item) for item in by_topic(current.assigned).items()])
        return answer

    def _check_member(self, group: ShareGroup, member_id: str, epoch: int) -> None:
        """Raise `Refused` unless the member may send this request. Its last answer may be lost, so it may repeat its last epoch."""
        known = member_id in group.members
        if not known and len(group.members) >= self._config.get_int("group.share.max.size"):
            raise Refused(ErrorCode.GROUP_MAX_SIZE_REACHED, "The group is full.")
        if epoch == JOINING:
            return
        if not known:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not in the group.")
        current = group.assignments[member_id]
        if epoch not in {current.epoch, current.previous_epoch}:
            text = f"The member epoch is {current.epoch}, not {epoch}. The member must join again."
            raise Refused(ErrorCode.FENCED_MEMBER_EPOCH, text)

    def _leave(self, group: ShareGroup, member_id: str) -> ShareGroupHeartbeatResponse:
        if member_id not in group.members:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not in the group.")
        error = self.remove(group, member_id)
        if error:
            raise Refused(error)
        return ShareGroupHeartbeatResponse(member_id=member_id, member_epoch=LEFT)

    # -- the target assignment

    def check_topics(self, group: ShareGroup, *, changed: bool) -> None:
        """See `HeartbeatSteps.check_topics`. Initialized partitions that nobody has are also a change."""
        if not changed and group.group_id not in self._checked and group.epoch == group.assignment_epoch:
            subscribed = group.subscribed()
            readable = {
                partition for partition in self._assignable(group) if group.partitions.names[partition[0]] in subscribed
            }
            changed = not readable <= frozenset().union(*group.targets.values())
        super().check_topics(group, changed=changed)

    def _assignable(self, group: ShareGroup) -> set[TopicIdPartition]:
        by_id = self._metadata.image.by_id
        return {partition for partition in group.partitions.initialized if partition[0] in by_id}

    def _targets(self, group: ShareGroup) -> Assigning:
        partitions = self._assignable(group)
        before = dict(group.targets)
        readers = yield from self._readers(group)
        return (yield from assign_shared(readers, partitions, before))

    # -- the states of the share-partitions

    def _missing(self, group: ShareGroup) -> set[TopicIdPartition]:
        """Return the partitions that members read, but whose state is neither there nor requested."""
        topics = self._metadata.image.topics
        known = [topics[name] for name in group.subscribed() if name in topics]
        wanted = {(topic.topic_id, index) for topic in known for index in range(len(topic.partitions))}
        return wanted - group.partitions.initialized - self._asked.get(group, set())

    def _await_topics(self, group: ShareGroup, before: Subscription) -> None:
        """Note the subscribed topics that do not exist. `before` is the last subscription of the sender."""
        topics = self._metadata.image.topics
        missing = {name for name in group.topics if name not in topics and topic_names.problem(name) is None}
        partitions = group.partitions.await_topics(missing, set(before.topics) - group.topics.keys())
        if partitions.awaited != group.partitions.awaited:
            group.set_partitions(partitions)

    def initialize(
        self, group: ShareGroup, starts: Mapping[TopicIdPartition, int], then: Callable[[Errors], None]
    ) -> ErrorCode:
        """Set start offsets of a group without members. `then` gets the errors, unless the group cannot be written now."""
        if group.group_id in self._groups:
            # The new epoch fences the leaders that still have the old state. Their writes would undo the change (KAFKA-20910).
            group.set_epoch(group.epoch + 1, group.topics_hash)
            group.set_assignment_epoch(group.epoch, group.assigned_ms)
        error = self.set_partitions(group, group.partitions.initialize(starts.keys(), self._metadata.image.by_id))
        if not error:
            self._initialize(group, starts, then)
        return error

    def _initialize(
        self, group: ShareGroup, starts: Mapping[TopicIdPartition, int], then: Callable[[Errors], None]
    ) -> None:
        self._asked.setdefault(group, set()).update(starts)
        self._states.initialize(group.group_id, group.epoch, starts, partial(self._initialized, group, then))

    def _initialized(self, group: ShareGroup, then: Callable[[Errors], None], errors: Errors) -> None:
        """The share coordinator has answered. After an error, the next heartbeat asks again, and may replace the start offset."""
        asked = self._asked.pop(group, set()) - errors.keys()
        if asked:
            self._asked[group] = asked
        error = ErrorCode.NOT_COORDINATOR
        if self._groups.get(group.group_id) is group:  # it was not deleted, and has not moved
            done = {partition for partition, failed in errors.items() if not failed}
            # If a power cut took this record, the group would initialize the partitions again in a later epoch, which
            # resets their progress. So the record is held, and the heartbeat that assigns them waits for its sync.
            error = self.set_partitions(group, group.partitions.answered(errors.keys(), done), hold=bool(done))
        then(dict.fromkeys(errors, error) if error else errors)

    def set_partitions(self, group: ShareGroup, partitions: SharePartitions, *, hold: bool = False) -> ErrorCode:
        """Change the share-partitions of a group, unless the log cannot be written now. For `hold`, see `Journal`."""
        self._checked.discard(group.group_id)
        before = group.partitions
        group.set_partitions(partitions)
        error = self._journal.write_split(group.group_id, group.unwritten, hold=hold)
        if error:
            group.undo()
        else:
            group.written()
            self._groups[group.group_id] = group
            self._unlink(group, before)
            self._link(group)
        return error

    # -- deleted topics

    def _link(self, group: ShareGroup) -> None:
        for topic_id in group.partitions.names:
            self._groups_of.setdefault(topic_id, {})[group.group_id] = None

    def _unlink(self, group: ShareGroup, partitions: SharePartitions) -> None:
        for topic_id in partitions.names:
            unlink(self._groups_of, topic_id, group.group_id)

    def loaded(self, group: ShareGroup) -> None:
        """See `HeartbeatSteps.loaded`. The last coordinator may have left the partitions of deleted topics."""
        super().loaded(group)
        self._link(group)
        if self._gone(group):
            self._orphans.add_later(group.group_id)

    def unloaded(self, group: ShareGroup) -> None:
        super().unloaded(group)
        self._unlink(group, group.partitions)

    def changed(self, changes: Changes) -> None:
        """See `HeartbeatSteps.changed`. Also forget the partitions of deleted topics."""
        super().changed(changes)
        self._orphans.add(name for topic in changes.deleted for name in self._groups_of.get(topic.topic_id, ()))

    def _gone(self, group: ShareGroup) -> set[bytes]:
        return {topic_id for topic_id in group.partitions.names if topic_id not in self._metadata.image.by_id}

    def _remove_orphans(self, group_id: str) -> Attempt:
        group, error = self._groups.of_type(ShareGroup, group_id), ErrorCode.NONE
        if group is not None and (gone := self._gone(group)):
            error = self.set_partitions(group, group.partitions.topics_deleted(gone))
            yield 10 * RECORD + ENTRY * len(group.partitions.initialized)
        return error


def _nothing(_: Errors) -> None:
    """Nobody waits for the result."""
