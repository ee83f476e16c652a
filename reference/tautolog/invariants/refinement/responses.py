"""Sees what one process of a broker tells the clients of transactions: acknowledged batches, and committed reads."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from tautolog.core.broker import Broker
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import CONTROLLERS, Peer, Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse
from tautolog.protocol.messages.produce import ProduceRequest, ProduceResponse
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import probes

_ACKS_ALL: Final = -1
_READ_COMMITTED: Final = 1


class ClientResponses:
    """Calls `acknowledged` for a transactional batch with `acks=all`, and `read` for records with `read_committed`."""

    def __init__(
        self,
        broker: Broker,
        acknowledged: Callable[[TopicPartition, Batch], None],
        read: Callable[[Partition, Buffer], None],
    ) -> None:
        self._broker = broker
        self._acknowledged = acknowledged
        self._read = read
        self._waiting: dict[object, Callable[[Any], None]] = {}
        """The function that gets the response, by the token of each open request."""
        probes.BROKER_RECEIVE.before(broker, self._receive)

    def look(self, *_: object) -> None:
        """Call this after each step, while the outbox still has its effects."""
        for effect in self._broker.outbox if self._waiting else ():
            if type(effect) is Reply:
                respond = self._waiting.pop(effect.token, None)
                if respond is not None and isinstance(effect.message, Message):
                    respond(effect.message)

    def _receive(self, _now: Instant, sender: Peer, request: Request) -> None:
        body = request.body
        if type(body) is FetchRequest and body.isolation_level == _READ_COMMITTED and sender.listener != CONTROLLERS:
            self._waiting[request.token] = self._fetched
        elif type(body) is ProduceRequest and body.transactional_id is not None and body.acks == _ACKS_ALL:
            self._waiting[request.token] = partial(self._produced, self._headers(body))

    def _name(self, name: str, topic_id: bytes) -> str:
        topic = self._broker.image.by_id.get(topic_id)
        return name if topic is None else topic.name

    def _headers(self, body: ProduceRequest) -> dict[TopicPartition, list[Batch | None]]:
        """Read the batches now, because the server uses their buffer again. None stands for invalid bytes."""
        headers: dict[TopicPartition, list[Batch | None]] = {}
        for topic in body.topic_data:
            for data in topic.partition_data:
                header = None
                with suppress(RecordsError):
                    header = parse(data.records or b"")
                headers.setdefault((self._name(topic.name, topic.topic_id), data.index), []).append(header)
        return headers

    def _produced(self, headers: dict[TopicPartition, list[Batch | None]], response: ProduceResponse) -> None:
        for topic in response.responses:
            for result in topic.partition_responses:
                topic_partition = self._name(topic.name, topic.topic_id), result.index
                # The results of one partition have the order of its batches.
                batch = headers[topic_partition].pop(0) if headers.get(topic_partition) else None
                if batch is not None and batch.is_transactional and not result.error_code:
                    self._acknowledged(topic_partition, batch)

    def _fetched(self, response: FetchResponse) -> None:
        for topic in response.responses:
            for data in topic.partitions:
                partition = self._broker.replicas.get(self._name(topic.topic, topic.topic_id), data.partition_index)
                if partition is not None and data.records:
                    self._read(partition, data.records)
