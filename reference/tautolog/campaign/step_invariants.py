"""Invariants that are checked in the step that can break them. The broker does not know these checks.

A broker that confirms something too early loses data only if a fault strikes in the next milliseconds. A campaign needs thousands of seeds
to meet that moment. These checks report the wrong step itself, so they need no fault:

* A group accepts a commit only from the member that has the partition (KIP-848) or its task (KIP-1071), or from a member of the
  current generation.
* A coordinator confirms a commit of offsets only when its records are below the high watermark.
* The active controller commits metadata only when a majority of the voters has synced it.

A failed check raises `BrokenInvariant` in the step, which stops the broker.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from tautolog.campaign.invariants import partition_name
from tautolog.core.broker import Broker
from tautolog.core.errors import ErrorCode
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import task
from tautolog.core.messages._base import Message
from tautolog.core.messages.offset_commit import OffsetCommitResponse
from tautolog.core.node import METADATA_FOLDER, Durable, Token
from tautolog.core.partition.partition import Partition
from tautolog.core.records.batch import batches
from tautolog.core.records.errors import RecordsError
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.steps import BrokenInvariant


def with_checked_steps(make_broker: Callable[..., Broker]) -> Callable[..., Broker]:
    """Return a function that creates the brokers of one cluster, and checks their steps."""
    disks: dict[int, SimDisk] = {}

    def make(disk: SimDisk, *arguments: Any, **options: Any) -> Broker:
        broker = make_broker(disk, *arguments, **options)
        disks[broker.node_id] = disk
        only_owners_commit(broker)
        if not broker.without:  # the run of a known bug continues until it shows the damage
            only_current_members_commit(broker)
            confirmed_offsets_are_replicated(broker)
            committed_metadata_is_synced(broker, disks)
        return broker

    return make


def only_owners_commit(broker: Broker) -> None:
    """Check each commit that this broker accepts from now on (`no_zombie_commits` in the model)."""
    offsets = broker.groups.offsets
    check_commit = offsets.check_commit

    def checked(version: int, group_id: str, epoch: int, member_id: str, *others: Any) -> ErrorCode:
        error = check_commit(version, group_id, epoch, member_id, *others)
        group = broker.groups.groups.get(group_id)
        if error or not isinstance(group, (ConsumerGroup, StreamsGroup)) or member_id not in group.assignments:
            return error
        current = group.assignments[member_id]
        for partition in others[-1]:
            owned = partition
            if isinstance(group, StreamsGroup):
                owned = task(group.configured.readers.get(partition[0], ""), partition[1])
            if owned not in current.assigned and owned not in current.revoking:
                name = partition_name(broker, partition)
                text = f"group {group_id} accepts a commit of {member_id} for {name}, which this member does not have"
                raise BrokenInvariant(broker.node_id, text, Guarantee.FENCED_MEMBER)
        return error

    vars(offsets).update(check_commit=checked)


def only_current_members_commit(broker: Broker) -> None:
    """The same for classic groups. Their coordinator knows the generation, but not the owners of the partitions."""
    offsets = broker.groups.offsets
    check_commit = offsets.check_commit

    def checked(version: int, group_id: str, generation: int, member_id: str, *others: Any) -> ErrorCode:
        error = check_commit(version, group_id, generation, member_id, *others)
        group = broker.groups.groups.get(group_id)
        if error or generation < 0 or not isinstance(group, ClassicGroup):
            return error
        if generation != group.generation or member_id not in group.members:
            text = f"group {group_id} accepts a commit of {member_id}, which is not in generation {group.generation}"
            raise BrokenInvariant(broker.node_id, text, Guarantee.FENCED_MEMBER)
        return error

    vars(offsets).update(check_commit=checked)


def confirmed_offsets_are_replicated(broker: Broker) -> None:
    """Check each answer to a commit of offsets."""
    journal = broker.groups.journal
    reply_later, reply = journal.reply, broker.reply
    written: dict[Token, tuple[Partition, int]] = {}

    def noted(names: Sequence[str], token: Token, answer: Message) -> None:
        if type(answer) is OffsetCommitResponse and names and (partition := journal.partition(names[0])):
            written[token] = partition, partition.log.end_offset
        reply_later(names, token, answer)

    def checked(token: Token, answer: Message | ErrorCode | None, after: Durable = Durable.DATA) -> None:
        if type(answer) is OffsetCommitResponse and token in written:
            partition, end_offset = written.pop(token)
            confirmed = any(not part.error_code for topic in answer.topics for part in topic.partitions)
            if confirmed and partition.high_watermark < end_offset:
                text = f"a commit is confirmed, but {partition.topic}-{partition.index} is not replicated up to {end_offset}"
                raise BrokenInvariant(broker.node_id, text, Guarantee.CONFIRMED_IS_COMMITTED)
        reply(token, answer, after)

    vars(journal).update(reply=noted)
    vars(broker).update(reply=checked)


def committed_metadata_is_synced(broker: Broker, disks: Mapping[int, SimDisk]) -> None:
    """Check each commit of metadata. `disks` has the disk of each node."""
    quorum = broker.quorum
    advance = quorum.advance_high_watermark

    def checked(high_watermark: int) -> None:
        if quorum.leader is not None:
            synced = [node for node, disk in disks.items() if node in quorum.voters and _synced(disk, high_watermark)]
            if len(synced) < quorum.voters.majority:
                text = f"the metadata below offset {high_watermark} is committed, but only the voters {synced} have synced it"
                raise BrokenInvariant(broker.node_id, text, Guarantee.METADATA_SURVIVES)
        advance(high_watermark)

    vars(quorum).update(advance_high_watermark=checked)


def _synced(disk: SimDisk, end_offset: int) -> bool:
    """Whether the metadata below this offset survives a power cut. A replaced disk counts, because the old one may have had it."""
    for path, data in disk.durable_files(METADATA_FOLDER).items():
        offset = path.rpartition("/")[2][:20]  # the start of a segment, or the end of a snapshot
        if offset.isdigit() and int(offset) >= end_offset:
            return True
        with suppress(RecordsError):  # a power cut can leave a part of a batch at the end
            if path.endswith(".log") and any(batch.next_offset >= end_offset for batch in batches(data)):
                return True
    return disk.number > 1
