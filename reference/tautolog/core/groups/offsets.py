"""Committed offsets: commit, fetch, delete and expire. Share groups have none.

An offset belongs to a group, a topic and a partition. A commit must have the current generation, so a removed
member cannot change the offset of the next owner. A commit without a member and a generation is allowed only while
the group has no members. Consumers without a group subscription and administrators use this. As in Kafka, the
offset may be outside of the log.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice
from typing import Final

from tautolog.common.steps import ENTRY, RECORD, finish
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import Attempt, Backlog
from tautolog.core.coordinator.journal import Journal, partition_of
from tautolog.core.coordinator.partitioned import unlink
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER, CommittedOffset, Group
from tautolog.core.groups.offset_limits import OffsetLimits
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.records import MAX_STRING, OffsetKey, offset_key, offset_value, too_long
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

OF_TRANSACTION: Final = 0
"""The version of `check_commit` for TxnOffsetCommit 0-5."""

SENDS_EPOCHS: Final = 9
"""The first version of OffsetCommit that has member epochs and their errors."""


class Offsets:
    """The committed offsets of all groups of this broker. `groups` is the coordinator's table."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
        limits: OffsetLimits,
    ) -> None:
        self._limits = limits
        self._runtime = runtime
        self._config = config
        self._groups = groups
        self._journal = journal
        self._rebalances = rebalances
        self._metadata = metadata
        self.open = OpenOffsets()
        self._groups_of: dict[str, dict[str, None]] = {}  # the groups that have offsets of each topic
        self._ended_meanwhile: dict[tuple[int, int], list[tuple[int, bool]]] = {}  # by partition and leader epoch
        self._orphans = Backlog(runtime, "the removal of offsets", self._remove_orphans, journal.reload)

    # -- loading

    def load(self, key: OffsetKey, committed: CommittedOffset) -> None:
        """Use an offset from the log. If its record has no topic id, it belongs to the current topic with its name."""
        if committed.topic_id == ZERO_UUID and (topic := self._metadata.image.topics.get(key.topic)) is not None:
            committed = committed._replace(topic_id=topic.topic_id)
        self._learn([(key, committed)])

    def catch_up(self, index: int) -> Work:
        """End the transactions whose markers came during the load of a partition. The caller must not yield after this.

        The load may have read some of them. A second end changes nothing, because no transaction could begin meanwhile.
        """
        self.forget_former_markers()
        while ended := self._ended_meanwhile.pop((index, self._journal.epochs[index]), None):
            for producer_id, committed in ended:
                offsets = self.open.end(index, producer_id, committed=committed)
                self._learn(offsets.items())
                yield RECORD + ENTRY * len(offsets)

    def forget_former_markers(self) -> None:
        """Drop the markers that came during a load in a former leader epoch. Their producers may have begun other transactions."""
        for index, epoch in list(self._ended_meanwhile):
            if self._journal.epochs.get(index) != epoch:
                del self._ended_meanwhile[index, epoch]

    def closed(self, group: Group) -> None:
        """The coordinator has forgotten a group."""
        for topic in group.offsets:
            unlink(self._groups_of, topic, group.group_id)

    # -- commit

    def check_commit(
        self,
        version: int,
        group_id: str,
        generation: int,
        member_id: str,
        instance_id: str | None,
        partitions: Collection[TopicIdPartition],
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
        return self._check_epoch(version, group, generation, member_id, partitions)

    def still_owned(
        self, group_id: str, epoch: int, member_id: str, partitions: Iterable[TopicIdPartition]
    ) -> dict[TopicIdPartition, None]:
        """Return the partitions of a commit that the member still owns.

        With an older epoch the result is empty, because the member then repeats its whole commit.
        """
        group = self._groups.get(group_id)
        if not isinstance(group, ExclusiveGroup) or member_id not in group.assignments:
            return {}
        if epoch != group.assignments[member_id].epoch:
            return {}
        return {one: None for one in partitions if self._may_commit(group, member_id, epoch, [one])}

    def unchanged(
        self, group_id: str, epoch: int, member_id: str, positions: Iterable[tuple[Topic, int, int]]
    ) -> set[TopicIdPartition]:
        """Return the partitions that a member with its current epoch has lost, and for which it only repeats its last position.

        A position is a topic, a partition and an offset. These succeed without being checked or stored (`positions.py` says why).
        """
        group = self._groups.get(group_id)
        if not isinstance(group, ExclusiveGroup) or member_id not in group.assignments:
            return set()
        if epoch != group.assignments[member_id].epoch:
            return set()
        found: set[TopicIdPartition] = set()
        others: set[TopicIdPartition] = set()  # a request may name a partition twice
        for topic, index, offset in positions:
            partition = topic.topic_id, index
            if not group.may_commit(member_id, epoch, [partition]):
                unit, former = group.unit_of(partition), group.former_positions
                stored = self._offset(group_id, topic.name, partition)
                if offset == stored and self._may_commit(group, member_id, epoch, [partition]):
                    continue  # nobody reads the topic, and this rewinds nothing
                last = former.last(member_id, unit, partition, stored)
                (found if former.knows(member_id, unit) and offset == last else others).add(partition)
        return found - others

    def _may_commit(
        self, group: ExclusiveGroup, member_id: str, epoch: int, partitions: Iterable[TopicIdPartition]
    ) -> bool:
        """With its current epoch, a consumer may also commit for a partition that nobody in its group reads.

        That overwrites no owner's offset. Programs do it to choose where the group begins in a topic.
        """
        if isinstance(group, ConsumerGroup) and epoch == group.assignments[member_id].epoch:
            topics = self._metadata.image.by_id
            partitions = [
                partition for partition in partitions if not group.is_unread(topics[partition[0]].name, partition)
            ]
        return group.may_commit(member_id, epoch, partitions)

    def _offset(self, group_id: str, topic: str, partition: TopicIdPartition) -> int | None:
        stored = self.fetch(group_id, topic, *partition)
        return None if stored is None else stored.offset

    def _check_epoch(
        self, version: int, group: ExclusiveGroup, epoch: int, member_id: str, partitions: Collection[TopicIdPartition]
    ) -> ErrorCode:
        if member_id not in group.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        classic = group.members[member_id].classic is not None
        if OF_TRANSACTION < version < SENDS_EPOCHS and not classic:
            return ErrorCode.UNSUPPORTED_VERSION
        if self._may_commit(group, member_id, epoch, partitions):
            return ErrorCode.NONE
        self._runtime.reached.add(Situation.OLD_GENERATION)
        if classic or version == OF_TRANSACTION:
            return ErrorCode.ILLEGAL_GENERATION
        if epoch == group.assignments[member_id].epoch:
            # It has lost a partition, or the topic was created again. After STALE_MEMBER_EPOCH, librdkafka would repeat the commit
            # for ever, and complete no revocation. After this error, clients give up the commit and stay in the group.
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.STALE_MEMBER_EPOCH

    def _check_generation(
        self, group: ClassicGroup, generation: int, member_id: str, instance_id: str | None
    ) -> ErrorCode:
        """Refuse the commit of a former owner of the partitions, which would overwrite the offsets of the present one.

        A rebalance shows in the generation. A static member that was replaced has the same generation, but another member id.
        """
        if Protection.STATIC_MEMBER_FENCE in self._runtime.without and instance_id in group.static:
            member_id = group.static[instance_id]
        if Protection.GROUP_GENERATION_FENCE in self._runtime.without:
            generation = group.generation
        error = group.check_member(member_id, instance_id)
        if error:
            return error
        if generation != group.generation:
            self._runtime.reached.add(Situation.OLD_GENERATION)
            return ErrorCode.ILLEGAL_GENERATION
        # While the members join, they may still commit what they have processed. After that, the owners are open until the sync.
        if group.state is GroupState.COMPLETING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        member = group.members[member_id]
        self._rebalances.expect(group, member, member.session_timeout_ms)
        return ErrorCode.NONE

    def create_group(self, group_id: str) -> Group:
        """Return a group, and create it if necessary. As in Kafka, an offset in an open transaction is enough."""
        group = self._groups.get(group_id)
        if group is None:
            group = self._groups[group_id] = ClassicGroup(group_id)
        return group

    def commit(
        self, group_id: str, commits: dict[TopicPartition, CommittedOffset], producer: tuple[int, int] | None = None
    ) -> ErrorCode:
        """Write all these offsets or none, and then change the group (`commit_offset` in the model).

        Call `check_commit` first. With a `producer`, the group changes when its transaction is committed.
        """
        if not commits:
            return ErrorCode.NONE
        if self._groups.of_type(ShareGroup, group_id) is not None:  # a transaction that names no member is not checked
            return ErrorCode.GROUP_ID_NOT_FOUND
        # With each `--fsync`, because the mode of this node says nothing about the replicas of these partitions.
        commits = {
            (topic, index): self._limits.stamped(topic, index, new, self.fetch(group_id, topic, new.topic_id, index))
            for (topic, index), new in commits.items()
        }
        records = (
            (offset_key(group_id, topic, partition), offset_value(committed))
            for (topic, partition), committed in commits.items()
        )
        error = self._journal.write(group_id, records, producer)
        if error:
            return error
        if (group := self._groups.of_type(ExclusiveGroup, group_id)) is not None:
            for (topic, index), committed in commits.items():
                partition = committed.topic_id, index
                stored = self._offset(group_id, topic, partition)
                group.former_positions.committing(group.unit_of(partition), partition, stored)
        offsets = [(OffsetKey(group_id, topic, index), committed) for (topic, index), committed in commits.items()]
        if producer is None:
            self._replace(key for key, _ in offsets)
            self._learn(offsets)
        else:
            self.create_group(group_id)
            index = partition_of(group_id, self._journal.partitions())
            self.open.add(index, producer[0], self._journal.end_offset(group_id), offsets)
        return ErrorCode.NONE

    def _replace(self, keys: Iterable[OffsetKey]) -> None:
        if self.open:
            for key in keys:
                self.open.replace(key, self._journal.end_offset(key.group_id))

    def end_transaction(self, index: int, producer_id: int, *, committed: bool) -> None:
        """A transaction has ended in this partition of `__consumer_offsets`."""
        if index in self._journal.unread:
            self._ended_meanwhile.setdefault((index, self._journal.epochs[index]), []).append((producer_id, committed))
        else:
            self._learn(self.open.end(index, producer_id, committed=committed).items())

    def _learn(self, offsets: Iterable[tuple[OffsetKey, CommittedOffset]]) -> None:
        for key, committed in offsets:
            group = self.create_group(key.group_id)
            partitions = group.offsets.get(key.topic)
            if partitions is None:
                partitions = group.offsets[key.topic] = {}
                self._groups_of.setdefault(key.topic, {})[key.group_id] = None
            partitions[key.partition] = committed
            if self._is_orphan(committed):  # the topic was deleted before the load, or during the commit's transaction
                self._orphans.add_later((key.group_id, key.topic))

    def _is_orphan(self, committed: CommittedOffset) -> bool:
        return committed.topic_id not in self._metadata.image.by_id and committed.topic_id != ZERO_UUID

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
        if committed is None or committed.topic_id == topic_id or ZERO_UUID in {committed.topic_id, topic_id}:
            return committed
        return None

    def check_fetch(self, group_id: str, member_id: str | None, epoch: int) -> ErrorCode:
        """Return whether a member may fetch offsets. Before it has joined, it sends no id and a negative epoch."""
        group = self._groups.get(group_id)
        if not isinstance(group, ExclusiveGroup) or (member_id is None and epoch < 0):
            return ErrorCode.NONE
        current = group.assignments.get(member_id or "")
        if current is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if epoch == current.epoch:
            return ErrorCode.NONE
        is_classic = group.members[member_id or ""].classic is not None
        return ErrorCode.ILLEGAL_GENERATION if is_classic else ErrorCode.STALE_MEMBER_EPOCH

    def positions(self, group_id: str) -> Iterator[tuple[str, list[int]]]:
        """Yield the topics and partitions with committed offsets of a group, sorted."""
        group = self._groups.get(group_id)
        if group is not None:
            for topic, partitions in sorted(group.offsets.items()):
                if indexes := sorted(
                    index for index, committed in partitions.items() if not self._is_orphan(committed)
                ):
                    yield topic, indexes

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

    def delete(self, group_id: str, positions: list[TopicPartition]) -> ErrorCode:
        """Delete these offsets, also in open transactions. Call `check_delete` first."""
        group = self._groups[group_id]
        kept = [
            (topic, partition)
            for topic, partition in dict.fromkeys(positions)
            if partition in group.offsets.get(topic, {}) or OffsetKey(group_id, topic, partition) in self.open
        ]
        return self._forget(group, kept)

    def topic_deleted(self, topic: str) -> None:
        """Delete the offsets of a deleted topic, also in open transactions. A write that fails is repeated."""
        group_ids = self._groups_of.get(topic, {}) | {key.group_id: None for key in self.open.of_topic(topic)}
        self._orphans.add((group_id, topic) for group_id in group_ids)

    def _remove_orphans(self, key: tuple[str, str]) -> Attempt:
        group_id, topic = key

        def orphans(group: Group, positions: list[TopicPartition]) -> list[TopicPartition]:
            found = [position for position in positions if self._is_orphan(group.offsets[topic][position[1]])]
            chosen = [position for position in found if not has_valid_pending(OffsetKey(group_id, *position))]
            if len(chosen) < len(found):  # the transaction may be aborted
                self._orphans.add_later(key)
            return chosen

        def has_valid_pending(pending: OffsetKey) -> bool:
            """Whether a tombstone would also delete an offset of a new topic with the same name."""
            return not all(map(self._is_orphan, self.open.values_of(pending)))

        def is_open_orphan(pending: OffsetKey) -> bool:
            return pending.topic == topic and pending in self.open and not has_valid_pending(pending)

        error = yield from self.remove(group_id, orphans, topic)
        group = self._groups.get(group_id)
        if error or group is None:
            return error
        return (yield from self.remove_open(group, is_open_orphan))

    def remove(
        self,
        group_id: str,
        choose: Callable[[Group, list[TopicPartition]], list[TopicPartition]],
        only: str | None = None,
    ) -> Attempt:
        """Delete the offsets of a group that `choose` returns. It gets some at a time, of all topics or `only` of one."""
        group = self._groups.get(group_id)
        offsets = {} if group is None else group.offsets
        topics = offsets if only is None else {only: offsets.get(only, {})}
        found = ((topic, index) for topic in list(topics) for index in list(topics.get(topic, ())))
        while some := list(islice(found, self._per_slice(group_id))):
            group = self._groups.get(group_id)
            if group is None:
                break
            chosen = choose(group, [(topic, index) for topic, index in some if index in group.offsets.get(topic, ())])
            if error := self._forget(group, chosen):
                return error
            yield ENTRY * len(some) + (RECORD + len(group_id) // 64) * len(chosen) + 5 * RECORD * bool(chosen)
        return ErrorCode.NONE

    def remove_open(self, group: Group, is_chosen: Callable[[OffsetKey], bool] = lambda _: True) -> Attempt:
        """Delete the offsets of a group in open transactions. Otherwise a commit marker would bring the group back."""
        group_id = group.group_id
        found = iter(list(self.open.of_group(group_id)))
        while (some := list(islice(found, self._per_slice(group_id)))) and self._groups.get(group_id) is group:
            if error := self._forget(group, [(key.topic, key.partition) for key in some if is_chosen(key)]):
                return error
            yield (RECORD + len(group_id) // 64) * len(some) + 5 * RECORD
        return ErrorCode.NONE

    def _forget(self, group: Group, positions: list[TopicPartition]) -> ErrorCode:
        """Write tombstones in as many batches as necessary. After an error, the offsets of the earlier batches are deleted."""
        group_id, left = group.group_id, iter(positions)
        for batch in self._journal.split(group_id, ((offset_key(group_id, *position), None) for position in positions)):
            if error := self._journal.write(group_id, batch):
                return error
            deleted = list(islice(left, len(batch)))
            self._replace(OffsetKey(group_id, *position) for position in deleted)
            for topic, partition in deleted:
                partitions = group.offsets.get(topic, {})
                if partitions.pop(partition, None) is not None and not partitions:
                    del group.offsets[topic]
                    unlink(self._groups_of, topic, group_id)
        return ErrorCode.NONE

    # -- expiry

    def expired(self, group: Group, positions: list[TopicPartition]) -> list[TopicPartition]:
        """Return those of these offsets that have expired (KIP-211, `expire_offset` in the model).

        The time starts when the last member has left. It starts at the commit if this is later, or if the group no longer
        reads the topic. Offsets do not expire during a rebalance, or while a transaction replaces them.
        """
        if Protection.KIP_211_ACTIVE_GROUP_OFFSETS in self._runtime.without:
            return self._overdue(group, positions, None)
        if not group.offsets_can_expire():
            return []
        # Nobody commits in a quiet partition, so its offset can be old although a member still needs it.
        overdue = self._overdue(group, positions, group.unused_since_ms())
        return [(topic, index) for topic, index in overdue if not group.is_subscribed(topic)]

    def _overdue(self, group: Group, positions: list[TopicPartition], since_ms: int | None) -> list[TopicPartition]:
        retention_ms = self._config.get_int("offsets.retention.minutes") * 60_000
        expiry = self._runtime.clock.expiry(ExpiryCheck.OFFSETS)
        return [
            (topic, partition)
            for topic, partition in positions
            if _has_expired(group.offsets[topic][partition], expiry, since_ms, retention_ms)
            and OffsetKey(group.group_id, topic, partition) not in self.open
        ]

    def expire(self, group: Group) -> None:
        """Delete the expired offsets of one group in this step. If a write fails, the next call tries again."""
        finish(self.remove(group.group_id, self.expired))

    def _per_slice(self, group_id: str) -> int:
        return max(self._runtime.limits.offset_key_bytes // (len(group_id) + 64), 1)


def _has_expired(committed: CommittedOffset, expiry: Expiry, since_ms: int | None, retention_ms: int) -> bool:
    if committed.expires_ms is not None:
        return expiry.reaches(committed.timestamp_ms, committed.expires_ms - committed.timestamp_ms)
    unused_ms = committed.timestamp_ms if since_ms is None else max(since_ms, committed.timestamp_ms)
    return expiry.reaches(unused_ms, retention_ms)
