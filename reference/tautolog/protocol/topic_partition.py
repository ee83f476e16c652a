"""The two ways to name a partition. Both are plain tuples, because they are the keys of tables on the paths of Produce and Fetch."""

from collections.abc import Iterable
from typing import TypeAlias

TopicPartition: TypeAlias = tuple[str, int]
"""The name of a topic and the index of one of its partitions. It also names the partition of a later topic with that name."""

TopicIdPartition: TypeAlias = tuple[bytes, int]
"""The id of a topic and the index of one of its partitions. A topic that is deleted and created again has another id."""


def by_topic_name(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group the indexes of partitions by topic, in the given order."""
    topics: dict[str, list[int]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(index)
    return topics
