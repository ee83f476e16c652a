"""A client for one topic that sends prepared batches, so that the figures show the brokers. It checks each answer."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from tautolog.client.connection import Connection
from tautolog.client.protocol import LATEST
from tautolog.core.controller.creation import MAX_RECORDS
from tautolog.core.quorum.member import TOPIC as METADATA_TOPIC
from tautolog.local.served import Served
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
)
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build

TIMEOUT_S = 180
RETRY_S = 0.1
"""As `retry.backoff.ms`. Each try asks for the metadata of all partitions, so more tries would slow the brokers down."""
QUIET = ("--log-level", "warning")


def batch_of(count: int, size: int) -> bytes:
    """A batch of `count` records with `size` bytes."""
    return bytes(build([(None, bytes(size))] * count, timestamp=time.time_ns() // 1_000_000))


def await_true(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not after {TIMEOUT_S} s: {what}")
        time.sleep(RETRY_S)


class Client:
    """`via` is the broker that gets the requests which any broker can answer."""

    def __init__(self, served: Served, topic: str) -> None:
        self.via = 1
        self._served = served
        self._topic = topic
        self._connections: dict[int, Connection] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. The next request opens a new one."""
        while self._connections:
            self._connections.popitem()[1].close()

    def ask(self, broker: int, key: int, version: int, body: Message) -> Any:
        if broker not in self._connections:
            address = self._served.address if self._served.count == 1 else self._served.address_of(broker)
            connected = socket.create_connection(address, TIMEOUT_S)
            self._connections[broker] = Connection(connected, address[0], None, "limits")
        try:
            return self._connections[broker].ask(key, version, body)
        except OSError:
            self._connections.pop(broker).close()
            raise

    def create(self, partitions: int) -> None:
        """Create the topic, with a replica on each broker."""
        first = min(partitions, MAX_RECORDS - 1)  # the topic is a record of the same change
        body = CreateTopicsRequest([CreatableTopic(self._topic, first, self._served.count)], 1000 * TIMEOUT_S)
        check(self.ask(self.via, api_keys.CREATE_TOPICS, 5, body).topics[0].error_code)
        for count in range(first, partitions, MAX_RECORDS):
            wish = CreatePartitionsTopic(self._topic, min(count + MAX_RECORDS, partitions), None)
            more = CreatePartitionsRequest([wish], 1000 * TIMEOUT_S)
            check(self.ask(self.via, api_keys.CREATE_PARTITIONS, 2, more).results[0].error_code)

    def partitions(self) -> list[Any]:
        """The leader and the in-sync replicas of each partition."""
        body = MetadataRequest([MetadataRequestTopic(name=self._topic)], allow_auto_topic_creation=False)
        return self.ask(self.via, api_keys.METADATA, 8, body).topics[0].partitions

    def in_sync(self) -> bool:
        """Whether all replicas of all partitions are in sync."""
        return {len(partition.isr_nodes) for partition in self.partitions()} == {self._served.count}

    def controller(self) -> int:
        """The active controller."""
        topic = DescribeQuorumRequestTopicData(METADATA_TOPIC, [DescribeQuorumRequestPartitionData(0)])
        answer = self.ask(self.via, api_keys.DESCRIBE_QUORUM, 0, DescribeQuorumRequest([topic]))
        return answer.topics[0].partitions[0].leader_id

    def _produce(self, broker: int, indexes: Iterable[int], batch: bytes) -> list[Any]:
        data = TopicProduceData(self._topic, partition_data=[PartitionProduceData(index, batch) for index in indexes])
        answer = self.ask(broker, api_keys.PRODUCE, 8, ProduceRequest(None, -1, 30_000, [data]))
        return answer.responses[0].partition_responses

    def write(self, indexes: Iterable[int], batch: bytes, broker: int = 1) -> None:
        """Write a batch to each of these partitions, with one request and `acks=all`."""
        for result in self._produce(broker, indexes, batch):
            check(result.error_code)

    def write_to_all(self, count: int, batch: bytes) -> None:
        """Write a batch to each partition, and try again until its leader has acknowledged it.

        As with Kafka's producers, a request to one leader does not wait for the answer of another one.
        """
        left = set(range(count))

        def acknowledged(broker: int, indexes: list[int]) -> list[int]:
            try:
                return [result.index for result in self._produce(broker, indexes, batch) if not result.error_code]
            except ConnectionError:
                return []

        def attempt() -> bool:
            led: dict[int, list[int]] = {}
            for partition in self.partitions():
                if partition.partition_index in left and partition.leader_id > 0:
                    led.setdefault(partition.leader_id, []).append(partition.partition_index)
            with ThreadPoolExecutor(self._served.count) as pool:
                left.difference_update(*pool.map(acknowledged, led, led.values()))
            return not left

        await_true(attempt, "each partition accepts a record")

    def latencies_ms(self, going_on: Callable[[int], bool], broker: int = 1) -> list[float]:
        """Write single records to the first partition, about 1,000 in a second. Return their times, sorted.

        `going_on` gets the number of records so far.
        """
        batch, times = batch_of(1, 100), []
        while going_on(len(times)):
            began = time.perf_counter()
            self.write([0], batch, broker)
            times.append(1000 * (time.perf_counter() - began))
            time.sleep(0.001)
        return sorted(times)

    def end_offsets(self, count: int) -> list[int]:
        """The end of each partition of a single broker."""
        topic = ListOffsetsTopic(self._topic, [ListOffsetsPartition(index, -1, LATEST) for index in range(count)])
        answer = self.ask(1, api_keys.LIST_OFFSETS, 5, ListOffsetsRequest(-1, 0, [topic]))
        return [partition.offset for partition in answer.topics[0].partitions]

    def read(self, index: int, offset: int) -> Sequence[int]:
        """Fetch up to 1 MiB from a single broker, as Kafka's consumers do."""
        wanted = FetchPartition(index, fetch_offset=offset, partition_max_bytes=1 << 20)
        body = FetchRequest(max_wait_ms=0, max_bytes=1 << 20, topics=[FetchTopic(self._topic, partitions=[wanted])])
        found = self.ask(1, api_keys.FETCH, 11, body).responses[0].partitions[0]
        check(found.error_code)
        return found.records


def check(error_code: int) -> None:
    if error_code:
        raise OSError(f"the broker answers {ErrorCode(error_code).name}")
