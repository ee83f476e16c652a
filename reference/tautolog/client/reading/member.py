"""Reads as a member of a consumer group: kafka-python takes part in the group, and a `TopicReader` reads the records."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tautolog.client.errors import Warn
from tautolog.client.reading.fetching import POLL_MS

if TYPE_CHECKING:
    from kafka import KafkaConsumer, TopicPartition


class Member:
    """Takes part in a group. The client gets partitions and commits offsets, but it reads no records: its partitions are paused."""

    def __init__(self, consumer: KafkaConsumer, topic: str, warn: Warn) -> None:
        self._warn = warn
        self._consumer = consumer
        self._topic = topic
        self._begins: dict[int, int] | None = None
        self._committed: dict[int, int] = {}
        self._assigned: list[TopicPartition] | None = None
        """The last assignment, or None during a rebalance."""
        self._taken: list[TopicPartition] | None = None

    def join(self, begins: dict[int, int]) -> None:
        """Join the group. A partition without a committed offset begins at `begins`."""
        from kafka import ConsumerRebalanceListener

        def revoked(_listener: object, _places: Any) -> None:
            self._assigned = None

        def assigned(_listener: object, partitions: Any) -> None:
            self._consumer.pause(*partitions)
            self._assigned = sorted(self._consumer.assignment())

        # the client calls these on its own thread, where nothing may block
        methods = {"on_partitions_revoked": revoked, "on_partitions_assigned": assigned}
        self._begins = begins
        self._consumer.partitions_for_topic(self._topic)  # without it, the client may assign nothing in its first round
        self._consumer.subscribe([self._topic], listener=type("Listener", (ConsumerRebalanceListener,), methods)())

    def settle(self, offsets: dict[int, int]) -> bool:
        """Take part in a rebalance, and put its result into `offsets`. Return whether the member knows its partitions."""
        if self._begins is None:
            return True
        self._consumer.poll(timeout_ms=POLL_MS if self._assigned is None else 1)
        assigned = self._assigned
        if assigned is not self._taken:
            self._taken, self._committed = assigned, {}
            offsets.clear()
            for partition in assigned or ():
                offset = self._consumer.committed(partition)
                offsets[partition.partition] = self._begins.get(partition.partition, 0) if offset is None else offset
        return assigned is not None

    def commit(self, offsets: dict[int, int]) -> None:
        """Commit the offsets that have changed."""
        from kafka import OffsetAndMetadata, TopicPartition
        from kafka.errors import CommitFailedError, RebalanceInProgressError

        changed = offsets.items() - self._committed.items()
        entries = {TopicPartition(self._topic, index): OffsetAndMetadata(offset, "", -1) for index, offset in changed}
        self._committed = dict(offsets)
        try:
            if entries:
                self._consumer.commit(entries)
        except (CommitFailedError, RebalanceInProgressError):
            self._warn("the group assigned the partitions to another member: some records may be printed again")
