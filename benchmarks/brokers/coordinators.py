"""The loads that need a coordinator: transactions, a rebalance of KIP-848, and a share group.

Each turn begins its measurement when the coordinator works. It raises an error if the result is wrong.
"""

from __future__ import annotations

import time
from contextlib import ExitStack, closing

from confluent_kafka import Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from benchmarks.brokers import librdkafka
from benchmarks.brokers.servers import Brokers
from benchmarks.brokers.topics import Connection, new_topic, wait_for
from tautolog.experiments.systems.client import TIMEOUT_S
from tautolog.experiments.systems.harness import Meter, Work, without_preparation
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatRequestTopicPartitions,
)
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest

FIND_COORDINATOR, HEARTBEAT = (api_keys.FIND_COORDINATOR, 3), (api_keys.CONSUMER_GROUP_HEARTBEAT, 1)
STARTING = {ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR}
RETRY_S = 0.1
SHARED_PER_S = 200_000
"""The records for the share group, for each second of a turn."""


@without_preparation
def transactions(brokers: Brokers, seconds: float, meter: Meter) -> Work:
    """One producer commits transactions with 100 records of 100 bytes in 3 partitions."""
    with new_topic(brokers, 3) as topic:
        producer = Producer({"bootstrap.servers": brokers.bootstrap, "transactional.id": topic.name, "log_level": 0})
        producer.init_transactions(TIMEOUT_S)

        def commit() -> None:
            producer.begin_transaction()
            for number in range(100):
                producer.produce(topic.name, bytes(100), partition=number % 3)
            producer.commit_transaction(TIMEOUT_S)

        commit()
        with meter:
            count, began = 0, time.perf_counter()
            while (took := time.perf_counter() - began) < seconds or not count:
                commit()
                count += 1
        offsets = (1 + count) * (100 + 3)  # each partition gets a marker
        wait_for(lambda: topic.count() == offsets, TIMEOUT_S, lambda: f"{topic.count()} of {offsets} offsets exist")
    return Work(100 * count, 100 * 100 * count, figures={"transactions/s": count / took})


class Member(Connection):
    """A member of a consumer group that reads nothing. The group has the name of the topic."""

    def __init__(self, address: str, topic: str, number: int) -> None:
        super().__init__(address, topic)
        self.partitions: list[int] = []
        self._next = ConsumerGroupHeartbeatRequest(
            topic,
            f"member-{number}",
            0,
            rebalance_timeout_ms=60_000,
            subscribed_topic_names=[topic],
            topic_partitions=[],
        )

    def find_coordinator(self) -> str:
        for _ in range(int(TIMEOUT_S / RETRY_S)):
            answer = self._ask(FIND_COORDINATOR, FindCoordinatorRequest(self.queue))
            if not answer.error_code:
                return f"{answer.host}:{answer.port}"
            time.sleep(RETRY_S)
        raise TimeoutError("the group has no coordinator")

    def send_heartbeat(self) -> None:
        self._send_request(HEARTBEAT, self._next)

    def read_answer(self) -> None:
        """Accept a new assignment. The next heartbeat confirms it."""
        answer = self._answer(HEARTBEAT)
        if answer.error_code in STARTING:
            time.sleep(RETRY_S)
            return
        if answer.error_code:
            raise OSError(f"a heartbeat got the error {answer.error_code}")
        owned = None
        if answer.assignment is not None:
            topics = answer.assignment.topic_partitions
            owned = [ConsumerGroupHeartbeatRequestTopicPartitions(one.topic_id, one.partitions) for one in topics]
            self.partitions = [partition for one in topics for partition in one.partitions]
        self._next = ConsumerGroupHeartbeatRequest(
            self.queue, self._next.member_id, answer.member_epoch, topic_partitions=owned
        )


@without_preparation
def rebalance(brokers: Brokers, _seconds: float, meter: Meter) -> Work:
    """One member has 100 partitions, and 49 others join at once. It ends when all have an equal part.

    The members send heartbeats without a pause. With real consumers, the figure would show only the heartbeat interval.
    """
    with new_topic(brokers, 100) as topic, ExitStack() as stack:
        _configure_group(brokers.bootstrap, topic.name, "consumer.assignment.interval.ms", "0")
        with Member(brokers.bootstrap.partition(",")[0], topic.name, 0) as member:
            coordinator = member.find_coordinator()
        group = [stack.enter_context(Member(coordinator, topic.name, number)) for number in range(50)]
        _balance(group[:1], topic.partitions)
        with meter:
            took = _balance(group, topic.partitions)
    return Work(figures={"ms": 1000 * took})


def _balance(group: list[Member], partitions: int) -> float:
    began = time.perf_counter()
    while any(len(member.partitions) != partitions // len(group) for member in group):
        if time.perf_counter() - began > TIMEOUT_S:
            raise TimeoutError("the rebalance did not end")
        for member in group:
            member.send_heartbeat()
        for member in group:
            member.read_answer()
    assert sorted(partition for member in group for partition in member.partitions) == list(range(partitions))
    return time.perf_counter() - began


@without_preparation
def share(brokers: Brokers, seconds: float, meter: Meter) -> Work:
    """One member accepts records of 100 bytes, which are in batches of 100."""
    count = max(10_000, int(SHARED_PER_S * seconds))
    with new_topic(brokers) as topic:
        _configure_group(brokers.bootstrap, topic.name, "share.auto.offset.reset", "earliest")
        with librdkafka.Producer(brokers.bootstrap, topic.name, 100, {"batch.num.messages": "100"}) as producer:
            producer.run(count, 20_000)
        accepted = _accept(brokers.bootstrap, topic.name, count, seconds, meter)
    return Work(accepted, 100 * accepted)


def _accept(bootstrap: str, topic: str, count: int, seconds: float, meter: Meter) -> int:
    with closing(ShareConsumer({"bootstrap.servers": bootstrap, "group.id": topic, "log_level": 0})) as consumer:
        consumer.subscribe([topic])
        deadline = time.perf_counter() + seconds + TIMEOUT_S

        def poll() -> int:
            """Accept the last records, and count the next ones."""
            while not (messages := consumer.poll(0.5)):
                if time.perf_counter() > deadline:
                    raise TimeoutError("the share group did not get its records")
            assert messages[-1].delivery_count() == 1
            return len(messages)

        got = first = poll()
        with meter:
            end = time.perf_counter() + seconds
            while got < count and (got == first or time.perf_counter() < end):
                got += poll()
            consumer.commit_sync()
        return got - first


def _configure_group(bootstrap: str, group: str, name: str, value: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)
