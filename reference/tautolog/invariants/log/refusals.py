"""A leader does not append a batch that it must refuse for now, because the producer could not repair the result."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from tautolog.core.partition.produce.refused import KEEP_MS
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import ProduceRequest, ProduceResponse
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim.guarantees import Guarantee

_ALL: Final = -1
_TEMPORARY: Final = (
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
)

_Key: TypeAlias = tuple[int, str | bytes, int]
"""The epoch of a producer, the name or the id of a topic, and a partition."""


class Refusals(Rule):
    """The later batches of an unknown producer wait for one that was refused (KAFKA-15591). `acks=all` needs enough replicas."""

    requests = (ProduceRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._refused: dict[tuple[Node, int], dict[_Key, tuple[int, int]]] = {}
        """The refused sequence numbers of each producer id with their times, until a request may have repeated them."""

    def received(self, node: Node, asked: Asked) -> None:
        """A batch that may be appended ends the wait."""
        batches = asked.notes[self] = list(_batches(asked.body))
        for key, batch in batches:
            refused = self._refused.get((node, batch.producer_id), {}) if batch else {}
            if batch and key in refused and (_is_at_or_before(batch, refused[key][0]) or _may_know(node, key, batch)):
                del refused[key]

    def answered(self, node: Node, asked: Asked, answer: ProduceResponse) -> None:
        """In a later step, the same errors are also those of batches that were appended."""
        if asked is not node.request or any(type(one.body) is ProduceRequest for one in node.asked.values()):
            return
        parts = [part for topic in answer.responses for part in topic.partition_responses]
        for key, batch in asked.notes[self] if all(part.error_code in _TEMPORARY for part in parts) else ():
            if batch and batch.producer_id >= 0 and not _may_know(node, key, batch):
                refused = self._refused.setdefault((node, batch.producer_id), {})
                refused.setdefault(key, (batch.base_sequence, node.now_ms))

    def appending(self, replica: Replica, entry: Entry) -> None:
        """Only a batch that is appended in the step of its request is checked."""
        node, partition, batch = replica.node, replica.partition, entry.batch
        refused = self._refused.pop((node, batch.producer_id), {})
        if node.request is None or self not in node.request.notes:
            return
        for key, sent in node.request.notes[self]:
            if key[1:] not in {(partition.topic, partition.index), (partition.topic_id, partition.index)}:
                continue
            needed = replica.needed(replica.log.config)
            if node.request.body.acks == _ALL and len(partition.isr) < needed:
                text = f"a batch with acks=all is appended while only {partition.isr} are in sync, and {needed} are required"
                replica.fail(text, Guarantee.RECORDS_SURVIVE)
            if sent and sent.producer_id == batch.producer_id and key in refused and key[0] == batch.producer_epoch:
                sequence, at_ms = refused[key]
                if node.now_ms - at_ms < KEEP_MS:
                    text = f"producer {batch.producer_id} appends sequence {batch.base_sequence} before {sequence}, which was refused"
                    replica.fail(text, Guarantee.IDEMPOTENCE)


def _is_at_or_before(batch: Batch, sequence: int) -> bool:
    """Sequence numbers wrap around, so the shorter way from one to the other decides."""
    return (sequence - batch.base_sequence) % 2**31 < 2**30


def _may_know(node: Node, key: _Key, batch: Batch) -> bool:
    """Whether the log may check the sequence numbers of this producer itself. A log that is not open may have its batches."""
    _, topic, index = key
    replica = node.replica(topic, index) if isinstance(topic, str) else node.replica("", index, topic)
    return replica is None or batch.producer_id in replica.log.producers.producers


def _batches(body: ProduceRequest) -> Iterator[tuple[_Key, Batch | None]]:
    for topic in body.topic_data:
        for data in topic.partition_data:
            try:
                batch = parse(data.records or b"")
            except RecordsError:
                batch = None
            yield (batch.producer_epoch if batch else -1, topic.name or topic.topic_id, data.index), batch
