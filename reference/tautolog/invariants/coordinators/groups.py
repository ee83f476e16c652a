"""A group has one owner for each partition, refuses members that it has replaced, and keeps the others as long as promised.

* A member id is given out once. Generations and epochs in the log only grow, and a member gets only a committed assignment.
* A heartbeat, a SyncGroup and a commit succeed only for a current member.
* A timer removes a member only after its session timeout or its rebalance timeout.
* A member of a consumer or streams group loses a partition or an active task only when it has said that it no longer owns it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from tautolog.core.configs import effective
from tautolog.core.configs.definitions import Resource
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.classic.records import read_group
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import Assignment, MemberState
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import Group
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.records import GroupKey, group_key
from tautolog.core.groups.streams.tasks import ACTIVE
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.invariants.cluster.confirmations import confirm, coordinator_log
from tautolog.invariants.coordinators.fences import owned_in
from tautolog.invariants.coordinators.owners import (
    only_current_members_commit,
    only_owners_commit,
    partition_name,
    partitions_have_one_owner,
)
from tautolog.invariants.coordinators.rebalances import named_tasks
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from tautolog.protocol.records.record import Record
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_HEARTBEATS = ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest


class Members(Rule):
    """Checks who is in a group, from the coordinator's memory and its answers."""

    requests = (JoinGroupRequest, SyncGroupRequest, HeartbeatRequest, *_HEARTBEATS)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._member_ids: set[str] = set()
        self._heard_ms: dict[tuple[Node, str, str], int] = {}
        """The last request of each member that has renewed its session."""
        self._rebalance_ms: dict[Group, int] = {}
        self._revoking: dict[tuple[Group, str], tuple[Assignment, int]] = {}
        """The assignment that has asked a member to revoke partitions, with its time."""
        self._moved: set[str] = set()
        """The streams groups in which a member has changed its process."""
        self._before: Assignment | None = None
        """The assignment of the sender before the current request."""

    def watch(self, node: Node) -> None:
        """Observe the commits, the rebalances and the removals of members."""
        groups = node.broker.groups
        only_owners_commit(node.broker)
        only_current_members_commit(node.broker)

        def prepare(prepare: Callable[..., None], group: ClassicGroup, *error: ErrorCode) -> None:
            self._rebalance_ms[group] = node.now_ms
            prepare(group, *error)

        probes.REBALANCES_PREPARE.around(groups.rebalances, prepare)
        probes.REBALANCES_REMOVE.around(groups.rebalances, partial(self._remove_classic, node))
        for steps in (groups.heartbeats, groups.share_heartbeats, groups.streams_heartbeats):
            probes.HEARTBEATS_REMOVE.around(steps, partial(self._remove, node))

    def look(self, node: Node) -> None:
        """Also a group that was just loaded has one owner for each partition."""
        partitions_have_one_owner(node.broker, self._moved)

    def received(self, node: Node, asked: Asked) -> None:
        """Remember whether the sender is a current member."""
        body, groups = asked.body, node.broker.groups
        group = groups.groups.get(body.group_id)
        partition = groups.journal.partition(body.group_id)
        self._before = group.assignments.get(body.member_id) if isinstance(group, ExclusiveGroup) else None
        if isinstance(body, StreamsGroupHeartbeatRequest) and isinstance(group, ExclusiveGroup) and body.process_id:
            known = group.members.get(body.member_id) or group.members.get(group.static.get(body.instance_id or "", ""))
            if known is not None and known.process.process_id != body.process_id:
                self._moved.add(body.group_id)
        if isinstance(body, JoinGroupRequest) or partition is None or partition.index in groups.journal.unread:
            return
        if isinstance(group, ClassicGroup) and not isinstance(body, _HEARTBEATS):
            holder = body.member_id if body.group_instance_id is None else group.static.get(body.group_instance_id)
            asked.notes[self] = holder == body.member_id in group.members and body.generation_id == group.generation
        elif isinstance(group, ExclusiveGroup) and isinstance(body, _HEARTBEATS) and body.member_epoch > 0:
            current = group.assignments.get(body.member_id)
            asked.notes[self] = current is not None and body.member_epoch in {current.epoch, current.previous_epoch}

    def handled(self, node: Node, asked: Asked) -> None:
        """A heartbeat may have moved partitions."""
        body = asked.body
        group = node.broker.groups.groups.get(body.group_id)
        if isinstance(group, ExclusiveGroup) and (current := group.assignments.get(body.member_id)) is not None:
            known = self._revoking.get((group, body.member_id))
            if known is None or known[0] is not current:
                partitions_have_one_owner(node.broker, self._moved)
                if isinstance(body, _HEARTBEATS) and self._before and body.member_epoch > 0:
                    _is_released(node, body, self._before, current)
                if known is not None and current.revoking and known[0].revoking:
                    self._revoking[group, body.member_id] = current, known[1]
                else:
                    self._revoking[group, body.member_id] = current, node.now_ms if known else 0

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """Only a current member succeeds, and its epoch does not go back."""
        body = asked.body
        what = f"group {body.group_id}"
        if isinstance(body, JoinGroupRequest):
            if not body.member_id and answer.error_code in {ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED}:
                if answer.member_id in self._member_ids:
                    node.fail(f"{what} gives out the member id {answer.member_id} again", Guarantee.UNIQUE_IDS)
                self._member_ids.add(answer.member_id)
            return
        rebalances = isinstance(body, HeartbeatRequest) and answer.error_code == ErrorCode.REBALANCE_IN_PROGRESS
        if answer.error_code and not rebalances:
            return
        if asked.notes.get(self) is False:
            text = f"{what} accepts a {type(body).__name__} of {body.member_id}, which is not its current member"
            node.fail(text, Guarantee.FENCED_MEMBER)
        if isinstance(body, _HEARTBEATS) and body.member_epoch > 0 and answer.member_epoch < body.member_epoch:
            text = f"{what}: the epoch of {body.member_id} goes back from {body.member_epoch} to {answer.member_epoch}"
            node.fail(text, Guarantee.UNIQUE_IDS)
        # While a coordinator loads, it accepts a classic heartbeat without a look at the group.
        if (
            not isinstance(body, SyncGroupRequest)
            and getattr(body, "member_epoch", 0) >= 0
            and (self in asked.notes or isinstance(body, _HEARTBEATS))
        ):
            self._heard_ms[node, body.group_id, body.member_id] = asked.at_ms

    def _silent_ms(self, node: Node, group: Group, member_id: str) -> int | None:
        heard_ms = self._heard_ms.get((node, group.group_id, member_id))
        return None if heard_ms is None or node.step != "wake" else node.now_ms - heard_ms

    def _remove_classic(
        self,
        node: Node,
        remove: Callable[..., None],
        group: ClassicGroup,
        member: ClassicGroupMember,
        *error: ErrorCode,
    ) -> None:
        silent_ms = self._silent_ms(node, group, member.member_id)
        absent = member.join is None and group.state is GroupState.PREPARING_REBALANCE
        if node.step == "wake" and not member.is_new and (member.join or member.sync):
            text = f"group {group.group_id} removes {member.member_id}, which waits for the others"
            node.fail(text, Guarantee.NO_EARLY_EXPIRY)
        # A static member that misses a rebalance stays until its session ends.
        if (absent and member.instance_id is None) or member.member_id in group.pending_syncs:
            waited_ms = node.now_ms - self._rebalance_ms.get(group, 0)
            # When the last other member is gone or the delay of a new group ends, the rebalance ends early.
            silent_ms = None if waited_ms >= member.rebalance_timeout_ms or group.initial else silent_ms
        if silent_ms is not None and silent_ms < member.session_timeout_ms:
            self._too_early(node, group, member.member_id, silent_ms)
        remove(group, member, *error)

    def _remove(self, node: Node, remove: Callable[..., ErrorCode], group: EpochGroup, *member_ids: str) -> ErrorCode:
        for member_id in member_ids:
            self._check_removal(node, group, member_id)
        return remove(group, *member_ids)

    def _check_removal(self, node: Node, group: EpochGroup, member_id: str) -> None:
        silent_ms, member = self._silent_ms(node, group, member_id), group.members[member_id]
        if silent_ms is not None and member.classic is None:
            overrides = node.broker.image.configs.get((Resource.GROUP, group.group_id), {})
            name = f"{group.type}.session.timeout.ms"
            timeout_ms = effective.group_value(node.broker.config, {}, name)
            revokes = group.assignments[member_id].state is MemberState.UNREVOKED_PARTITIONS
            _, since_ms = self._revoking.get((group, member_id), (None, 0))
            late = revokes and node.now_ms - since_ms >= member.rebalance_timeout_ms
            if isinstance(timeout_ms, int) and silent_ms < timeout_ms and not late and not overrides.get(name):
                self._too_early(node, group, member_id, silent_ms)

    @staticmethod
    def _too_early(node: Node, group: Group, member_id: str, silent_ms: int) -> None:
        text = f"group {group.group_id} removes {member_id} {silent_ms} ms after its last heartbeat, before any timeout"
        node.fail(text, Guarantee.NO_EARLY_EXPIRY)


def _is_released(node: Node, body: Any, before: Assignment, after: Assignment) -> None:
    """A request without a list of partitions says that the member owns the same ones as before."""
    lost = {*before.assigned, *before.revoking} - {*after.assigned, *after.revoking}
    if isinstance(body, StreamsGroupHeartbeatRequest):
        lost = {task for task in lost if task[0].startswith(ACTIVE)}
    if (owned := _owned_by_sender(body)) is not None:
        lost &= owned
    if lost:
        text = (
            f"group {body.group_id} frees {partition_name(node.broker, min(lost))}, which {body.member_id} still owns"
        )
        node.fail(text, Guarantee.ONE_OWNER)


class GroupRecords(Rule):
    """Checks the records that a coordinator writes into `__consumer_offsets`."""

    requests = (SyncGroupRequest,)

    def received(self, node: Node, asked: Asked) -> None:
        """A consumer group can have classic members, too, but stores them in other records."""
        asked.notes[self] = isinstance(node.broker.groups.groups.get(asked.body.group_id), ClassicGroup)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """A member of a classic group gets the assignment that the next coordinator would load."""
        body = asked.body
        if not isinstance(answer, SyncGroupResponse) or answer.error_code or not asked.notes[self]:
            return
        replica, key = coordinator_log(node, OFFSETS_TOPIC, body.group_id), group_key(body.group_id)
        if replica is None or replica.committed.lost:
            return
        for entry in reversed(replica.committed.entries):
            for record in entry.records:
                if record.key == key and record.value is not None:
                    group = read_group(body.group_id, record.value)
                    member = group.members.get(body.member_id)
                    if group.generation == body.generation_id and member and member.assignment == answer.assignment:
                        confirm(asked, replica, entry)
                        return
        text = f"{body.member_id} gets an assignment of generation {body.generation_id} that no committed record has"
        node.fail(f"group {body.group_id}: {text}", Guarantee.CONFIRMED_IS_COMMITTED)

    def appending(self, replica: Replica, entry: Entry) -> None:
        """Check generations and group epochs."""
        if replica.committed.topic != OFFSETS_TOPIC or entry.batch.is_control:
            return
        for record in entry.records:
            if record.key is None or record.key.startswith(b"\0\1"):
                continue  # the most frequent record: a committed offset
            key = read_key(record.key)
            if isinstance(key, GroupKey) or (isinstance(key, EpochKey) and key.kind is RecordKind.EPOCH):
                self._grows(replica, key, record)

    @staticmethod
    def _grows(replica: Replica, key: GroupKey | EpochKey, record: Record) -> None:
        earlier = (one for entry in reversed(replica.entries) for one in reversed(entry.records))
        last = next((one for one in earlier if one.key == record.key), None)
        if last is None or last.value is None or record.value is None:
            return
        if isinstance(key, GroupKey):
            # A static member that comes back gets its place in the same generation.
            old, new = (read_group(key.group_id, value) for value in (last.value, record.value))
            shares = [sorted(member.assignment for member in one.members.values()) for one in (old, new)]
            before, after, same = old.generation, new.generation, shares[0] == shares[1]
        else:
            before, after = (int.from_bytes(value[2:6], "big", signed=True) for value in (last.value, record.value))
            same = last.value == record.value
        if after < before or (after == before and not same):
            text = f"group {key.group_id} stores the generation or epoch {after} after {before}"
            replica.node.fail(text, Guarantee.UNIQUE_IDS)


def _owned_by_sender(body: Any) -> set[TopicIdPartition] | None:
    """The partitions or the tasks that the sender of a heartbeat says it owns."""
    return named_tasks(body) if isinstance(body, StreamsGroupHeartbeatRequest) else owned_in(body)
