"""The committed offsets of a group are those in the log of its coordinator.

* A commit that succeeds has written its offsets. For a partition that its member has lost, it only repeats the offset at which it has left it.
* OffsetFetch gets the newest offset that is not in an open or aborted transaction. With `require_stable`, it waits for an open one.
  It gets a lower offset only if the partition has lost the committed records from there on.
* An offset is deleted only by a request, with its topic, or when nobody has needed it for `offsets.retention.minutes` (KIP-211).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from typing import Any, Final

from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.subscription import topics_of
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER, CommittedOffset, Group
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.records import OffsetKey, offset_key, read_offset
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.invariants.cluster.confirmations import coordinator_log
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.invariants.replicas.lost import LostRecords
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.offset_commit import OffsetCommitRequest
from tautolog.protocol.messages.offset_delete import OffsetDeleteRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_GROUPS_SINCE: Final = 8


class CommittedOffsets(Rule):
    """Compares the answers about offsets with the records."""

    requests = (OffsetCommitRequest, OffsetFetchRequest)

    def watch(self, node: Node) -> None:
        """A member with an epoch uses offsets only as their present owner. Unlike `fences`, this also sees transactions and threads."""
        groups = node.broker.groups

        def check_fetch(check: Callable[..., ErrorCode], group_id: str, member_id: str | None, epoch: int) -> ErrorCode:
            error, group = check(group_id, member_id, epoch), groups.groups.get(group_id)
            if isinstance(group, ExclusiveGroup) and member_id:
                current = group.assignments.get(member_id)
                if bool(error) == (current is not None and current.epoch == epoch):
                    text = f"group {group_id} answers the OffsetFetch of {member_id} in epoch {epoch} with {error.name}"
                    node.fail(text, Guarantee.FENCED_MEMBER)
            return error

        def check_commit(
            check: Callable[..., ErrorCode], version: int, group_id: str, epoch: int, member_id: str, *others: Any
        ) -> ErrorCode:
            error, group = check(version, group_id, epoch, member_id, *others), groups.groups.get(group_id)
            if not error and isinstance(group, ExclusiveGroup) and (current := group.assignments.get(member_id)):
                since = {**current.revoking, **current.assigned}
                for part in others[-1]:
                    if not since.get(group.unit_of(part), 0) <= epoch <= current.epoch:
                        text = (
                            f"group {group_id} accepts a commit of {member_id} from epoch {epoch}, when it was no owner"
                        )
                        node.fail(text, Guarantee.FENCED_MEMBER)
            return error

        probes.OFFSETS_CHECK_FETCH.around(groups.offsets, check_fetch)
        probes.OFFSETS_CHECK_COMMIT.around(groups.offsets, check_commit)

    def handled(self, node: Node, asked: Asked) -> None:
        """Remember the ends of the logs. An answer is checked only if they are the same later, and no topic has changed."""
        asked.notes[self] = _version(node)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """Check each partition that has no error."""
        body = asked.body
        if asked.notes[self] != _version(node):
            return
        if isinstance(body, OffsetCommitRequest):
            wanted = {
                (_topic(node, topic), part.partition_index): part.committed_offset
                for topic in body.topics
                for part in topic.partitions
            }
            for topic in answer.topics:
                for part in topic.partitions:
                    key = _topic(node, topic), part.partition_index
                    if not part.error_code and key in wanted and not _is_repeated(node, body, *key, wanted[key]):
                        _compare(node, body.group_id, *key, wanted[key], "a commit confirms")
            return
        for fetched in fetched_offsets(node, asked, answer):
            _compare(node, *fetched, "OffsetFetch gets", stable=body.require_stable)


def fetched_offsets(node: Node, asked: Asked, answer: Any) -> Iterator[tuple[str, Topic, int, int]]:
    """Yield the group, the topic, the partition and the offset of each result of OffsetFetch that has no error."""
    for group in answer.groups if asked.version >= _GROUPS_SINCE else [answer]:
        group_id = getattr(group, "group_id", asked.body.group_id)
        for named in () if group.error_code else group.topics:
            topic = _topic(node, named)
            for part in named.partitions:
                if topic is not None and not part.error_code:
                    yield group_id, topic, part.partition_index, part.committed_offset


def _version(node: Node) -> list[int]:
    ends = [replica.log.end_offset for (topic, _), replica in node.replicas.items() if topic == OFFSETS_TOPIC]
    return [node.broker.metadata.end_offset, *ends]


def _topic(node: Node, named: Any) -> Topic | None:
    image = node.broker.image
    return image.topics.get(named.name) or image.by_id.get(getattr(named, "topic_id", b""))


def _is_repeated(node: Node, body: OffsetCommitRequest, topic: Topic | None, index: int, offset: int) -> bool:
    """Whether the log shows that a member has lost this partition at this offset."""
    group, replica = node.broker.groups.groups.get(body.group_id), coordinator_log(node, OFFSETS_TOPIC, body.group_id)
    if not isinstance(group, ExclusiveGroup) or replica is None or topic is None:
        return False
    unit = group.unit_of((topic.topic_id, index))
    if group.in_use.get(unit) == body.member_id or not group.former_positions.knows(body.member_id, unit):
        return False
    key = offset_key(body.group_id, topic.name, index)
    assignment_key = group.records.assignment_record(body.group_id, body.member_id, None)[0]
    has_it, next_commit = False, None  # the first one since the member has lost the partition
    for entry in replica.entries:
        for record in entry.records:
            if record.key == assignment_key and record.value is not None:
                assignment = group.records.read_assignment(record.value)
                has_it = unit in assignment.assigned or unit in assignment.revoking
                next_commit = None if has_it else next_commit
            elif record.key == key and record.value is not None and not has_it and next_commit is None:
                next_commit = entry.base
    left_at = None if next_commit is None else stored_offset(replica, key, next_commit)[0]
    return replica.committed.compacted or (left_at is not None and left_at.offset == offset)


def _compare(
    node: Node, group_id: str, topic: Topic | None, index: int, offset: int, what: str, *, stable: bool = False
) -> None:
    replica = coordinator_log(node, OFFSETS_TOPIC, group_id)
    if replica is None or topic is None:
        return
    stored, pending = stored_offset(replica, offset_key(group_id, topic.name, index))
    right = -1 if stored is None or (any(stored.topic_id) and stored.topic_id != topic.topic_id) else stored.offset
    text = f"group {group_id}: {what} offset {offset} of {topic.name}-{index}"
    if stable and pending:
        node.fail(f"{text} as stable, but an open transaction has another one", Guarantee.ATOMIC_TRANSACTIONS)
    if offset != right and not _is_lost(node, topic, index, offset, right):
        node.fail(f"{text}, but the log has {right}", Guarantee.COMMITTED_OFFSETS)


def _is_lost(node: Node, topic: Topic, index: int, start: int, end: int) -> bool:
    """Whether a partition has lost the committed records from `start` on, so that a group must not resume at `end`."""
    history = node.observer.committed_of(topic.name, topic.topic_id, index)
    return start < end and any(entry.base == start for entry in node.observer.rule(LostRecords).lost.get(history, ()))


def stored_offset(replica: Replica, key: bytes, end: float = math.inf) -> tuple[CommittedOffset | None, bool]:
    """The valid offset with this key when the log ended at `end`, and whether an open transaction had a later one."""
    pending = False
    for entry in reversed(replica.entries):
        for record in reversed(entry.records):
            if record.key == key and entry.base < end:
                transaction = replica.transaction_at.get(entry.base)
                is_open = transaction is not None and (transaction.marker is None or transaction.marker.base >= end)
                if transaction is None or not (is_open or transaction.aborted):
                    return None if record.value is None else read_offset(record.value), pending
                pending = pending or is_open
    return None, pending


class OffsetExpiry(Rule):
    """Checks each tombstone of an offset."""

    requests = (DeleteGroupsRequest, OffsetDeleteRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._deleting: dict[Asked, list[str]] = {}

    def watch(self, node: Node) -> None:
        """Check each group that is deleted."""

        def delete(delete: Callable[[Group], ErrorCode], group: Group) -> ErrorCode:
            waits = isinstance(group, ShareGroup) or (isinstance(group, ClassicGroup) and group.pending_joins)
            asked = any(group.group_id in names for names in self._deleting.values())
            if group.offsets or getattr(group, "members", None) or (waits and not asked):
                node.fail(f"group {group.group_id} is deleted, but still needed", Guarantee.NO_EARLY_EXPIRY)
            return delete(group)

        probes.GROUPS_DELETE.around(node.broker.groups, delete)

    def received(self, node: Node, asked: Asked) -> None:  # noqa: ARG002  # any coordinator may get the request
        """A request to delete allows tombstones until it is answered."""
        body = asked.body
        self._deleting[asked] = body.groups_names if isinstance(body, DeleteGroupsRequest) else [body.group_id]

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:  # noqa: ARG002  # see `received`
        """See `received`."""
        del self._deleting[asked]

    def appending(self, replica: Replica, entry: Entry) -> None:
        """Check the tombstones in a batch of a coordinator."""
        if replica.committed.topic == OFFSETS_TOPIC:
            for record in entry.records:
                if record.key and record.value is None and isinstance(key := read_key(record.key), OffsetKey):
                    self._may_delete(replica.node, key)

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
        if key in broker.groups.offsets.open:
            node.fail(f"{what}, although an open transaction replaces it", Guarantee.NO_EARLY_EXPIRY)
        if isinstance(group, ClassicGroup) and group.members and group.state is not GroupState.STABLE:
            node.fail(f"{what} during a rebalance", Guarantee.NO_EARLY_EXPIRY)
        since_ms = committed.timestamp_ms
        if isinstance(group, ClassicGroup) and group.protocol_type and not group.members:
            since_ms = since_ms if group.state_since_ms is None else group.state_since_ms
        elif isinstance(group, ExclusiveGroup) and not group.members:
            since_ms = max(since_ms, group.assigned_ms)
        end_ms = committed.expires_ms or since_ms + 60_000 * broker.config.get_int("offsets.retention.minutes")
        if broker.now.wall_ms < end_ms:
            node.fail(f"{what} {end_ms - broker.now.wall_ms} ms before it expires", Guarantee.NO_EARLY_EXPIRY)


def _reads(group: Group, topic: str) -> bool:
    if isinstance(group, ClassicGroup):
        # During a rebalance, the subscriptions of the last generation count.
        stable = group.protocol_type == CONSUMER and group.state is GroupState.STABLE
        metadata = [member.metadata(group.protocol_name) for member in group.members.values()]
        return stable and any(topic in (topics_of(one) or ()) for one in metadata)
    if isinstance(group, StreamsGroup):
        return bool(group.members) and any(topic in part.source_topics for part in group.topology.subtopologies)
    return isinstance(group, EpochGroup) and any(topic in group.topics_of(one) for one in group.members.values())
