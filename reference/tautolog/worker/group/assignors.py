"""The arguments of an assignor. They have the attributes and the queries of aiokafka's classes, which are not public."""

from __future__ import annotations

from io import BytesIO
from typing import Any

from aiokafka.structs import BrokerMetadata, TopicPartition
from attrs import define

from tautolog.protocol.messages._base import Buffer
from tautolog.worker.connections.refusals import AnswerError


@define
class MemberSubscription:
    """What a member has said when it joined. Version 0 is the beginning of all later versions."""

    version: int
    subscription: list[str]
    user_data: bytes

    @classmethod
    def decode(cls, encoded: Buffer) -> MemberSubscription:
        reader = _Fields(encoded)
        return cls(reader.int16(), [reader.string() for _ in range(reader.int32())], reader.user_data())


@define
class MemberAssignment:
    """What the leader has given to a member."""

    version: int
    assignment: list[tuple[str, list[int]]]
    user_data: bytes

    @classmethod
    def decode(cls, encoded: Buffer) -> MemberAssignment:
        if not encoded:  # the leader has left this member out
            return cls(0, [], b"")
        reader = _Fields(encoded)
        version = reader.int16()
        topics = [(reader.string(), [reader.int32() for _ in range(reader.int32())]) for _ in range(reader.int32())]
        return cls(version, topics, reader.user_data())

    def encode(self) -> bytes:
        parts = [self.version.to_bytes(2), len(self.assignment).to_bytes(4)]
        for topic, numbers in self.assignment:
            parts += len(topic).to_bytes(2), topic.encode(), len(numbers).to_bytes(4)
            parts += (number.to_bytes(4) for number in numbers)
        return b"".join([*parts, len(self.user_data).to_bytes(4), self.user_data])

    def partitions(self) -> list[TopicPartition]:
        return [TopicPartition(topic, number) for topic, numbers in self.assignment for number in numbers]


class AssignorCluster:
    """The brokers and the topics in a response to Metadata. No topic counts as internal, because a worker may read any."""

    def __init__(self, metadata: Any) -> None:
        self._brokers = {
            broker.node_id: BrokerMetadata(broker.node_id, broker.host, broker.port, broker.rack)
            for broker in metadata.brokers
        }
        self._leaders: dict[str, dict[int, int]] = {
            topic.name: {partition.partition_index: partition.leader_id for partition in topic.partitions}
            for topic in metadata.topics
            if not topic.error_code
        }

    def brokers(self) -> set[BrokerMetadata]:
        return set(self._brokers.values())

    def broker_metadata(self, broker_id: int) -> BrokerMetadata | None:
        return self._brokers.get(broker_id)

    def topics(self, exclude_internal_topics: bool = True) -> set[str]:  # noqa: ARG002, FBT001, FBT002  # as in aiokafka
        return set(self._leaders)

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        return set(self._leaders[topic]) if topic in self._leaders else None

    def available_partitions_for_topic(self, topic: str) -> set[int] | None:
        if topic not in self._leaders:
            return None
        return {number for number, leader in self._leaders[topic].items() if leader >= 0}

    def leader_for_partition(self, partition: TopicPartition) -> int | None:
        return self._leaders.get(partition.topic, {}).get(partition.partition)

    def partitions_for_broker(self, broker_id: int) -> set[TopicPartition] | None:
        return {
            TopicPartition(topic, number)
            for topic, leaders in self._leaders.items()
            for number, leader in leaders.items()
            if leader == broker_id
        } or None


class _Fields:
    """Reads the consumer protocol. The broker has such a reader too, but the worker imports nothing of the broker."""

    def __init__(self, encoded: Buffer) -> None:
        self._stream = BytesIO(encoded)

    def int16(self) -> int:
        return int.from_bytes(self._take(2), signed=True)

    def int32(self) -> int:
        return int.from_bytes(self._take(4), signed=True)

    def string(self) -> str:
        return self._take(max(self.int16(), 0)).decode(errors="replace")

    def user_data(self) -> bytes:
        return self._take(max(self.int32(), 0))

    def _take(self, size: int) -> bytes:
        if len(taken := self._stream.read(size)) < size:
            raise AnswerError("a member of the group has sent a truncated subscription or assignment")
        return taken
