"""A rebalance begins when it is needed, ends when it can, and gives each member what it should have.

A wrong step here often only delays a group, or leaves one partition without a reader, until the next rebalance repairs it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

from tautolog.core.coordinator.partitioned import partition_of
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.subscription import owned_by, read_assignment, topics_of
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import LEFT, LEFT_FOR_A_MOMENT, Assignment, MemberState
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.runtime.ports import Instant
from tautolog.core.services import Services
from tautolog.core.share.batches import name_of
from tautolog.invariants.coordinators import targets
from tautolog.invariants.coordinators.fences import HEARTBEATS, owned_in, serves, unclaimed
from tautolog.invariants.observer import Asked, Node, Observer, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.leave_group import LeaveGroupRequest
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_FORMED = GroupState.COMPLETING_REBALANCE, GroupState.STABLE


class _Before(NamedTuple):
    group: ClassicGroup
    state: GroupState
    generation: int
    leader_id: str | None
    parked: list[Any]
    owed: bool
    """Whether the request replaces a static member that has to start a rebalance."""


class ClassicRebalances(Rule):
    """Checks a classic group after each request of a member, and from time to time."""

    requests = (JoinGroupRequest, SyncGroupRequest, LeaveGroupRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._last: dict[Node, Asked] = {}
        self._generations: dict[ClassicGroup, tuple[int, dict[str, object]]] = {}
        self._replying: set[Asked] = set()

    def watch(self, node: Node) -> None:
        """Note the answers that wait for a commit, and check a group after each of its timeouts."""

        def reply(reply: Callable[..., None], names: Any, token: Any, answer: Any, **options: bool) -> None:
            reply(names, token, answer, **options)
            if token in node.asked:
                self._replying.add(node.asked[token])

        def timeout(timeout: Callable[..., None], group: ClassicGroup, *others: Any) -> None:
            timeout(group, *others)
            self._check(node, group)

        probes.JOURNAL_REPLY.around(node.broker.groups.journal, reply)
        probes.REBALANCES_EXPIRE_SESSION.around(node.broker.groups.rebalances, timeout)
        probes.REBALANCES_RESERVATION_OVER.around(node.broker.groups.rebalances, timeout)
        probes.REBALANCES_SYNC_OVERDUE.around(node.broker.groups.rebalances, timeout)
        members = probes.classic_members_of(node.broker.groups.membership)
        probes.CLASSIC_MEMBERS_JOIN.around(members, partial(_in_consumer_group, node, "join"))
        probes.CLASSIC_MEMBERS_SYNC.around(members, partial(_in_consumer_group, node, "sync"))
        probes.CLASSIC_MEMBERS_HEARTBEAT.around(members, partial(_in_consumer_group, node, "heartbeat"))

    def received(self, node: Node, asked: Asked) -> None:
        """An answer may be created while the group is half changed, so the group is checked before the next step."""
        group = node.broker.groups.groups.get(asked.body.group_id)
        if isinstance(group, ClassicGroup):
            asked.notes[self] = _Before(
                group, group.state, group.generation, group.leader_id, _parked(group), _owed(group, asked.body)
            )
            self._last[node] = asked

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:  # noqa: ARG002  # any step
        """See `received`."""
        if self._last and (asked := self._last.pop(node, None)):
            group, state, _, _, parked, _ = asked.notes[self]
            for token in parked:
                if token in node.asked and token not in _parked(group) and node.asked[token] not in self._replying:
                    node.fail(f"group {group.group_id} drops a request that waits", Guarantee.ANSWERED)
            self._check(node, group)
            if isinstance(asked.body, SyncGroupRequest) and state is not GroupState.STABLE is group.state:
                given = {one.member_id: bytes(one.assignment) for one in asked.body.assignments}
                if any(member.assignment != given.get(name, b"") for name, member in group.members.items()):
                    node.fail(f"group {group.group_id} has other assignments than its leader", Guarantee.ONE_OWNER)

    def look(self, node: Node) -> None:
        """Loads and the end of a rebalance change groups, too."""
        for group in node.broker.groups.groups.values():
            if isinstance(group, ClassicGroup):
                self._check(node, group)

    def _check(self, node: Node, group: ClassicGroup) -> None:
        if group.state is GroupState.DEAD or not serves(node.broker.groups.journal, group.group_id):
            return
        for problem in _of_classic_group(group, node.now_ms):
            node.fail(f"group {group.group_id} is {group.state.value}, but {problem}", Guarantee.PROGRESS)
        if group.state in _FORMED:
            # a static member may come back with another id and other metadata
            members: dict[str, object] = {
                one.instance_id or name: one.instance_id or one.protocols for name, one in group.members.items()
            }
            generation, earlier = self._generations.get(group, (-1, members))
            if generation == group.generation and earlier != members:
                text = f"the members of group {group.group_id} change in generation {generation}, without a rebalance"
                node.fail(text, Guarantee.PROGRESS)
            self._generations[group] = group.generation, members

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """The leader, and only the leader, gets all members. It can ask for a rebalance."""
        body, before = asked.body, asked.notes.get(self)
        if not isinstance(body, JoinGroupRequest) or answer.error_code or before is None:
            return
        group, what = before.group, f"group {body.group_id}: {answer.member_id}"
        asks = before.state is GroupState.STABLE and body.member_id == before.leader_id
        if asks and answer.generation_id == before.generation:
            node.fail(f"{what} is the leader and joins again, but gets no new generation", Guarantee.PROGRESS)
        if before.owed and answer.generation_id == before.generation:
            node.fail(
                f"{what} replaces a member that has released partitions, and nobody gets them", Guarantee.PROGRESS
            )
        if group.generation == answer.generation_id and group.state in _FORMED:
            member = group.members.get(answer.member_id)
            if member and member.protocols != [(one.name, bytes(one.metadata)) for one in body.protocols]:
                node.fail(f"{what} has a new subscription, which starts no rebalance", Guarantee.PROGRESS)
            wanted = len(group.members) if answer.leader == answer.member_id else 0
            if (len(answer.members), answer.protocol_name) != (wanted, group.protocol_name):
                text = f"{what} gets {len(answer.members)} members and the protocol {answer.protocol_name}"
                node.fail(f"{text}, not {wanted} and {group.protocol_name}", Guarantee.ONE_OWNER)


def _in_consumer_group(node: Node, name: str, call: Callable[..., Any], group: ConsumerGroup, body: Any) -> Any:
    """A classic member of a consumer group has a time limit exactly while it owes a JoinGroup or a SyncGroup."""
    answer = call(group, body)
    error, groups = getattr(answer, "error_code", answer), node.broker.groups
    member_id = answer.member_id if name == "join" else body.member_id
    owes = error == ErrorCode.REBALANCE_IN_PROGRESS or (name == "join" and not error)
    judged = (owes or (name == "sync" and not error)) and groups.groups.get(group.group_id) is group
    if judged and owes != ((group.group_id, member_id) in groups.heartbeats.steps):
        text = (
            f"after a {name} of {member_id}, group {group.group_id} has {'no' if owes else 'still a'} rebalance timeout"
        )
        node.fail(text, Guarantee.PROGRESS)
    return answer


def _owed(group: ClassicGroup, body: Any) -> bool:
    """After the first half of a cooperative rebalance, a member still names partitions that nobody has."""
    replaces = isinstance(body, JoinGroupRequest) and not body.member_id and body.group_instance_id in group.static
    if not replaces or group.state is not GroupState.STABLE or group.protocol_type != CONSUMER:
        return False
    try:
        owned = owned_by(group.members[group.static[body.group_instance_id]].metadata(group.protocol_name))
        return bool(set(owned).difference(*(read_assignment(one.assignment) for one in group.members.values())))
    except RecordsError:
        return False


def _parked(group: ClassicGroup) -> list[Any]:
    return [one.token for member in group.members.values() for one in (member.join, member.sync) if one is not None]


def _of_classic_group(group: ClassicGroup, now_ms: int) -> Iterator[str]:
    members, state = group.members.values(), group.state
    if group.static != {one.instance_id: one.member_id for one in members if one.instance_id is not None}:
        yield f"has the wrong static members {group.static}"
    if group.supporters != Counter(name for one in members for name in dict(one.protocols)):
        yield f"has the wrong counts of protocols {group.supporters}"
    if members and (group.leader_id not in group.members or len(members) not in group.supporters.values()):
        yield "has no leader or no common protocol"
    if state is GroupState.PREPARING_REBALANCE:
        if not group.initial and not group.pending_joins and all(one.join is not None for one in members):
            yield "all members have joined"
    elif bool(members) != (state in _FORMED) or any(one.join is not None for one in members):
        yield f"has {len(members)} members, or a JoinGroup that waits"
    if state is not GroupState.COMPLETING_REBALANCE and any(one.sync is not None for one in members):
        yield "a SyncGroup waits"
    if not group.pending_syncs.keys() <= group.members.keys():
        yield "waits for the SyncGroup of a former member"
    for one in members:
        if state in _FORMED and one.is_new:
            yield f"{one.member_id} still counts as new, so its session ends while it waits"
        if state is GroupState.COMPLETING_REBALANCE and one.sync is None and one.member_id not in group.pending_syncs:
            yield f"does not wait for the SyncGroup of {one.member_id}"
        if one.join is None and one.session_deadline_ms > now_ms + one.session_timeout_ms:
            yield f"the session of {one.member_id} lasts longer than its timeout"
        if state in _FORMED and group.protocol_name not in dict(one.protocols):
            yield f"{one.member_id} does not know its protocol"
    if state is GroupState.STABLE and group.protocol_type == CONSUMER and group.subscribed is not None:
        topics = {name for one in members for name in topics_of(one.metadata(group.protocol_name)) or ()}
        if topics != group.subscribed:
            yield f"takes {sorted(group.subscribed)} for its topics, not {sorted(topics)}"


class Reconciliation(Rule):
    """Checks a consumer, share or streams group after each heartbeat that succeeds."""

    requests = tuple(HEARTBEATS)

    def received(self, node: Node, asked: Asked) -> None:
        """Remember the assignment of the sender."""
        group = node.broker.groups.groups.get(asked.body.group_id)
        asked.notes[self] = group.assignments.get(asked.body.member_id) if isinstance(group, EpochGroup) else None

    def handled(self, node: Node, asked: Asked) -> None:
        """Look at the group now, because the answer may wait for a commit."""
        body, before = asked.body, asked.notes[self]
        group = node.broker.groups.groups.get(body.group_id)
        asked.notes[self] = None
        if isinstance(group, EpochGroup) and group.type == HEARTBEATS[type(body)]:
            after = group.assignments.get(body.member_id)
            problems = [*_of_indexes(group), *_of_sender(node, group, body, before, after)]
            asked.notes[self] = problems, before, after, _given_up(node, group, body.member_id)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """The member learns its epoch, and each change of its partitions."""
        body = asked.body
        if answer.error_code or asked.notes[self] is None:
            return
        problems, before, after, given_up = asked.notes[self]
        if after is not None and body.member_epoch >= 0:
            if answer.member_epoch != after.epoch:
                problems.append(f"it is told the epoch {answer.member_epoch}, not {after.epoch}")
            if isinstance(body, StreamsGroupHeartbeatRequest):
                # a thread that names its tasks also learns them again after a lost answer
                known = targets.owned_by_sender(body) if answer.active_tasks is None else targets.named_tasks(answer)
                if (set(before.assigned if before else ()) if known is None else known) != set(after.assigned):
                    problems.append("it is not told its tasks")
            else:
                told = set(before.assigned) - given_up if before and body.member_epoch else None
                if answer.assignment is not None:
                    topics = answer.assignment.topic_partitions
                    told = {(topic.topic_id, index) for topic in topics for index in topic.partitions}
                if told != set(after.assigned) - given_up:
                    problems.append("it is not told its partitions")
        if problems:
            node.fail(
                f"group {body.group_id}, after a heartbeat of {body.member_id}: {problems[0]}", Guarantee.PROGRESS
            )


def _given_up(node: Node, group: EpochGroup, member_id: str) -> set[TopicIdPartition]:
    """The partitions that a member of a consumer group still has, although it no longer subscribes to their topics."""
    member, by_id = group.members.get(member_id), node.broker.image.by_id
    if not isinstance(group, ConsumerGroup) or member is None or member.pattern:
        return set()
    assigned = group.assignments[member_id].assigned
    return {part for part in assigned if part[0] in by_id and by_id[part[0]].name not in member.topics}


def _of_indexes(group: EpochGroup) -> Iterator[str]:
    if group.topics != Counter(name for one in group.members.values() for name in set(one.topics)):
        yield f"the counts of its topics are wrong: {dict(group.topics)}"
    if not group.members.keys() == group.assignments.keys() >= group.targets.keys():
        yield "the members, the assignments and the targets do not belong together"
    static = {one.instance_id: name for name, one in group.members.items() if one.instance_id}
    if isinstance(group, ExclusiveGroup) and group.static != static:
        yield f"it has the wrong static members {group.static}"
    if isinstance(group, ConsumerGroup):
        owners = {part: name for name, one in group.assignments.items() for part in (*one.assigned, *one.revoking)}
        if group.in_use != owners:
            yield "it takes the wrong partitions for free"


def _of_sender(
    node: Node, group: EpochGroup, body: Any, before: Assignment | None, after: Assignment | None
) -> Iterator[str]:
    if body.member_epoch < 0:
        if (after and after.epoch) != (None if body.member_epoch == LEFT else LEFT_FOR_A_MOMENT):
            yield "the member has not left as it has asked"
        elif before is not None and after is not None and after.assigned != before.assigned:
            yield "the member has left for a moment, but does not keep its partitions"
        return
    if after is None:
        return
    if isinstance(group, StreamsGroup):
        yield from targets.of_streams_group(node.broker, group, body, after)
        return
    if isinstance(group, ShareGroup):
        yield from targets.of_share_group(node.broker, group, body.member_id)
    elif isinstance(group, ConsumerGroup):
        yield from targets.of_patterns(node.broker, group)
    names = body.subscribed_topic_names
    if names is not None and set(names) != set(group.members[body.member_id].topics):
        yield "the member does not get its subscription"
    steps = probes.heartbeat_steps_of(node.broker.groups)[group.type]
    if group.assignment_epoch != group.epoch:
        interval_ms = probes.HEARTBEATS_SETTING.of(steps)(group.group_id, steps.configs.assignment_interval)
        if not 0 <= node.broker.now.wall_ms - group.assigned_ms < interval_ms:
            yield "the target assignment is not computed"
    elif isinstance(group, ConsumerGroup):
        yield from _of_targets(node, group)
    if isinstance(body, ConsumerGroupHeartbeatRequest):
        yield from _of_step(group, body, before, after)


def _of_targets(node: Node, group: ConsumerGroup) -> Iterator[str]:
    topics, wanted = node.broker.image.topics, set()
    for name, member in group.members.items():
        known = [topics[one] for one in group.topics_of(member) if one in topics]
        readable = {(topic.topic_id, index) for topic in known for index in range(len(topic.partitions))}
        wanted |= readable
        if not group.targets.get(name, frozenset()) <= readable:
            yield f"the target of {name} has a partition that it does not read"
    if sorted(part for target in group.targets.values() for part in target) != sorted(wanted):
        yield "the targets do not have each partition once"


def _of_step(
    group: EpochGroup, body: ConsumerGroupHeartbeatRequest, before: Assignment | None, after: Assignment
) -> Iterator[str]:
    target, owned = group.targets.get(body.member_id, frozenset()), owned_in(body)
    if after.revoking:
        if owned is not None and owned.isdisjoint(after.revoking):
            yield "the partitions that the member has revoked are not free"
    elif after.epoch != group.assignment_epoch or not after.assigned.keys() <= target:
        yield "the member does not move towards its target"
    elif unclaimed(group, body.member_id):
        yield "the member does not get a free partition of its target"
    elif (after.state is MemberState.STABLE) != (after.assigned.keys() == target):
        yield f"the member has the wrong state {after.state.name}"
    if before is not None and after is not before and body.member_epoch > 0:
        if any(since != before.assigned.get(part, after.epoch) for part, since in after.assigned.items()):
            yield "a partition has the wrong epoch for commits"
        if after.previous_epoch != before.epoch or (after.revoking and after.epoch != before.epoch):
            yield f"the member goes from epoch {before.epoch} to {after.epoch}, after {after.previous_epoch}"


class HandOvers(Rule):
    """A coordinator keeps nothing of a partition that it has lost. It would take it for current when the partition comes back."""

    def look(self, node: Node) -> None:
        """A hand-over takes some slices."""
        for name in () if node.broker.slices.busy else foreign_states(node.broker):
            node.fail(f"it keeps a state of {name}, but is not its coordinator any more", Guarantee.RESTORED)


def foreign_states(broker: Services) -> Iterator[str]:
    """The groups, transactional ids and share-partitions that a broker has in memory, but does not coordinate."""
    open_offsets = (key.group_id for key in probes.holders_of(broker.groups.offsets.open))
    for journal, names in (
        (broker.groups.journal, [*broker.groups.groups, *open_offsets]),
        (broker.transactions.journal, list(broker.transactions.transactions)),
        (broker.share_coordinator.journal, [name_of(*key) for key in probes.share_states_of(broker.share_coordinator)]),
    ):
        yield from (name for name in names if partition_of(name, journal.partitions()) not in journal.epochs)
