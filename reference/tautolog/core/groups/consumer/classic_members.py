"""JoinGroup, SyncGroup and Heartbeat of members that use the classic protocol in a consumer group.

Such a member rebalances on its own, like all others in the group. When it must revoke partitions or can get the
rest, its heartbeat is answered with REBALANCE_IN_PROGRESS, and it joins again.
The answer to JoinGroup comes at once, and SyncGroup returns its partitions. Its member epoch
is its generation.
"""

from __future__ import annotations

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.groups.classic.answers import join_refused, sync_refused
from tautolog.core.groups.classic.applicant import Applicant
from tautolog.core.groups.classic.subscription import owned_by, topics_of
from tautolog.core.groups.consumer.conversion import admits_classic, can_downgrade, encoded, subscription_of
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.consumer.heartbeats import Heartbeats
from tautolog.core.groups.epoch_member import MemberState, Subscription
from tautolog.core.groups.group import CONSUMER
from tautolog.core.groups.heartbeat_steps import Refused
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupResponse
from tautolog.protocol.messages.leave_group import MemberIdentity
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_ASKS_FOR_ID_SINCE = 4


class ClassicMembers:
    """The classic members of all consumer groups of this broker."""

    def __init__(self, metadata: Metadata, config: BrokerConfig, heartbeats: Heartbeats) -> None:
        self._config = config
        self._metadata = metadata
        self._heartbeats = heartbeats

    def join(self, group: ConsumerGroup, applicant: Applicant) -> JoinGroupResponse:
        """Add a member, or move it one step towards its target."""
        if not admits_classic(group, applicant, self._config):
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, applicant.member_id)
        member_id = applicant.member_id or self._heartbeats.new_id()
        full = len(group.members) >= self._config.get_int("group.consumer.max.size")
        if full and member_id not in group.members and (applicant.instance_id or "") not in group.static:
            return join_refused(ErrorCode.GROUP_MAX_SIZE_REACHED, applicant.member_id)
        if applicant.protocol_type != CONSUMER or not _supported(group, applicant):
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, applicant.member_id)
        if not applicant.member_id and applicant.instance_id is None and applicant.version >= _ASKS_FOR_ID_SINCE:
            return join_refused(ErrorCode.MEMBER_ID_REQUIRED, member_id)
        holder = group.static.get(applicant.instance_id or "")
        if applicant.member_id and applicant.instance_id is not None and holder != member_id:
            error = ErrorCode.UNKNOWN_MEMBER_ID if holder is None else ErrorCode.FENCED_INSTANCE_ID
            return join_refused(error, applicant.member_id)
        name, metadata = applicant.protocols[0]
        topics = topics_of(metadata)
        if topics is None:
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, applicant.member_id)
        # JoinGroup cannot name an assignor, so a member that changes its protocol keeps its vote.
        known = group.members.get(holder or member_id, Subscription())
        member = subscription_of(applicant, topics)._replace(assignor=known.assignor)
        if member.instance_id is None:
            member = member._replace(instance_id=known.instance_id)
        by_name = self._metadata.image.topics
        try:
            owned = owned_by(metadata)
            partitions = {(by_name[topic].topic_id, index) for topic, index in owned if topic in by_name}
            if holder is not None and holder != member_id:
                self._heartbeats.replace(group, holder, member_id, classic=True)
            _, current = self._heartbeats.advance(group, member_id, member, partitions)
        except RecordsError:
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, applicant.member_id)
        except Refused as refused:
            return join_refused(refused.error)
        self._heartbeats.steps.expect(group.group_id, member_id, member.rebalance_timeout_ms)
        if holder is not None and can_downgrade(group, self._config):
            self._heartbeats.downgrade(group)  # if this cannot be written, the member works in the consumer group
        return JoinGroupResponse(
            generation_id=current.epoch, protocol_type=CONSUMER, protocol_name=name, member_id=member_id
        )

    def sync(self, group: ConsumerGroup, body: SyncGroupRequest) -> SyncGroupResponse:
        """Return the partitions of a member."""
        error = self._check(group, body.member_id, body.group_instance_id, body.generation_id)
        if error:
            return sync_refused(error)
        member = group.members[body.member_id]
        assert member.classic is not None
        name = member.classic.protocols[0][0]
        if body.protocol_type not in {None, CONSUMER} or body.protocol_name not in {None, name}:
            return sync_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        current = group.assignments[body.member_id]
        if current.epoch < group.assignment_epoch and current.state is not MemberState.UNREVOKED_PARTITIONS:
            self._expect_join(group, body.member_id)
            return sync_refused(ErrorCode.REBALANCE_IN_PROGRESS)
        self._heartbeats.steps.forget(group.group_id, body.member_id)
        self._heartbeats.expect(group, body.member_id)
        assignment = encoded(member, self._heartbeats.readable(member, current), self._metadata.image)
        return SyncGroupResponse(protocol_type=CONSUMER, protocol_name=name, assignment=assignment)

    def heartbeat(self, group: ConsumerGroup, body: HeartbeatRequest) -> ErrorCode:
        """Restart the session timeout. Ask for a JoinGroup if the member must revoke or can get the rest."""
        error = self._check(group, body.member_id, body.group_instance_id, body.generation_id)
        if error:
            return error
        self._heartbeats.expect(group, body.member_id)
        if group.has_only_classic_members():  # otherwise the next ConsumerGroupHeartbeat does this
            self._heartbeats.refresh(group)
        current = group.assignments[body.member_id]
        if (
            current.epoch == group.assignment_epoch  # a join for a later group epoch would bring nothing (KAFKA-20272)
            and current.state is not MemberState.UNREVOKED_PARTITIONS
            and not group.can_get_the_rest(body.member_id)
        ):
            return ErrorCode.NONE
        self._expect_join(group, body.member_id)
        return ErrorCode.REBALANCE_IN_PROGRESS

    def leave(self, group: ConsumerGroup, leavers: list[MemberIdentity]) -> list[ErrorCode]:
        """Remove members of either protocol in one step, and return the error of each."""
        checked = [_find_leaver(group, leaver) for leaver in leavers]
        member_ids = dict.fromkeys(member_id for error, member_id in checked if not error)
        write_error = self._heartbeats.remove(group, *member_ids) if member_ids else ErrorCode.NONE
        return [error or write_error for error, _ in checked]

    @staticmethod
    def _check(group: ConsumerGroup, member_id: str, instance_id: str | None, generation: int) -> ErrorCode:
        holder = None if instance_id is None else group.static.get(instance_id)
        if holder not in {None, member_id}:
            return ErrorCode.FENCED_INSTANCE_ID
        member = group.members.get(member_id)
        if member is None or member.classic is None or (instance_id is not None and holder is None):
            return ErrorCode.UNKNOWN_MEMBER_ID
        matches = generation == group.assignments[member_id].epoch
        return ErrorCode.NONE if matches else ErrorCode.ILLEGAL_GENERATION

    def _expect_join(self, group: ConsumerGroup, member_id: str) -> None:
        if (group.group_id, member_id) not in self._heartbeats.steps:
            self._heartbeats.steps.expect(group.group_id, member_id, group.members[member_id].rebalance_timeout_ms)


def _find_leaver(group: ConsumerGroup, leaver: MemberIdentity) -> tuple[ErrorCode, str]:
    """Return an error, or the id of the member. An administrator can name only the instance id."""
    member_id = leaver.member_id
    if leaver.group_instance_id is not None:
        holder = group.static.get(leaver.group_instance_id)
        if member_id and holder not in {None, member_id}:
            return ErrorCode.FENCED_INSTANCE_ID, ""
        member_id = holder or ""
    if member_id not in group.members:
        return ErrorCode.UNKNOWN_MEMBER_ID, ""
    return ErrorCode.NONE, member_id


def _supported(group: ConsumerGroup, applicant: Applicant) -> bool:
    """Return whether all classic members have a common protocol with this one. They need it if the group becomes a classic group."""
    common = {name for name, _ in applicant.protocols}
    for other in group.members.values():
        if other.classic is not None:
            common &= {name for name, _ in other.classic.protocols}
    return bool(common)
