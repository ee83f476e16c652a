"""The loads that need a coordinator: transactions, a rebalance of KIP-848, and a share group.

Each load begins its measurement when the coordinator works. It raises an error if the result is wrong.
"""

from __future__ import annotations

import time
from contextlib import ExitStack, closing

from confluent_kafka import Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from benchmarks import librdkafka, raw
from tautolog.core.errors import ErrorCode
from tautolog.core.messages import api_keys
from tautolog.core.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatRequestTopicPartitions,
)
from tautolog.core.messages.find_coordinator import FindCoordinatorRequest

TIMEOUT_S = 120.0
FIND_COORDINATOR, HEARTBEAT = (api_keys.FIND_COORDINATOR, 3), (api_keys.CONSUMER_GROUP_HEARTBEAT, 1)
STARTING = {ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR}
RETRY_S = 0.1


def transactions(bootstrap: str, topic: str, *, partitions: int, records: int, seconds: float) -> float:
    """One producer commits transactions with records of 100 bytes. Return the transactions in a second."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "log_level": 0})
    producer.init_transactions(TIMEOUT_S)

    def commit() -> None:
        producer.begin_transaction()
        for number in range(records):
            producer.produce(topic, bytes(100), partition=number % partitions)
        producer.commit_transaction(TIMEOUT_S)

    commit()
    count, began = 0, time.perf_counter()
    while (took := time.perf_counter() - began) < seconds:
        commit()
        count += 1
    return count / took


class Member(raw.Topic):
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


def rebalance(bootstrap: str, topic: str, *, partitions: int, members: int) -> float:
    """One member has all partitions, and the others join at once. Return the seconds until all have an equal part.

    The members send heartbeats without a pause. With real consumers, the figure would show only the heartbeat interval.
    """
    _configure_group(bootstrap, topic, "consumer.assignment.interval.ms", "0")
    with Member(bootstrap.partition(",")[0], topic, 0) as member:
        coordinator = member.find_coordinator()
    with ExitStack() as stack:
        group = [stack.enter_context(Member(coordinator, topic, number)) for number in range(members)]
        _balance(group[:1], partitions)
        return _balance(group, partitions)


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


def share(bootstrap: str, topic: str, *, count: int) -> float:
    """One member gets `count` records of 100 bytes, which are in batches of 100. Return the accepted records in a second."""
    _configure_group(bootstrap, topic, "share.auto.offset.reset", "earliest")
    settings = {"acks": "all", "batch.num.messages": "100"}
    librdkafka.produce(bootstrap, topic, size=100, seconds=0, ahead=20_000, settings=settings, count=count)
    with closing(ShareConsumer({"bootstrap.servers": bootstrap, "group.id": topic, "log_level": 0})) as consumer:
        consumer.subscribe([topic])
        deadline = time.perf_counter() + TIMEOUT_S

        def poll() -> int:
            """Accept the last records, and count the next ones."""
            while not (messages := consumer.poll(0.5)):
                if time.perf_counter() > deadline:
                    raise TimeoutError("the share group did not get its records")
            assert messages[-1].delivery_count() == 1
            return len(messages)

        got = first = poll()
        began = time.perf_counter()
        while got < count:
            got += poll()
        consumer.commit_sync()
        return (got - first) / (time.perf_counter() - began)


def _configure_group(bootstrap: str, group: str, name: str, value: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)
