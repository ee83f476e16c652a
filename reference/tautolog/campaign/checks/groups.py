"""A group has one owner for each partition, refuses members that it has replaced, and keeps members and offsets as long as promised.

* A member id is given out once. Generations and epochs in the log only grow, and a member gets only a committed assignment.
* A heartbeat, a SyncGroup and a commit succeed only for a current member.
* A timer removes a member only after its session timeout or its rebalance timeout.
* An offset is deleted only by a request, with its topic, or when nobody has needed it for `offsets.retention.minutes` (KIP-211).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from tautolog.campaign.checks.confirmations import confirm, coordinator_log
from tautolog.campaign.checks.logs import Entry
from tautolog.campaign.checks.observer import Asked, Node, Observer, Replica, Rule, around
from tautolog.campaign.checks.owners import only_current_members_commit, only_owners_commit, partitions_have_one_owner
from tautolog.core.configs import effective
from tautolog.core.configs.definitions import Resource
from tautolog.core.errors import ErrorCode
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import Member
from tautolog.core.groups.classic.records import read_group
from tautolog.core.groups.classic.subscription import topics_of
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import Assignment, MemberState
from tautolog.core.groups.epoch_records import EpochKey, Kind
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER, Group
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.records import GroupKey, OffsetKey, group_key
from tautolog.core.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.core.messages.delete_groups import DeleteGroupsRequest
from tautolog.core.messages.heartbeat import HeartbeatRequest
from tautolog.core.messages.join_group import JoinGroupRequest
from tautolog.core.messages.offset_delete import OffsetDeleteRequest
from tautolog.core.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.core.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.core.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.records.record import Record
from tautolog.sim.guarantees import Guarantee

_HEARTBEATS = ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest


class Members(Rule):
    """Checks who is in a group, from the coordinator's memory and its answers."""

    requests = (JoinGroupRequest, SyncGroupRequest, HeartbeatRequest, *_HEARTBEATS)
    reads_logs = False

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._member_ids: set[str] = set()
        self._heard_ms: dict[tuple[Node, str, str], int] = {}
        """The last request of each member that has renewed its session."""
        self._rebalance_ms: dict[Group, int] = {}
        self._revoking: dict[tuple[Group, str], tuple[Assignment, int]] = {}
        """The assignment that has asked a member to revoke partitions, with its time."""

    def watch(self, node: Node) -> None:
        """Observe the commits, the rebalances and the removals of members."""
        groups = node.broker.groups
        only_owners_commit(node.broker)
        only_current_members_commit(node.broker)

        def prepare(prepare: Callable[..., None], group: ClassicGroup, *error: ErrorCode) -> None:
            self._rebalance_ms[group] = node.now_ms
            prepare(group, *error)

        around(groups.rebalances, "prepare", prepare)
        around(groups.rebalances, "remove", partial(self._remove_classic, node))
        for steps in (groups.heartbeats, groups.share_heartbeats, groups.streams_heartbeats):
            around(steps, "remove", partial(self._remove, node))

    def look(self, node: Node) -> None:
        """Also a group that was just loaded has one owner for each partition."""
        partitions_have_one_owner(node.broker)

    def received(self, node: Node, asked: Asked) -> None:
        """Remember whether the sender is a current member."""
        body, groups = asked.body, node.broker.groups
        group = groups.groups.get(body.group_id)
        partition = groups.journal.partition(body.group_id)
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
                partitions_have_one_owner(node.broker)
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
        if not isinstance(body, SyncGroupRequest) and getattr(body, "member_epoch", 0) >= 0:
            self._heard_ms[node, body.group_id, body.member_id] = asked.at_ms

    def _silent_ms(self, node: Node, group: Group, member_id: str) -> int | None:
        heard_ms = self._heard_ms.get((node, group.group_id, member_id))
        return None if heard_ms is None or node.step != "wake" else node.now_ms - heard_ms

    def _remove_classic(
        self, node: Node, remove: Callable[..., None], group: ClassicGroup, member: Member, *error: ErrorCode
    ) -> None:
        silent_ms = self._silent_ms(node, group, member.member_id)
        absent = member.join is None and group.state is GroupState.PREPARING_REBALANCE
        if absent or member.member_id in group.pending_syncs:
            waited_ms = node.now_ms - self._rebalance_ms.get(group, 0)
            # When the last other member is gone or the delay of a new group ends, the rebalance ends early.
            silent_ms = None if waited_ms >= member.rebalance_timeout_ms or group.initial else silent_ms
        if silent_ms is not None and silent_ms < member.session_timeout_ms:
            self._too_early(node, group, member.member_id, silent_ms)
        remove(group, member, *error)

    def _remove(self, node: Node, remove: Callable[..., ErrorCode], group: EpochGroup, member_id: str) -> ErrorCode:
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
        return remove(group, member_id)

    @staticmethod
    def _too_early(node: Node, group: Group, member_id: str, silent_ms: int) -> None:
        text = f"group {group.group_id} removes {member_id} {silent_ms} ms after its last heartbeat, before any timeout"
        node.fail(text, Guarantee.NO_EARLY_EXPIRY)


class GroupRecords(Rule):
    """Checks the records that a coordinator writes into `__consumer_offsets`."""

    requests = (SyncGroupRequest, DeleteGroupsRequest, OffsetDeleteRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._deleting: dict[Asked, list[str]] = {}

    def received(self, node: Node, asked: Asked) -> None:
        """A request to delete allows tombstones until it is answered."""
        body = asked.body
        if isinstance(body, SyncGroupRequest):
            asked.notes[self] = isinstance(node.broker.groups.groups.get(body.group_id), ClassicGroup)
        else:
            self._deleting[asked] = body.groups_names if isinstance(body, DeleteGroupsRequest) else [body.group_id]

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """A member of a classic group gets the assignment that the next coordinator would load."""
        self._deleting.pop(asked, None)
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
        """Check tombstones, generations and group epochs."""
        if replica.committed.topic != OFFSETS_TOPIC or entry.batch.is_control:
            return
        for record in entry.records:
            if record.key is None or (record.key.startswith(b"\0\1") and record.value is not None):
                continue  # the most frequent record: a committed offset
            key = read_key(record.key)
            if isinstance(key, OffsetKey):
                self._may_delete(replica.node, key)
            elif isinstance(key, GroupKey) or (isinstance(key, EpochKey) and key.kind is Kind.EPOCH):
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

    def _may_delete(self, node: Node, key: OffsetKey) -> None:
        broker = node.broker
        group = broker.groups.groups.get(key.group_id)
        committed = group and group.offsets.get(key.topic, {}).get(key.partition)
        if not group or not committed or (any(committed.topic_id) and committed.topic_id not in broker.image.by_id):
            return
        what = f"group {key.group_id} loses its offset of {key.topic}-{key.partition}"
        if _reads(group, key.topic):
            node.fail(f"{what}, although a member reads this topic", Guarantee.COMMITTED_OFFSETS)
        if any(key.group_id in names for names in self._deleting.values()):
            return
        since_ms = committed.timestamp_ms
        if isinstance(group, ClassicGroup) and group.protocol_type and not group.members:
            since_ms = since_ms if group.state_since_ms is None else group.state_since_ms
        end_ms = committed.expires_ms or since_ms + 60_000 * broker.config.get_int("offsets.retention.minutes")
        if broker.now.wall_ms < end_ms:
            node.fail(f"{what} {end_ms - broker.now.wall_ms} ms before it expires", Guarantee.NO_EARLY_EXPIRY)


def _reads(group: Group, topic: str) -> bool:
    if isinstance(group, ClassicGroup):
        # During a rebalance, the subscriptions of the last generation count.
        stable = group.protocol_type == CONSUMER and group.state is GroupState.STABLE
        metadata = [member.metadata(group.protocol_name) for member in group.members.values()]
        return stable and any(topic in (topics_of(one) or ()) for one in metadata)
    return isinstance(group, EpochGroup) and any(topic in member.topics for member in group.members.values())
