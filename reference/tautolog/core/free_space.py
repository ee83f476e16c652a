"""Whether the disk of a broker can take a replica. The commands and the controller both use this before they move one.

A copy that fills a disk takes the broker out of all its other partitions, so a move leaves a margin. A broker that does not tell its free
space, such as an older one, is not limited.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from copy import copy
from typing import Final

from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsResponse
from tautolog.protocol.topic_partition import TopicPartition

MOST_MARGIN_BYTES: Final = 1 << 30
"""The margin is 5 % of the disk, but not more than this."""


def sizes_of(answer: DescribeLogDirsResponse) -> dict[TopicPartition, int]:
    """The bytes of the replicas on one broker."""
    return {
        (topic.name, part.partition_index): part.partition_size
        for folder in answer.results
        for topic in folder.topics
        for part in topic.partitions
        if not part.is_future_key
    }


class FreeSpace:
    """The answers of DescribeLogDirs by broker, and the bytes that planned moves will take.

    A replica that leaves frees nothing here, because it is deleted only when its move has ended.
    """

    def __init__(self, answers: Mapping[int, DescribeLogDirsResponse]) -> None:
        self._sizes = {node_id: sizes_of(answer) for node_id, answer in answers.items()}
        self.planned: Counter[int] = Counter()
        self.usable: dict[int, int] = {}
        """The free bytes without the margin."""
        for node_id, answer in answers.items():
            working = [one for one in answer.results if not one.error_code]
            if working and all(one.usable_bytes >= 0 for one in working):
                free = (one.usable_bytes - min(one.total_bytes // 20, MOST_MARGIN_BYTES) for one in working)
                self.usable[node_id] = sum(max(0, size) for size in free)

    def lacking(self, partition: TopicPartition, node_id: int | None = None) -> int:
        """How much smaller the replica of this broker is than the largest one. Without a broker, the size of that one."""
        largest = max((sizes.get(partition, 0) for sizes in self._sizes.values()), default=0)
        return largest if node_id is None else largest - self._sizes.get(node_id, {}).get(partition, 0)

    def fits(self, partition: TopicPartition, node_id: int) -> bool:
        """Whether the broker can take this replica beside the planned ones."""
        return node_id not in self.usable or self.planned[node_id] + self.lacking(partition, node_id) <= max(
            self.usable[node_id], self.planned[node_id]
        )

    def plan(self, partition: TopicPartition, node_id: int, change: int = 1) -> None:
        """Count a new replica, or with -1 take that back."""
        self.planned[node_id] += change * self.lacking(partition, node_id)

    def after(self, replicas: Iterable[tuple[TopicPartition, int]]) -> FreeSpace:
        """Return a copy in which these new replicas are planned, too."""
        other = copy(self)
        other.planned = self.planned.copy()
        for partition, node_id in replicas:
            other.plan(partition, node_id)
        return other

    @property
    def overfull(self) -> list[int]:
        """The brokers that cannot take what is planned for them."""
        return sorted(node_id for node_id, usable in self.usable.items() if self.planned[node_id] > usable)
