"""The group coordinator: all groups of this broker.

A request goes through its API module to `joining` or `membership` (classic groups), `heartbeats` (consumer groups), `share_heartbeats`
(share groups), `streams_heartbeats` (streams groups) or `offsets` (all but share groups).
A group exists while it has members or committed offsets. Its records are in one partition of `__consumer_offsets`,
and the leader of this partition coordinates the group (see `tautolog.core.journal`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from tautolog.core.channel import BrokerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import ErrorCode
from tautolog.core.groups.classic_group import ClassicGroup
from tautolog.core.groups.classic_members import ClassicMembers
from tautolog.core.groups.consumer_group import ConsumerGroup
from tautolog.core.groups.consumer_records import ConsumerKey
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.group import CommittedOffset, Group
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.heartbeats import Heartbeats
from tautolog.core.groups.joining import Joining
from tautolog.core.groups.membership import Membership
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.rebalances import Rebalances
from tautolog.core.groups.records import GroupKey, OffsetKey, read_group, read_key, read_offset
from tautolog.core.groups.share_group import ShareGroup
from tautolog.core.groups.share_heartbeats import ShareHeartbeats
from tautolog.core.groups.share_offsets import ShareOffsets
from tautolog.core.groups.share_records import ShareKey
from tautolog.core.groups.share_states import ShareStates
from tautolog.core.groups.streams_group import StreamsGroup
from tautolog.core.groups.streams_heartbeats import StreamsHeartbeats
from tautolog.core.groups.streams_records import StreamsKey
from tautolog.core.groups.table import Groups
from tautolog.core.journal import Journal, Replay, partition_of
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.records.errors import RecordsError
from tautolog.core.records.record import Pair
from tautolog.core.runtime import Runtime
from tautolog.core.share.states import States
from tautolog.core.situations import Situation
from tautolog.core.topic_creation import TopicCreation

_GROUP_CLASSES: Final[dict[type[ConsumerKey], type[EpochGroup]]] = {
    ConsumerKey: ConsumerGroup,
    ShareKey: ShareGroup,
    StreamsKey: StreamsGroup,
}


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
        self.groups = Groups()
        self.journal = Journal(
            runtime, metadata, config, replicas, topic=OFFSETS_TOPIC, load=self._load, unload=self._unload
        )
        self.rebalances = Rebalances(runtime, config, self.journal)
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
        self.offsets = Offsets(runtime, config, self.groups, self.journal, self.rebalances)

    # -- loading

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata.

        Load the groups of new partitions, and forget the offsets of deleted topics.
        """
        if not self._started:
            self._started = True
            self._check_later()
        for topic in changes.deleted:
            self.offsets.topic_deleted(topic.name)
        for steps in self._steps.values():
            steps.changed(changes)
        self.journal.changed(changes)

    def _unload(self, index: int | None) -> None:
        """Another broker coordinates the groups of this partition now: answer the waiting requests with an error.

        None means all groups, because their topic was deleted.
        """
        count = self.journal.partitions()
        for group in list(self.groups.values()):
            if index is not None and partition_of(group.group_id, count) != index:
                continue
            if group.state_name() in {"PreparingRebalance", "CompletingRebalance", "Reconciling"}:
                self._runtime.reached.add(Situation.MOVED_REBALANCE)
            self._close(group, ErrorCode.NOT_COORDINATOR)
        self.offsets.open.unload(index)

    def _load(self, index: int, replay: Replay) -> None:
        """Coordinate the groups of a partition.

        Loaded members keep their last assignment. They must send a heartbeat before their session expires.
        """
        groups, committed = self._decode(index, replay.latest.items())
        for key, offset in committed:
            if key.group_id not in groups:
                groups[key.group_id] = ClassicGroup(key.group_id)
            groups[key.group_id].offsets.setdefault(key.topic, {})[key.partition] = offset
        self.groups.update(groups)
        for producer_id, records in replay.open.items():
            for log_offset, raw, value in records:
                if not replay.replaced(log_offset, raw):
                    self.offsets.open.add(index, producer_id, log_offset, self._decode(index, [(raw, value)])[1])
        largest = self._config.get_int("group.max.size")
        for group in groups.values():
            if isinstance(group, EpochGroup):
                self._steps[group.type].loaded(group)
            elif isinstance(group, ClassicGroup):
                for member in group.members.values():
                    self.rebalances.expect(group, member, member.session_timeout_ms)
                if len(group.members) > largest or (group.members and group.leader_id is None):
                    self.rebalances.prepare(group)

    def _decode(
        self, index: int, records: Iterable[Pair]
    ) -> tuple[dict[str, Group], list[tuple[OffsetKey, CommittedOffset]]]:
        """Read the groups and the offsets in these records. An unreadable record is skipped and reported."""
        groups: dict[str, Group] = {}
        offsets = []
        for raw, value in records:
            try:
                key = None if raw is None or value is None else read_key(raw)
                if value is None or key is None:
                    continue
                if isinstance(key, GroupKey):
                    groups[key.group_id] = read_group(key.group_id, value)
                elif isinstance(key, ConsumerKey):
                    kind = _GROUP_CLASSES[type(key)]
                    group = groups.get(key.group_id)
                    if not isinstance(group, kind):
                        group = groups[key.group_id] = kind(key.group_id, self._runtime.without)
                    group.learn(key, value)
                else:
                    offsets.append((key, read_offset(value)))
            except RecordsError as error:
                self._runtime.report("error", f"a record in {OFFSETS_TOPIC}-{index} is passed over: {error}")
        return groups, offsets

    # -- deleting

    def delete(self, group_id: str) -> ErrorCode:
        """Delete a group without members, and its offsets."""
        error = self.journal.check(group_id)
        if error:
            return error
        group = self.groups.get(group_id)
        if group is None:
            return ErrorCode.GROUP_ID_NOT_FOUND
        if not group.is_empty():
            return ErrorCode.NON_EMPTY_GROUP
        return self._delete(group)

    def _delete(self, group: Group) -> ErrorCode:
        error = self.offsets.delete_group(group)
        if not error:
            self._close(group, ErrorCode.UNKNOWN_MEMBER_ID)
        return error

    def _close(self, group: Group, error: ErrorCode) -> None:
        """Forget a group that was deleted or has moved. Its waiting requests get this error."""
        if isinstance(group, EpochGroup):
            self._steps[group.type].unloaded(group)
        elif isinstance(group, ClassicGroup):
            self.rebalances.close(group, error)
        del self.groups[group.group_id]

    def _check_later(self) -> None:
        interval_ms = self._config.get_int("offsets.retention.check.interval.ms")
        self._runtime.timers.at(self._runtime.now.monotonic_ms + interval_ms, self._check)

    def _check(self) -> None:
        """Delete expired offsets and empty groups. Share groups stay until somebody deletes them, because they have a state."""
        for group in list(self.groups.values()):
            self.offsets.expire(group)
            waits = isinstance(group, ShareGroup) or (isinstance(group, ClassicGroup) and group.pending_joins)
            if group.is_empty() and not group.offsets and not waits:
                self._delete(group)
        self._check_later()
