"""ConsumerGroupHeartbeat: the only request that members of a consumer group need to join, to rebalance and to leave (KIP-848).

`heartbeat_steps` explains the steps of a heartbeat. In the last one, the member revokes partitions before another one gets them
(`ExclusiveGroup.reconcile`).
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from typing import Final, cast

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.journal import TOO_LARGE, Journal
from tautolog.core.groups.assignors import ASSIGNORS, Assigning
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.classic.records import group_value
from tautolog.core.groups.consumer import patterns
from tautolog.core.groups.consumer.conversion import can_downgrade, downgraded, upgraded
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.consumer.permissions import Basis, Sender, View, hidden_from, permitted
from tautolog.core.groups.consumer.searches import NEVER_SEARCHED, PatternSearch
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import LEFT_FOR_A_MOMENT, NOTHING, Assignment, Subscription, by_topic
from tautolog.core.groups.exclusive_steps import ExclusiveSteps, identity, invalid_identity
from tautolog.core.groups.heartbeat_steps import JOINING, Configs, Refused
from tautolog.core.groups.records import group_key, too_long
from tautolog.core.groups.sessions import Sessions
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.runtime.node import MayUse, Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import consumer_group_heartbeat as messages
from tautolog.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_CLIENT_CHOOSES_ID: Final = 1


class Heartbeats(ExclusiveSteps[ConsumerGroup]):
    """The consumer groups of this broker. `groups` is the coordinator's table."""

    group_class = ConsumerGroup
    feature = "group.version"
    configs = Configs(
        "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms", "consumer.assignment.interval.ms"
    )

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
    ) -> None:
        super().__init__(runtime, metadata, config, groups, journal, rebalances)
        self._topics_version = self._topic_count = 0  # the version increases when a topic is created or deleted
        self._acls_version = 0
        self.steps = Sessions(runtime, self._expired)
        """The time in which classic members must send their next JoinGroup or SyncGroup."""

    @property
    def _checks_permissions(self) -> bool:
        """Stored ACLs can switch this on after the start."""
        return bool(self._config.get_str("authorizer.class.name"))

    # -- requests

    def heartbeat(self, peer: Peer, request: Request) -> ConsumerGroupHeartbeatResponse:
        """Return the answer to a heartbeat. It must wait until the records of the group are committed."""
        body = cast("ConsumerGroupHeartbeatRequest", request.body)
        try:
            self._check_request(body, request.version)
            if body.member_epoch < 0:
                self._leave(self._group(body.group_id, joins=False), body)
                return ConsumerGroupHeartbeatResponse(member_id=body.member_id, member_epoch=body.member_epoch)
            return self._beat(body, peer.host, request.client_id or "", request.may_use)
        except Refused as refused:
            return ConsumerGroupHeartbeatResponse(error_code=refused.error, error_message=refused.text)

    def _check_request(self, body: ConsumerGroupHeartbeatRequest, version: int) -> None:
        """Raise `Refused` if a field is missing or invalid."""
        joins = body.member_epoch == JOINING
        wrong = invalid_identity(body)
        needs_id = version >= _CLIENT_CHOOSES_ID or body.member_epoch not in {JOINING, LEFT_FOR_A_MOMENT}
        if needs_id and not body.member_id:
            wrong = "the member id is empty"
        elif joins and (body.topic_partitions is None or body.topic_partitions):
            wrong = "a joining member must send an empty list of partitions"
        elif joins and body.subscribed_topic_names is None and body.subscribed_topic_regex is None:
            wrong = "a joining member must send a subscription"
        elif too_long(body.subscribed_topic_regex or ""):
            wrong = "the regular expression is too long"
        if wrong is not None:
            raise Refused(ErrorCode.INVALID_REQUEST, f"Invalid heartbeat: {wrong}.")
        known = self._config.get_list("group.consumer.assignors")
        if body.server_assignor is not None and body.server_assignor not in known:
            text = f"The assignor {body.server_assignor} is not supported. Use one of: {', '.join(known)}."
            raise Refused(ErrorCode.UNSUPPORTED_ASSIGNOR, text)
        self._check_coordinator(body.group_id)

    def _beat(
        self, body: ConsumerGroupHeartbeatRequest, client_host: str, client_id: str, may_use: MayUse | None
    ) -> ConsumerGroupHeartbeatResponse:
        joins = body.member_epoch == JOINING
        group = self._group(body.group_id, joins=joins)
        member_id = body.member_id or self.new_id()
        owned = None if body.topic_partitions is None else _partitions(body.topic_partitions)
        view = group.views.get(member_id)
        try:
            self._find_member(group, member_id, body, owned, self._config.get_int("group.consumer.max.size"))
            if body.subscribed_topic_regex:
                _check_pattern(body.subscribed_topic_regex)
            known = group.members.get(member_id, Subscription())
            member = _subscription(known, body, client_host, client_id)
            if member.pattern and self._checks_permissions and patterns.AVAILABLE:
                basis = self._basis(group, member.pattern, self._topics_version)
                if joins or view is None or view.basis != basis:  # a member may return as another user
                    group.sender = Sender(member_id, member.pattern, may_use or _as_super_user)
                    self._checked.discard(group.group_id)
            before, current = self.advance(group, member_id, member, owned)
        except Refused:
            self._undo(group)
            group.views.pop(member_id, None)  # the epoch that a new view has started is undone too
            if view is not None:
                group.views[member_id] = view
            raise
        finally:
            group.sender = None
        answer = ConsumerGroupHeartbeatResponse(
            member_id=member_id,
            member_epoch=current.epoch,
            heartbeat_interval_ms=self._setting(group.group_id, self.configs.heartbeat_interval),
        )
        complete = (
            body.rebalance_timeout_ms != -1
            and (body.subscribed_topic_names is not None or body.subscribed_topic_regex is not None)
            and owned is not None
        )
        changed = current.assigned.keys() != before.assigned.keys() or (
            member.wants() != known.wants() and self.readable(member, current) != self.readable(known, before)
        )
        withheld = self._forbidden(group.views.get(member_id), member, current)
        if joins or complete or changed or withheld != self._forbidden(view, member, current):
            answer.assignment = _assignment(self.readable(member, current) - withheld)
        return answer

    def _forbidden(self, view: View | None, member: Subscription, current: Assignment) -> set[TopicIdPartition]:
        """Return the partitions that a member still has, but may not describe, such as those of its former user."""
        hidden = hidden_from(view, member.pattern).difference(member.topics)
        if not hidden:
            return set()
        topics = self._metadata.image.topics
        hidden_ids = {topics[name].topic_id for name in hidden if name in topics}
        return {partition for partition in current.assigned if partition[0] in hidden_ids}

    def readable(self, member: Subscription, current: Assignment) -> set[TopicIdPartition]:
        """Return the partitions that a member is told: not those of a topic that it has given up (KAFKA-19431).

        It keeps them until the next target assignment, or until it has revoked others. A classic client would refuse such an answer.
        """
        by_id, names = self._metadata.image.by_id, set(member.topics)
        return {one for one in current.assigned if member.pattern or one[0] not in by_id or by_id[one[0]].name in names}

    def new_id(self) -> str:
        """Return a new member id, in the format of Kafka."""
        return urlsafe_b64encode(self._runtime.chance.uuid()).decode().rstrip("=")

    # -- step 1: the member and its subscription

    def _group(self, group_id: str, *, joins: bool) -> ConsumerGroup:
        """Return the group. If a member joins, create the group, or convert a classic one."""
        group = self._groups.get(group_id)
        if isinstance(group, ConsumerGroup):
            return group
        if not joins or isinstance(group, EpochGroup):
            raise Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a consumer group.")
        if not isinstance(group, ClassicGroup):
            return ConsumerGroup(group_id, self._runtime.without)
        self._checked.discard(group_id)  # an earlier consumer group may have had this id
        try:
            return upgraded(group, self._metadata.image, self._config, self._runtime.without)
        except RecordsError:
            raise Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} uses the classic protocol.") from None

    def _needs_assignment(self, group: ConsumerGroup, before: Subscription, member: Subscription) -> bool:
        """A member's vote for an assignor counts only if the group gets another assignor."""
        if (member.topics, member.pattern) != (before.topics, before.pattern):
            return True
        if member.assignor == before.assignor:
            return False
        known = self._config.get_list("group.consumer.assignors")
        return group.has_changed_assignor(known, before.assignor, member.assignor)

    def check_topics(self, group: ConsumerGroup, *, changed: bool) -> None:
        """See `HeartbeatSteps.check_topics`. Also find the topics that match regular expressions.

        As in Kafka, a new expression gets its topics in a later heartbeat. So a member first gets the topics that it has named.
        """
        if not changed and group.group_id in self._checked:
            return
        wanted = set(group.patterns)
        postponed = wanted - group.matches.keys() if changed else set()
        group.views = {member_id: view for member_id, view in group.views.items() if member_id in group.members}
        if group.sender is not None and self._hide_topics(group, group.sender):
            changed = True
        for pattern in group.searches.keys() - wanted:
            group.searches.pop(pattern).cancel()
        # without the library, the group keeps the topics that another broker has found
        for pattern in sorted((wanted | group.matches.keys()) - postponed) if patterns.AVAILABLE else ():
            matches = self._matching(group, pattern) if pattern in wanted else None
            if matches != group.matches.get(pattern):
                group.set_matches(pattern, matches, self._runtime.now.wall_ms)
                changed = True  # the hash of the topics stays the same if other members read them already
        if group.sender is not None and group.sender.pattern not in postponed:
            member_id, pattern, _ = group.sender
            basis = self._basis(group, pattern, group.searches[pattern].version)
            group.views[member_id] = group.views[member_id]._replace(basis=basis)
        super().check_topics(group, changed=changed)
        if postponed or any(search.version != self._topics_version for search in group.searches.values()):
            self._checked.discard(group.group_id)

    def _matching(self, group: ConsumerGroup, pattern: str) -> tuple[str, ...] | None:
        """Return the matching topics that a member with this expression may describe, or None if they are unknown."""
        search = group.searches.setdefault(pattern, PatternSearch(pattern))
        search.update(self._runtime.slices, self._metadata.image.topics, self._topics_version)
        known = group.matches.get(pattern)
        candidates = known if search.found is None else search.found
        if candidates is None or not self._checks_permissions:
            return candidates
        kept = permitted(known or (), pattern, group.members, group.views)
        sender = group.sender
        if sender is not None and sender.pattern == pattern:
            return tuple(name for name in candidates if name in kept or sender.may_use(name))
        if known is None:
            return None
        return tuple(name for name in candidates if name in kept)

    def _hide_topics(self, group: ConsumerGroup, sender: Sender) -> bool:
        """Note which matching or assigned topics the sender may not describe. Return whether it needs a new target."""
        before = hidden_from(group.views.get(sender.member_id), sender.pattern)
        matches = group.matches.get(sender.pattern, ())
        by_id = self._metadata.image.by_id
        assignment = group.assignments.get(sender.member_id, NOTHING)
        assigned = {by_id[topic_id].name for topic_id, _ in assignment.assigned if topic_id in by_id}
        hidden = frozenset(name for name in assigned.union(matches) if not sender.may_use(name))
        topics = self._metadata.image.topics
        hidden_ids = frozenset(topics[name].topic_id for name in hidden if name in topics)
        group.views[sender.member_id] = View(self._basis(group, sender.pattern, NEVER_SEARCHED), hidden, hidden_ids)
        if not before.intersection(matches) <= hidden:
            return True  # it may describe another topic now
        if hidden <= before:
            return False
        if group.epoch > group.assignment_epoch:
            return True  # the next target may be under way, with the old view
        return any(topic_id in hidden_ids for topic_id, _ in group.targets.get(sender.member_id, ()))

    def _basis(self, group: ConsumerGroup, pattern: str, topics_version: int) -> Basis:
        return Basis(pattern, group.matches.get(pattern), topics_version, self._acls_version)

    def changed(self, changes: Changes) -> None:
        """See `HeartbeatSteps.changed`. Only new and deleted topics need new searches."""
        super().changed(changes)
        if changes.acls:
            self._acls_version += 1
        count = len(self._metadata.image.topics)
        if changes.deleted or count != self._topic_count:
            self._topics_version, self._topic_count = self._topics_version + 1, count

    def unloaded(self, group: ConsumerGroup) -> None:
        super().unloaded(group)
        for search in group.searches.values():
            search.cancel()

    # -- step 2: the target assignment

    def _targets(self, group: ConsumerGroup) -> Assigning:
        by_id = self._metadata.image.by_id
        sizes = {topic: len(by_id[topic].partitions) for topic in sorted(self._topic_ids(group).values())}
        assign = ASSIGNORS[self.assignor(group)]
        before = dict(group.targets)
        readers = yield from self._readers(group)
        return (yield from assign(readers, sizes, before))

    def assignor(self, group: ConsumerGroup) -> str:
        """Return the name of the assignor of a group."""
        return group.assignor(self._config.get_list("group.consumer.assignors"))

    # -- leaving

    def _write_removal(self, group: ConsumerGroup) -> ErrorCode:
        error = self.downgrade(group) if can_downgrade(group, self._config) else TOO_LARGE
        # a group that does not fit into the one record of a classic group stays a consumer group
        return super()._write_removal(group) if error is TOO_LARGE else error

    def downgrade(self, group: ConsumerGroup) -> ErrorCode:
        """All members use the classic protocol: the group becomes a classic group again, and its members join once more."""
        new = downgraded(group, self._metadata.image, self._runtime.now.wall_ms)
        records = [*group.unwritten, *group.tombstones(), (group_key(new.group_id), group_value(new))]
        error = self._journal.write(new.group_id, records)
        if error:
            return error
        self.unloaded(group)
        self._groups[new.group_id] = new
        for member in new.members.values():
            self._rebalances.expect(new, member, member.session_timeout_ms)
        self._rebalances.prepare(new)
        return ErrorCode.NONE

    # -- timeouts

    def expect(self, group: ConsumerGroup, member_id: str) -> None:
        """See `HeartbeatSteps.expect`. Classic members choose their session timeouts."""
        classic = group.members[member_id].classic
        if classic is None:
            super().expect(group, member_id)
        else:
            self._sessions.expect(group.group_id, member_id, classic.session_timeout_ms)

    def _forget(self, group_id: str, member_id: str) -> None:
        super()._forget(group_id, member_id)
        self.steps.forget(group_id, member_id)


def _as_super_user(_topic: str) -> bool:
    return True


def _check_pattern(pattern: str) -> None:
    try:
        patterns.check(pattern)
    except patterns.BadPattern as error:
        raise Refused(ErrorCode.INVALID_REGULAR_EXPRESSION, str(error)) from None


def _subscription(
    before: Subscription, body: ConsumerGroupHeartbeatRequest, client_host: str, client_id: str
) -> Subscription:
    """Return the data of a member. Fields that the request leaves out have not changed, but a joining member sends all its wishes."""
    names, regex = body.subscribed_topic_names, body.subscribed_topic_regex
    if body.member_epoch == JOINING:
        before = before._replace(topics=(), pattern="", assignor=None)
    return identity(before, body, client_host, client_id)._replace(
        topics=before.topics if names is None else tuple(sorted(set(names))),
        pattern=before.pattern if regex is None else regex,
        assignor=before.assignor if body.server_assignor is None else body.server_assignor,
    )


def _partitions(topics: list[messages.ConsumerGroupHeartbeatRequestTopicPartitions]) -> frozenset[TopicIdPartition]:
    return frozenset((topic.topic_id, index) for topic in topics for index in topic.partitions)


def _assignment(partitions: set[TopicIdPartition]) -> messages.Assignment:
    topics = by_topic(partitions).items()
    parts = [messages.ConsumerGroupHeartbeatResponseTopicPartitions(*item) for item in topics]
    return messages.Assignment(parts)
