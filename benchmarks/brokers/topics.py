"""Creates, checks and deletes the topic of a turn. It uses plain requests, because a client library would need longer to start."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from benchmarks.brokers.servers import Brokers
from tautolog.experiments.systems.client import TIMEOUT_S
from tautolog.experiments.systems.kafka import CREATE_TOPICS, FETCH, KafkaClient
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records import batch
from tautolog.protocol.records.record import batch_records

METADATA = api_keys.METADATA, 9
LAG_S = 3.0
"""With `acks=1`, the high watermark may follow the last acknowledgement a little later."""

_numbers = itertools.count(1)


def wait_for(condition: Callable[[], object], seconds: float, otherwise: Callable[[], str]) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise OSError(otherwise())
        time.sleep(0.02)


class Connection(KafkaClient):
    """A connection for requests about one topic, which it does not create."""

    def __init__(self, address: str, topic: str, size: int = 100) -> None:
        super().__init__(int(address.rpartition(":")[2]), topic, size)

    def _create(self) -> None:
        pass

    def create(self, partitions: int, replicas: int, configs: Mapping[str, str]) -> int:
        """Return the error code."""
        topic = CreatableTopic(
            self.queue, partitions, replicas, [], list(itertools.starmap(CreatableTopicConfig, configs.items()))
        )
        return self._ask(CREATE_TOPICS, CreateTopicsRequest([topic], 20_000)).topics[0].error_code

    def metadata(self) -> Any:
        return self._ask(METADATA, MetadataRequest([MetadataRequestTopic(name=self.queue)], False))  # noqa: FBT003  # no creation

    def fetch(self, partitions: Collection[int], offset: int) -> list[Any]:
        """Ask for one byte, so that the answer has only one batch."""
        wanted = [FetchPartition(index, fetch_offset=offset, partition_max_bytes=1) for index in partitions]
        request = FetchRequest(
            max_wait_ms=0, min_bytes=0, max_bytes=1, topics=[FetchTopic(self.queue, partitions=wanted)]
        )
        return self._ask(FETCH, request).responses[0].partitions


class Topic:
    def __init__(self, brokers: Brokers, name: str, partitions: int) -> None:
        self.name = name
        self.partitions = partitions
        self._brokers = brokers

    def connect(self) -> Connection:
        """Connect to the first broker."""
        return Connection(self._brokers.bootstrap.partition(",")[0], self.name)

    def _describe(self) -> tuple[dict[int, str], list[Any]]:
        """The address of each broker, and the partitions in their order."""
        with self.connect() as connection:
            answer = connection.metadata()
        addresses = {one.node_id: f"{one.host}:{one.port}" for one in answer.brokers}
        return addresses, sorted(answer.topics[0].partitions, key=lambda one: one.partition_index)

    def leader(self) -> int:
        """The broker that leads partition 0."""
        return self._describe()[1][0].leader_id

    def in_sync(self) -> bool:
        """Whether each broker has an in-sync replica of each partition."""
        return [len(one.isr_nodes) for one in self._describe()[1]] == [self._brokers.count] * self.partitions

    def end_offsets(self) -> dict[int, int]:
        """The high watermark of each partition whose leader answers."""
        addresses, partitions = self._describe()
        ends = {}
        for leader, address in addresses.items():
            if led := [one.partition_index for one in partitions if one.leader_id == leader]:
                with Connection(address, self.name) as connection:
                    found = connection.fetch(led, 0)
                ends |= {one.partition_index: one.high_watermark for one in found if not one.error_code}
        return ends

    def count(self) -> int:
        return sum(self.end_offsets().values())

    def check(self, count: int, values: Collection[bytes]) -> None:
        """Raise `OSError` unless all replicas have `count` records, and the last batch of the largest partition has such values."""
        wait_for(lambda: self.count() == count, LAG_S, lambda: f"{count} records were sent, but {self.count()} arrived")
        if not self.in_sync():
            raise OSError("a replica has fallen out of sync")
        index, end = max(self.end_offsets().items(), key=lambda item: item[1])
        addresses, partitions = self._describe()
        with Connection(addresses[partitions[index].leader_id], self.name) as connection:
            data = bytes(connection.fetch([index], end - 1)[0].records)
        last = batch.parse(data)
        if not batch.check(data, 0, last) or not {one.value for one in batch_records(data, last)} <= set(values):
            raise OSError("the last batch does not have the records that were sent")


@contextmanager
def new_topic(brokers: Brokers, partitions: int = 1) -> Iterator[Topic]:
    """A topic for this block. All its leaders answer."""
    topic = Topic(brokers, f"bench-{next(_numbers)}", partitions)

    def create() -> bool:
        with topic.connect() as connection:
            error = connection.create(partitions, brokers.count, brokers.topic_configs)
        if error and error != ErrorCode.INVALID_REPLICATION_FACTOR:  # which means that a broker has not joined yet
            raise OSError(f"the topic was not created: error {error}")
        return not error

    wait_for(create, TIMEOUT_S, lambda: "a broker of the cluster is missing")
    try:
        wait_for(
            lambda: topic.in_sync() and len(topic.end_offsets()) == partitions,
            TIMEOUT_S,
            lambda: "the new topic did not become ready",
        )
        yield topic
    finally:
        with suppress(OSError), topic.connect() as connection:  # the harness notices data that stays
            connection.delete()
