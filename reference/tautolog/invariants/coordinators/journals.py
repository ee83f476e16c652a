"""A change of a group that is not in the log of its coordinator has not happened, and a refused request changes nothing.

The next change of a group often repairs such a mistake before a load would show it. So these checks wrap the calls that change a group.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.subscription import owned_by, read_assignment
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.group import Group
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.partitions import SharePartitions
from tautolog.core.groups.share.states import DELETE, INITIALIZE, Errors
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.loading import timers
from tautolog.invariants.observer import Node, Observer, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.probe import Probe

_CHANGE_OFFSETS: Final = probes.OFFSETS_COMMIT.name, probes.GROUPS_DELETE.name
_GO_ON: Final = (ErrorCode.MEMBER_ID_REQUIRED, ErrorCode.GROUP_MAX_SIZE_REACHED)
"""A JoinGroup with one of these errors may have created its group, or removed a member."""


class GroupChanges(Rule):
    """Compares a group before and after each call that may change it."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._refused: Counter[Node] = Counter()
        self._changed: set[Node] = set()

    def watch(self, node: Node) -> None:
        """See `Rule.watch`."""
        groups = node.broker.groups

        def write(write: Callable[..., ErrorCode], *arguments: Any, **options: Any) -> ErrorCode:
            error = write(*arguments, **options)
            self._refused[node] += bool(error)
            self._changed.add(node)
            return error

        def of_request(*arguments: Any) -> str:
            return str(arguments[-1].body.group_id)

        def of_group(group: Group, *_: Any) -> str:
            return group.group_id

        def changes(probe: Probe[Any, Any], owner: object, group_id: Callable[..., str]) -> None:
            probe.around(owner, partial(self._change, node, probe.name, group_id))

        changes(probes.CONSUMER_HEARTBEAT, groups.heartbeats, of_request)
        changes(probes.SHARE_HEARTBEAT, groups.share_heartbeats, of_request)
        changes(probes.STREAMS_HEARTBEAT, groups.streams_heartbeats, of_request)
        for steps in (groups.heartbeats, groups.share_heartbeats, groups.streams_heartbeats):
            changes(probes.HEARTBEATS_REMOVE, steps, of_group)
        changes(probes.SHARE_INITIALIZE, groups.share_heartbeats, of_group)
        changes(probes.SHARE_SET_PARTITIONS, groups.share_heartbeats, of_group)
        changes(probes.CLASSIC_JOIN, groups.joining, of_request)
        changes(probes.CLASSIC_SYNC, groups.membership, of_request)
        changes(probes.OFFSETS_COMMIT, groups.offsets, lambda group_id, *_: group_id)
        changes(probes.GROUPS_DELETE, groups, of_group)
        probes.JOURNAL_WRITE.around(groups.journal, write)
        probes.SHARE_STATES_CHANGE.around(
            probes.state_requests_of(groups.share_heartbeats), partial(_after_commit, node)
        )

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:  # noqa: ARG002  # any step
        """Check the timers after each write. The next request of a member may set one that is missing."""
        if node in self._changed:
            self._changed.remove(node)
            for problem in timers.of_groups(node.broker):
                node.fail(problem, Guarantee.PROGRESS)

    def _change(
        self,
        node: Node,
        name: str,
        id_of: Callable[..., str],
        call: Callable[..., Any],
        *arguments: Any,
        **options: Any,
    ) -> Any:
        groups, group_id, refused = node.broker.groups.groups, id_of(*arguments), self._refused[node]
        old = groups.get(group_id)
        if (
            name == probes.SHARE_SET_PARTITIONS.name
            and isinstance(old, ShareGroup)
            and len(old.unwritten) > probes.owed_records_of(old)
        ):
            # It is a part of `initialize`, whose other changes a refusal takes back, too.
            return call(*arguments, **options)
        before = _state(old)
        result = call(*arguments, **options)
        new, error = groups.get(group_id), getattr(result, "error_code", result)
        after, what = _state(new), f"group {group_id[:200]}"
        if error and error not in _GO_ON and error != ErrorCode.UNKNOWN_SERVER_ERROR:
            creates = old is not new and isinstance(new, ClassicGroup) and error != ErrorCode.COORDINATOR_NOT_AVAILABLE
            if not creates and (field := next((key for key in before if before[key] != after.get(key)), None)):
                text = f"{what} answers a {name.strip('_')} with {ErrorCode(error).name}, but has changed its {field}"
                node.fail(text, Guarantee.RESTORED)
        # After a join, a group that cannot become a classic one stays as it is.
        if not error and self._refused[node] > refused and not (name == "join" and isinstance(old, ConsumerGroup)):
            node.fail(f"{what} confirms a {name.strip('_')} that its log has refused", Guarantee.CONFIRMED_IS_COMMITTED)
        if old is not None and name not in _CHANGE_OFFSETS and before["offsets"] != after.get("offsets"):
            node.fail(f"{what} loses offsets by a {name}", Guarantee.COMMITTED_OFFSETS)
        if old is not None and new is not None and old is not new and (problem := _of_conversion(node, old, new)):
            node.fail(f"{what} becomes a {new.type} group, but {problem}", Guarantee.ONE_OWNER)
        self._refused[node] = refused  # the caller of this call has been told
        return result


def _after_commit(node: Node, change: Callable[..., None], api: Any, group_id: str, bodies: Any, then: Any) -> None:
    """A group coordinator changes the states of share-partitions only when its successor would know of it, and in order."""
    states, partition = (
        probes.state_requests_of(node.broker.groups.share_heartbeats),
        node.broker.groups.journal.partition(group_id),
    )
    waits = partition is not None and partition.high_watermark < partition.log.end_offset
    if probes.open_changes_of(states)[(INITIALIZE if api == DELETE else DELETE)[0], group_id]:
        node.fail(f"share group {group_id} deletes and initializes states at the same time", Guarantee.SHARED_RECORDS)

    def early(*_: Any) -> None:
        text = f"share group {group_id} changes its states before its own record is committed"
        node.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)

    def ended(errors: Errors) -> None:
        group = node.broker.groups.groups.of_type(ShareGroup, group_id)
        before = SharePartitions() if group is None else group.partitions
        then(errors)
        after = before if group is None else group.partitions
        for part in filter(errors.get, errors):
            if part in after.initialized - before.initialized or (
                api == DELETE and part[0] in before.deleting - after.deleting
            ):
                text = f"share group {group_id} takes a change of its states for done after {errors[part].name}"
                node.fail(text, Guarantee.SHARED_RECORDS)

    with probes.SHARE_STATES_SEND.replaced(states, early) if waits else nullcontext():
        change(api, group_id, bodies, ended)


def _state(group: Group | None) -> dict[str, object]:
    """A copy of what a request can change."""
    if group is None:
        return {"type": None}
    state: dict[str, object] = {"type": group.type, "offsets": {name: dict(of) for name, of in group.offsets.items()}}
    if isinstance(group, ClassicGroup):
        state["generation"] = group.generation, group.state, group.leader_id, dict(group.pending_syncs)
        state["members"] = [
            (name, one, one.protocols, one.assignment, one.session_timer, one.session_timeout_ms)
            for name, one in group.members.items()
        ]
    elif isinstance(group, EpochGroup):
        state["epochs"] = group.epoch, group.topics_hash, group.assignment_epoch, group.assigned_ms
        for name in ("members", "assignments", "targets", "matches", "static"):
            state[name] = dict(getattr(group, name, ()))
        state["share-partitions"] = group.partitions if isinstance(group, ShareGroup) else None
    return state


def _of_conversion(node: Node, old: Group, new: Group) -> str | None:
    """The members keep their partitions, and no former epoch becomes valid again."""
    if isinstance(old, ClassicGroup) and old.state is not GroupState.DEAD:
        return "the classic group is not closed"
    if isinstance(old, ConsumerGroup) and isinstance(new, ClassicGroup) and old.members and new.generation < old.epoch:
        return f"goes from epoch {old.epoch} to generation {new.generation}"
    if isinstance(old, ClassicGroup) and isinstance(new, ConsumerGroup) and old.members:
        topics = node.broker.image.topics
        sender = node.request.body.member_id if node.request else None
        # Of two members that claim a partition, only one can keep it, and this request may have removed that one.
        gone = [one for member_id, one in old.members.items() if member_id not in new.members]
        released = {
            (topics[name].topic_id, index)
            for one in gone
            for name, index in (*read_assignment(one.assignment), *owned_by(one.protocols[0][1]))
            if name in topics
        }
        for member_id in new.members:
            if member_id != sender and member_id in old.members:
                member, current = old.members[member_id], new.assignments[member_id]
                had, claimed = (
                    {
                        (topics[name].topic_id, index)
                        for name, index in partitions
                        if name in topics and 0 <= index < len(topics[name].partitions)
                    }
                    for partitions in (read_assignment(member.assignment), owned_by(member.protocols[0][1]))
                )
                keeps = had <= current.assigned.keys() <= had | claimed and claimed - released <= new.in_use.keys()
                if not keeps or current.epoch != old.generation or new.epoch < old.generation:
                    return f"{member_id} does not keep its partitions and its generation"
    return None
