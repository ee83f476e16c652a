"""A broker confirms a change only when it is committed, and the answer leaves only when the change is durable.

A broker that answers too early loses data only if a fault strikes in the next milliseconds. These checks need no fault: they ask the
committed records and the disk.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from tautolog.core.coordinator.partitioned import partition_of
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.partition.produce.flushes import NEVER
from tautolog.core.share.batches import name_of
from tautolog.core.transactions.records import transaction_key
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Replica, Rule
from tautolog.protocol.messages import (
    add_offsets_to_txn,
    add_partitions_to_txn,
    alter_share_group_offsets,
    consumer_group_heartbeat,
    delete_groups,
    delete_share_group_offsets,
    delete_share_group_state,
    end_txn,
    init_producer_id,
    initialize_share_group_state,
    join_group,
    leave_group,
    offset_commit,
    offset_delete,
    offset_fetch,
    read_share_group_state,
    share_group_heartbeat,
    streams_group_heartbeat,
    sync_group,
    txn_offset_commit,
    write_share_group_state,
)
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.produce import ProduceRequest, ProduceResponse
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim.guarantees import Guarantee

_ALL: Final = -1
_LONGEST_ID: Final = 2**15 - 1
"""A longer transactional id has no key in the log."""

_TOPICS: Final[dict[type[Message], str]] = {
    offset_commit.OffsetCommitRequest: OFFSETS_TOPIC,
    txn_offset_commit.TxnOffsetCommitRequest: OFFSETS_TOPIC,
    offset_fetch.OffsetFetchRequest: OFFSETS_TOPIC,
    offset_delete.OffsetDeleteRequest: OFFSETS_TOPIC,
    delete_groups.DeleteGroupsRequest: OFFSETS_TOPIC,
    join_group.JoinGroupRequest: OFFSETS_TOPIC,
    sync_group.SyncGroupRequest: OFFSETS_TOPIC,
    leave_group.LeaveGroupRequest: OFFSETS_TOPIC,
    consumer_group_heartbeat.ConsumerGroupHeartbeatRequest: OFFSETS_TOPIC,
    share_group_heartbeat.ShareGroupHeartbeatRequest: OFFSETS_TOPIC,
    streams_group_heartbeat.StreamsGroupHeartbeatRequest: OFFSETS_TOPIC,
    alter_share_group_offsets.AlterShareGroupOffsetsRequest: OFFSETS_TOPIC,
    delete_share_group_offsets.DeleteShareGroupOffsetsRequest: OFFSETS_TOPIC,
    init_producer_id.InitProducerIdRequest: TRANSACTIONS_TOPIC,
    add_partitions_to_txn.AddPartitionsToTxnRequest: TRANSACTIONS_TOPIC,
    add_offsets_to_txn.AddOffsetsToTxnRequest: TRANSACTIONS_TOPIC,
    end_txn.EndTxnRequest: TRANSACTIONS_TOPIC,
    initialize_share_group_state.InitializeShareGroupStateRequest: SHARE_STATE_TOPIC,
    read_share_group_state.ReadShareGroupStateRequest: SHARE_STATE_TOPIC,
    write_share_group_state.WriteShareGroupStateRequest: SHARE_STATE_TOPIC,
    delete_share_group_state.DeleteShareGroupStateRequest: SHARE_STATE_TOPIC,
}
"""The requests whose answers depend on the log of a coordinator, and the topic of this log."""


def succeeded(answer: Message) -> bool:
    """Whether an answer has error codes, and all of them are 0."""
    codes = list(error_codes(answer))
    return bool(codes) and not any(codes)


def error_codes(message: Message) -> Iterator[int]:
    """The error codes of an answer and of its parts."""
    for name in message.__slots__:
        value = getattr(message, name)
        if name.endswith("error_code"):
            yield value
        elif type(value) is list and value and isinstance(value[0], Message):
            for part in value:
                yield from error_codes(part)


def coordinator_log(node: Node, topic: str, name: str) -> Replica | None:
    """The replica with the records of a group, a transactional id or a share-partition, if this node has one."""
    known = node.broker.image.topics.get(topic)
    return None if known is None else node.replica(topic, partition_of(name, len(known.partitions)))


def confirm(asked: Asked, replica: Replica, entry: Entry) -> None:
    """The answer to a request depends on a batch: it is committed now, and durable when the answer leaves."""
    committed = replica.update().committed
    if (
        replica.leader_epoch >= committed.since_epoch
        and not committed.has(entry)
        and entry.base >= committed.known_from
    ):
        text = f"{_name(asked)} is confirmed, but its record at offset {entry.base} is not committed"
        replica.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)
    if replica.node.always:
        asked.leaving.append(partial(_is_durable, asked, replica, entry))


def _is_durable(asked: Asked, replica: Replica, entry: Entry) -> None:
    if not replica.closed and replica.has(entry) and not replica.is_durable(entry.end):
        text = f"the answer to {_name(asked)} leaves before its record at offset {entry.base} is synced"
        replica.fail(text, Guarantee.DURABLE)


def _name(asked: Asked) -> str:
    return type(asked.body).__name__.removesuffix("Request")


def _written_replica(first: Replica, asked: Asked, sent: Entry, offset: int) -> Replica:
    """A request without topic ids may wait for its coordinator while its topic is replaced. It then writes the new one."""
    if first.closed and not any(any(topic.topic_id) for topic in asked.body.topic_data):
        successor = first.node.replica(first.committed.topic, first.committed.partition)
        if successor and (entry := successor.at(offset)) and _identity(entry.batch) == _identity(sent.batch):
            return successor
    return first


class ProducedRecords(Rule):
    """Checks the answers to Produce."""

    requests = (ProduceRequest,)

    def received(self, node: Node, asked: Asked) -> None:
        """Copy the batches, because the server uses the buffer of the records again."""
        batches: list[tuple[Replica | None, Entry | None]] = []
        for topic in asked.body.topic_data:
            for data in topic.partition_data:
                try:
                    batch = Entry(parse(data.records or b""), data.records or b"", "", 0)
                except RecordsError:
                    batch = None
                batches.append((node.replica(topic.name, data.index, topic.topic_id), batch))
        asked.notes[self] = batches

    def answered(self, node: Node, asked: Asked, answer: ProduceResponse) -> None:  # noqa: ARG002  # the replicas know their node
        """The offset in the answer has the batch of the request, and it is as safe as `acks` and `flush.messages` demand."""
        parts = [part for topic in answer.responses for part in topic.partition_responses]
        for (first, sent), part in zip(asked.notes[self], parts, strict=True):
            if part.error_code or first is None or sent is None:
                continue
            replica = _written_replica(first, asked, sent, part.base_offset)
            committed, offset = replica.update().committed, part.base_offset
            if replica.leader_epoch < committed.since_epoch or offset < committed.known_from:
                continue  # an unclean election may have replaced it
            entry = replica.at(offset) or committed.at(offset)
            if asked.body.acks != _ALL and (entry is None or not replica.leads) and asked is not replica.node.request:
                continue  # the next leader may have replaced it
            if entry is None or entry.base != offset or _identity(entry.batch) != _identity(sent.batch):
                text = f"a batch is confirmed at offset {offset}, but the log has another one there, or none"
                replica.fail(text, Guarantee.RECORDS_SURVIVE)
            if entry.batch.crc != sent.batch.crc and not committed.compacted:
                _has_same_records(replica, sent, entry)
            if asked.body.acks == _ALL:
                confirm(asked, replica, entry)
            elif replica.node.always:
                asked.leaving.append(partial(_is_durable, asked, replica, entry))
            if not replica.node.always and all(config.flush_messages == 1 for config in replica.configs):
                _is_durable(asked, replica, entry)
            elif not replica.node.always:
                _is_flushed(replica, entry)


def _is_flushed(replica: Replica, entry: Entry) -> None:
    """Fewer records than `flush.messages` are confirmed and not synced. A sync for `flush.ms` holds no answer back."""
    config = replica.log.config
    if len(replica.configs) > 1 or config.flush_ms != NEVER or entry.epoch != replica.leader_epoch or replica.closed:
        return
    if not replica.is_durable(entry.end - config.flush_messages + 1):
        text = f"offset {entry.base} is confirmed while {replica.durable_end} is not synced"
        replica.fail(f"{text}, but flush.messages is {config.flush_messages}", Guarantee.DURABLE)


def _has_same_records(replica: Replica, sent: Entry, stored: Entry) -> None:
    """The leader has compressed a batch again, or has changed its timestamp."""
    try:
        before, after = sent.records, stored.records
    except RecordsError:
        return  # a broker does not read each record, so it may store invalid ones
    skipped = 2 if stored.batch.log_append_time else 1  # the offset, and the timestamp
    if [record[skipped:] for record in before] != [record[skipped:] for record in after]:
        replica.fail(f"the records at offset {stored.base} are not those that were sent", Guarantee.READS)
    if stored.batch.max_timestamp != max(record.timestamp for record in after):
        replica.fail(f"the batch at offset {stored.base} gets a wrong max timestamp", Guarantee.READS)


def _identity(batch: Batch) -> tuple[int, ...]:
    return batch.producer_id, batch.producer_epoch, batch.base_sequence, batch.last_offset_delta


class CoordinatorAnswers(Rule):
    """A coordinator answers from its memory, which is ahead of the committed records. So a success waits for the records behind it."""

    requests = tuple(_TOPICS)

    def handled(self, node: Node, asked: Asked) -> None:
        """Remember the last record on which the answer depends."""
        topic = _TOPICS[type(asked.body)]
        asked.notes[self] = [
            (replica, entry)
            for name in _names(asked.body, topic)
            if (replica := coordinator_log(node, topic, name)) and replica.leads and replica.entries
            if (entry := _last_needed(replica, asked.body, name))
        ]

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:  # noqa: ARG002  # the replicas know their node
        """Check that the records which a successful request has written are committed."""
        if asked.notes[self] and succeeded(answer):
            for replica, entry in asked.notes[self]:
                confirm(asked, replica, entry)


def _last_needed(replica: Replica, body: Any, name: str) -> Entry | None:
    """A transaction depends only on its own state and its own offsets. Any other answer may depend on the whole log."""
    if replica.committed.topic == TRANSACTIONS_TOPIC:
        key = transaction_key(name) if len(name.encode(errors="replace")) <= _LONGEST_ID else None
        own = (entry for entry in reversed(replica.entries) if any(record.key == key for record in entry.records))
        return next(own, None)
    if isinstance(body, txn_offset_commit.TxnOffsetCommitRequest) and body.producer_id in replica.open:
        return replica.last_of.get(body.producer_id, replica.entries[-1])
    return replica.entries[-1]


def _names(body: Any, topic: str) -> list[str]:
    """The names that select the coordinators of a request."""
    if topic == SHARE_STATE_TOPIC:
        return [name_of(body.group_id, one.topic_id, part.partition) for one in body.topics for part in one.partitions]
    if topic == TRANSACTIONS_TOPIC:
        return [name for one in getattr(body, "transactions", [body]) if (name := one.transactional_id)]
    if isinstance(body, delete_groups.DeleteGroupsRequest):
        return body.groups_names
    return [one.group_id for one in getattr(body, "groups", None) or [body]]
