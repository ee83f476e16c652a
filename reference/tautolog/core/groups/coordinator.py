"""The group coordinator: all groups of this broker.

A request goes through its API module to `joining` or `membership` (classic groups), `heartbeats` (consumer groups), `share_heartbeats`
(share groups), `streams_heartbeats` (streams groups) or `offsets` (all but share groups).
A group exists while it has members or committed offsets. Its records are in one partition of `__consumer_offsets`,
and the leader of this partition coordinates the group (see `tautolog.core.coordinator.journal`).
"""

from __future__ import annotations

from typing import Any

from tautolog.common.steps import ENTRY, RECORD, finish
from tautolog.core.channel import BrokerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import Attempt
from tautolog.core.coordinator.journal import Journal, Replay, partition_of
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.joining import Joining
from tautolog.core.groups.classic.membership import Membership
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.consumer.classic_members import ClassicMembers
from tautolog.core.groups.consumer.heartbeats import Heartbeats
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.group import Group
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.loading import Loading
from tautolog.core.groups.offset_limits import OffsetLimits
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.records import OffsetKey, group_key
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.core.groups.share.offsets import ShareOffsets
from tautolog.core.groups.share.states import ShareStates
from tautolog.core.groups.streams.heartbeats import StreamsHeartbeats
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import TimerName
from tautolog.core.share.states import States
from tautolog.core.topic_creation import TopicCreation
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class GroupCoordinator:
    """All groups of this broker."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        replicas: Replicas,
        brokers: BrokerChannel,
        topic_creation: TopicCreation,
    ) -> None:
        self._runtime = runtime
        self._config = config
        self._started = False
        self._expiry: Job | None = None
        self.journal = Journal(
            runtime, metadata, config, replicas, topic=OFFSETS_TOPIC, load=self._load, unload=self._unload
        )
        self.groups = Groups(self.journal.partitions)
        self.rebalances = Rebalances(runtime, config, self.journal)
        self.limits = OffsetLimits(runtime, metadata, config, replicas, brokers)
        self.offsets = Offsets(runtime, metadata, config, self.groups, self.journal, self.rebalances, self.limits)
        self.heartbeats = Heartbeats(runtime, metadata, config, self.groups, self.journal, self.rebalances)
        states = ShareStates(States(runtime, metadata, config, brokers), topic_creation, self.journal)
        self.share_heartbeats = ShareHeartbeats(runtime, metadata, config, self.groups, self.journal, states)
        self.share_offsets = ShareOffsets(metadata, self.groups, self.journal, self.share_heartbeats, states, brokers)
        self.streams_heartbeats = StreamsHeartbeats(
            runtime, metadata, config, self.groups, self.journal, self.rebalances, topic_creation
        )
        self._steps: dict[str, HeartbeatSteps[Any]] = {
            steps.group_class.type: steps for steps in (self.heartbeats, self.share_heartbeats, self.streams_heartbeats)
        }
        classic_members = ClassicMembers(metadata, config, self.heartbeats)
        self.joining = Joining(runtime, config, self.groups, self.journal, self.rebalances, classic_members)
        self.membership = Membership(runtime, self.groups, self.journal, self.rebalances, classic_members)

    # -- loading

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata.

        Load the groups of new partitions, and forget the offsets of deleted topics.
        """
        if not self._started:
            self._started = True
            self._check_later()
        self.journal.changed(changes)
        self.limits.changed(changes)
        self.offsets.forget_former_markers()
        for topic in changes.deleted:
            self.offsets.topic_deleted(topic.name)
        for steps in self._steps.values():
            steps.changed(changes)

    def reload(self) -> None:
        """Load all groups from the log again, because an exception may have left them half changed.

        Waiting requests get NOT_COORDINATOR, so their clients try again.
        """
        self.journal.reload()

    def _unload(self, index: int | None) -> Work:
        """Another broker coordinates the groups of this partition now: answer the waiting requests with an error.

        None means all groups, because their topic was deleted.
        """
        for group_id in self.groups.keys_in(index):
            group = self.groups.get(group_id)
            if group is not None:
                if group.state_name() in {"PreparingRebalance", "CompletingRebalance", "Reconciling"}:
                    self._runtime.reached.add(Situation.MOVED_REBALANCE)
                self._close(group, ErrorCode.NOT_COORDINATOR)
                yield _cost(group)
        yield from self.offsets.open.unload(index)

    def _load(self, index: int, replay: Replay) -> Work:
        """Coordinate the groups of a partition.

        After partitions were added to the topic, older records of a group are in another partition. If this broker also has the
        current one, their offsets count where the group has none.
        """
        loading = Loading(replay, self._runtime.without)
        yield from loading.read()
        for key, committed in loading.offsets.items():
            yield RECORD
            if partition_of(key.group_id, self.journal.partitions()) == index or self._lacks(key):
                self.offsets.load(key, committed)
            else:
                replay.skip(f"an offset of group {key.group_id[:200]!r}", "it belongs to another partition")
        for producer_id, log_offset, key, committed in loading.open:
            self.offsets.open.add(index, producer_id, log_offset, [(key, committed)])
            yield RECORD
        for group in loading.groups():
            if partition_of(group.group_id, self.journal.partitions()) == index:
                self._activate(group, replay)
            else:
                replay.skip(f"the group {group.group_id[:200]!r}", "it belongs to another partition")
            yield _cost(group)
        for _, _, key, _ in loading.open:
            if partition_of(key.group_id, self.journal.partitions()) == index:
                self.offsets.create_group(key.group_id)
            yield ENTRY
        yield from self.offsets.catch_up(index)

    def _lacks(self, key: OffsetKey) -> bool:
        """Whether this broker coordinates a group that has no such offset."""
        group = self.groups.get(key.group_id)
        known = group is not None and key.partition in group.offsets.get(key.topic, ())
        return not known and self.journal.check(key.group_id) is not ErrorCode.NOT_COORDINATOR

    def _activate(self, group: Group, replay: Replay) -> None:
        """Begin to serve a loaded group.

        Its members keep their last assignment, and must send a heartbeat before their session expires.
        """
        before = self.groups.get(group.group_id)
        if before is not None:
            group.offsets = before.offsets
        self.groups[group.group_id] = group
        if isinstance(group, EpochGroup):
            if problem := group.repair():
                replay.skip(f"a part of the {group.type} group {group.group_id[:200]!r}", problem)
            self._steps[group.type].loaded(group)
        elif isinstance(group, ClassicGroup):
            for member in group.members.values():
                self.rebalances.expect(group, member, member.session_timeout_ms)
            if len(group.members) > self._config.get_int("group.max.size") or (group.members and not group.leader_id):
                self.rebalances.prepare(group)

    # -- deleting

    def delete(self, group_id: str) -> ErrorCode:
        """Delete a group without members, and its offsets, in this step."""
        return finish(self.deleting(group_id))

    def deleting(self, group_id: str) -> Attempt:
        """Delete a group as `delete` does, but in slices. Meanwhile the group refuses all requests, so that it stays empty."""
        error = self.journal.check(group_id)
        if error:
            return error
        group = self.groups.get(group_id)
        if group is None:
            return ErrorCode.GROUP_ID_NOT_FOUND
        if not group.is_empty():
            return ErrorCode.NON_EMPTY_GROUP

        def all_of_them(current: Group, positions: list[TopicPartition]) -> list[TopicPartition]:
            return positions if current is group else []

        self.journal.busy.add(group_id)
        try:
            error = yield from self.offsets.remove_open(group)
            if not error:
                error = yield from self.offsets.remove(group_id, all_of_them)
        finally:
            self.journal.busy.discard(group_id)
        if self.groups.get(group_id) is not group:
            return ErrorCode.NOT_COORDINATOR
        # a transaction may have committed offsets meanwhile
        return error or (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if group.offsets else self._delete(group))

    def _delete(self, group: Group) -> ErrorCode:
        """Delete a group that has neither members nor offsets."""
        records = group.tombstones() if isinstance(group, EpochGroup) else [(group_key(group.group_id), None)]
        error = self.journal.write_split(group.group_id, records)
        if not error:
            self._close(group, ErrorCode.UNKNOWN_MEMBER_ID)
        return error

    def _close(self, group: Group, error: ErrorCode) -> None:
        """Forget a group that was deleted or has moved. Its waiting requests get this error."""
        del self.groups[group.group_id]
        self.offsets.closed(group)
        if isinstance(group, EpochGroup):
            self._steps[group.type].unloaded(group)
        elif isinstance(group, ClassicGroup):
            self.rebalances.close(group, error)

    def _check_later(self) -> None:
        self._runtime.after(
            self._config.get_int("offsets.retention.check.interval.ms"), self._check, TimerName.OFFSET_EXPIRY
        )

    def _check(self) -> None:
        self._check_later()
        if self._expiry is None or not self._expiry.running:
            self._expiry = self._runtime.slices.start("the expiry of offsets", self._expiring(), self.reload)

    def _expiring(self) -> Work:
        """Delete expired offsets and empty groups. If a write fails, the journal reports it, and the next round tries again.

        Share groups stay until somebody deletes them, because they have a state. A group also waits for the offsets of an
        open transaction (KAFKA-19163).
        """
        for group_id in list(self.groups):
            yield RECORD
            if self.journal.check(group_id):
                continue
            yield from self.offsets.remove(group_id, self.offsets.expired)
            group = self.groups.get(group_id)
            waits = isinstance(group, ShareGroup) or (isinstance(group, ClassicGroup) and group.pending_joins)
            if group is not None and group.is_empty() and not group.offsets and not waits:
                if not self.journal.check(group_id) and not self.offsets.open.of_group(group_id):
                    self._delete(group)
                yield 10 * RECORD


def _cost(group: Group) -> int:
    """The cost of starting or ending the timers of a group."""
    members = len(group.members) if isinstance(group, ClassicGroup | EpochGroup) else 0
    return RECORD * (1 + members) + ENTRY * len(group.offsets)
