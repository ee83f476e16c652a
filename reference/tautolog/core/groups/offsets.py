"""Committed offsets: commit, fetch, delete and expire. Share groups have none.

An offset belongs to a group, a topic and a partition. A commit must have the current generation, so a removed
member cannot change the offset of the next owner. A commit without a member and a generation is allowed only while
the group has no members. Consumers without a group subscription and administrators use this. As in Kafka, the
offset may be outside of the log.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import ErrorCode
from tautolog.core.groups.classic_group import ClassicGroup, GroupState
from tautolog.core.groups.consumer_member import Place
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER, CommittedOffset, Group
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.rebalances import Rebalances
from tautolog.core.groups.records import MAX_STRING, OffsetKey, group_key, offset_key, offset_value, too_long
from tautolog.core.groups.share_group import ShareGroup
from tautolog.core.groups.table import Groups
from tautolog.core.journal import Journal, partition_of
from tautolog.core.messages._base import ZERO_UUID
from tautolog.core.protections import Protection
from tautolog.core.runtime import Runtime
from tautolog.core.situations import Situation

Position = tuple[str, int]
"""A topic and one of its partitions."""

OF_TRANSACTION: Final = 0
"""The version of `check_commit` for TxnOffsetCommit 0-5."""

SENDS_EPOCHS: Final = 9
"""The first version of OffsetCommit that has member epochs and their errors."""


class Offsets:
    """The committed offsets of all groups of this broker. `groups` is the coordinator's table."""

    def __init__(
        self, runtime: Runtime, config: BrokerConfig, groups: Groups, journal: Journal, rebalances: Rebalances
    ) -> None:
        self._runtime = runtime
        self._config = config
        self._groups = groups
        self._journal = journal
        self._rebalances = rebalances
        self.open = OpenOffsets()

    # -- commit

    def check_commit(
        self,
        version: int,
        group_id: str,
        generation: int,
        member_id: str,
        instance_id: str | None,
        places: Collection[Place],
    ) -> ErrorCode:
        """Return whether this member may commit offsets of these partitions.

        `version` is the one of OffsetCommit. The first commit without a member creates the group.
        """
        if too_long(group_id):
            return ErrorCode.INVALID_GROUP_ID
        error = self._journal.check(group_id)
        if error:
            return error
        group = self._groups.get(group_id)
        if group is None:
            if generation < 0:
                return ErrorCode.NONE
            return ErrorCode.GROUP_ID_NOT_FOUND if version >= 9 else ErrorCode.ILLEGAL_GENERATION
        if isinstance(group, ShareGroup):
            return ErrorCode.GROUP_ID_NOT_FOUND
        if generation < 0 and group.is_empty():
            return ErrorCode.NONE
        if generation < 0 and not member_id and instance_id is None:
            return ErrorCode.UNKNOWN_MEMBER_ID  # a simple commit, and the group has members
        if isinstance(group, ClassicGroup):
            return self._check_generation(group, generation, member_id, instance_id)
        assert isinstance(group, ExclusiveGroup)
        return self._check_epoch(version, group, generation, member_id, places)

    def _check_epoch(
        self, version: int, group: ExclusiveGroup, epoch: int, member_id: str, places: Collection[Place]
    ) -> ErrorCode:
        if member_id not in group.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        classic = group.members[member_id].classic is not None
        if OF_TRANSACTION < version < SENDS_EPOCHS and not classic:
            return ErrorCode.UNSUPPORTED_VERSION
        if group.may_commit(member_id, epoch, places):
            return ErrorCode.NONE
        self._runtime.reached.add(Situation.OLD_GENERATION)
        return ErrorCode.ILLEGAL_GENERATION if classic or version == OF_TRANSACTION else ErrorCode.STALE_MEMBER_EPOCH

    def _check_generation(
        self, group: ClassicGroup, generation: int, member_id: str, instance_id: str | None
    ) -> ErrorCode:
        if Protection.STATIC_MEMBER_FENCE in self._runtime.without and instance_id in group.static:
            member_id = group.static[instance_id]
        error = group.check_member(member_id, instance_id)
        if error:
            return error
        if generation != group.generation and Protection.GROUP_GENERATION_FENCE not in self._runtime.without:
            self._runtime.reached.add(Situation.OLD_GENERATION)
            return ErrorCode.ILLEGAL_GENERATION
        if group.state is GroupState.COMPLETING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        member = group.members[member_id]
        self._rebalances.expect(group, member, member.session_timeout_ms)
        return ErrorCode.NONE

    def commit(
        self, group_id: str, commits: dict[Position, CommittedOffset], producer: tuple[int, int] | None = None
    ) -> ErrorCode:
        """Write all these offsets or none, and then change the group (`commit_offset` in the model).

        Call `check_commit` first. With a `producer`, the group changes when its transaction is committed.
        """
        if not commits:
            return ErrorCode.NONE
        records = [
            (offset_key(group_id, topic, partition), offset_value(committed))
            for (topic, partition), committed in commits.items()
        ]
        error = self._journal.write(group_id, records, producer)
        if error:
            return error
        offsets = [(OffsetKey(group_id, *position), committed) for position, committed in commits.items()]
        if producer is None:
            self._replace(key for key, _ in offsets)
            self._learn(offsets)
        else:
            index = partition_of(group_id, self._journal.partitions())
            self.open.add(index, producer[0], self._journal.end_offset(group_id), offsets)
        return ErrorCode.NONE

    def _replace(self, keys: Iterable[OffsetKey]) -> None:
        if self.open:
            for key in keys:
                self.open.replace(key, self._journal.end_offset(key.group_id))

    def end_transaction(self, index: int, producer_id: int, *, committed: bool) -> None:
        """A transaction has ended in this partition of `__consumer_offsets`."""
        self._learn(self.open.end(index, producer_id, committed=committed).items())

    def _learn(self, offsets: Iterable[tuple[OffsetKey, CommittedOffset]]) -> None:
        for key, committed in offsets:
            group = self._groups.get(key.group_id)
            if group is None:
                group = self._groups[key.group_id] = ClassicGroup(key.group_id)
            group.offsets.setdefault(key.topic, {})[key.partition] = committed

    def metadata_fits(self, metadata: str, *, with_expiry: bool) -> bool:
        """Return whether the client's note is short enough. Like Java, this counts UTF-16 units."""
        limit = self._config.get_int("offset.metadata.max.bytes")
        if with_expiry and len(metadata.encode()) > MAX_STRING:
            return False
        return len(metadata) <= limit and (
            metadata.isascii() or len(metadata.encode("utf-16-le", "surrogatepass")) // 2 <= limit
        )

    # -- fetch

    def fetch(self, group_id: str, topic: str, topic_id: bytes, partition: int) -> CommittedOffset | None:
        """Return the committed offset, unless it belongs to a deleted topic with the same name."""
        group = self._groups.get(group_id)
        committed = group.offsets.get(topic, {}).get(partition) if group is not None else None
        if committed is None or ZERO_UUID in {committed.topic_id, topic_id} or committed.topic_id == topic_id:
            return committed
        return None

    def check_fetch(self, group_id: str, member_id: str | None, epoch: int) -> ErrorCode:
        """Return whether a member may fetch offsets. Before it has joined, it sends no id and a negative epoch."""
        group = self._groups.get(group_id)
        if group is None or isinstance(group, ClassicGroup) or (member_id is None and epoch < 0):
            return ErrorCode.NONE
        if not isinstance(group, ExclusiveGroup):
            return ErrorCode.GROUP_ID_NOT_FOUND
        current = group.assignments.get(member_id or "")
        if current is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE if epoch == current.epoch else ErrorCode.STALE_MEMBER_EPOCH

    def positions(self, group_id: str) -> Iterator[tuple[str, list[int]]]:
        """Yield the topics and partitions with committed offsets of a group, sorted."""
        group = self._groups.get(group_id)
        if group is not None:
            for topic, partitions in sorted(group.offsets.items()):
                yield topic, sorted(partitions)

    # -- delete

    def check_delete(self, group_id: str) -> ErrorCode:
        """Return whether offsets of this group can be deleted. If the group has members, its topics must be known."""
        if not group_id:
            return ErrorCode.INVALID_GROUP_ID
        error = self._journal.check(group_id)
        if error:
            return error
        group = self._groups.get(group_id)
        if group is None or isinstance(group, ShareGroup):
            return ErrorCode.GROUP_ID_NOT_FOUND
        if isinstance(group, ClassicGroup) and not group.is_empty() and group.protocol_type != CONSUMER:
            return ErrorCode.NON_EMPTY_GROUP
        return ErrorCode.NONE

    def delete(self, group_id: str, positions: list[Position]) -> ErrorCode:
        """Delete these offsets. Call `check_delete` first."""
        group = self._groups[group_id]
        kept = [
            (topic, partition)
            for topic, partition in dict.fromkeys(positions)
            if partition in group.offsets.get(topic, {})
        ]
        return self._forget(group, kept)

    def topic_deleted(self, topic: str) -> None:
        """Delete the offsets of a deleted topic."""
        for group in self._groups.values():
            self._forget(group, [(topic, partition) for partition in group.offsets.get(topic, {})])

    def _forget(self, group: Group, positions: list[Position]) -> ErrorCode:
        if not positions:
            return ErrorCode.NONE
        records: list[tuple[bytes | None, bytes | None]] = [
            (offset_key(group.group_id, topic, partition), None) for topic, partition in positions
        ]
        error = self._journal.write(group.group_id, records)
        if not error:
            self._replace(OffsetKey(group.group_id, *position) for position in positions)
            for topic, partition in positions:
                del group.offsets[topic][partition]
                if not group.offsets[topic]:
                    del group.offsets[topic]
        return error

    # -- expiry

    def expired(self, group: Group) -> list[Position]:
        """Return the expired offsets (KIP-211).

        The time starts at the end of the last generation. It starts at the commit if the group never had members or
        no longer reads the topic. Offsets do not expire during a rebalance, or while a transaction replaces them.
        """
        from_commit = Protection.KIP_211_ACTIVE_GROUP_OFFSETS in self._runtime.without
        if not from_commit and not group.offsets_can_expire():
            return []
        since_ms = None if from_commit else group.unused_since_ms()
        retention_ms = self._config.get_int("offsets.retention.minutes") * 60_000
        now_ms = self._runtime.now.wall_ms
        return [
            (topic, partition)
            for topic, partitions in group.offsets.items()
            if from_commit or not group.is_subscribed(topic)
            for partition, committed in partitions.items()
            if now_ms >= _end_of(committed, since_ms, retention_ms)
            and OffsetKey(group.group_id, topic, partition) not in self.open
        ]

    def expire(self, group: Group) -> None:
        """Delete expired offsets (`expire_offset` in the model). If the write fails, the next call tries again."""
        self._forget(group, self.expired(group))

    def delete_group(self, group: Group) -> ErrorCode:
        """Write tombstones for a group and all of its offsets."""
        deleted = group.tombstones() if isinstance(group, EpochGroup) else [(group_key(group.group_id), None)]
        keys = [
            OffsetKey(group.group_id, topic, index) for topic, indexes in group.offsets.items() for index in indexes
        ]
        error = self._journal.write(group.group_id, [*((offset_key(*key), None) for key in keys), *deleted])
        if not error:
            self._replace(keys)
        return error


def _end_of(committed: CommittedOffset, since_ms: int | None, retention_ms: int) -> int:
    if committed.expires_ms is not None:
        return committed.expires_ms
    return (committed.timestamp_ms if since_ms is None else since_ms) + retention_ms
