"""Tells clients the remote sizes of partitions, for which Kafka's protocol has no field.

A DescribeConfigs request for a broker that names only `CONFIG` gets one entry for each tiered partition of the cluster. As for the local
sizes of DescribeLogDirs, the client needs Describe on the cluster. Other Kafkas do not know the name, and return no entry.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from tautolog.core.metadata.image import Image
from tautolog.protocol.topic_partition import TopicPartition

CONFIG: Final = "tautolog.remote.bytes"


def entries(image: Image) -> Iterator[tuple[str, str]]:
    """Yield the names and the values."""
    for topic in image.topics.values():
        if topic.tiered:
            for index, partition in enumerate(topic.partitions):
                yield f"{CONFIG}/{topic.name}/{index}", str(partition.remote.size_bytes)


def read(found: Iterable[tuple[str, str | None]]) -> dict[TopicPartition, int]:
    """Return the sizes in such entries.

    >>> read([("tautolog.remote.bytes/events/2", "700"), ("other", None)])
    {('events', 2): 700}
    """
    matches = (
        re.fullmatch(rf"{CONFIG}/(.+)/([0-9]{{1,9}})=([0-9]{{1,19}})", f"{name}={value}") for name, value in found
    )
    return {(one[1], int(one[2])): int(one[3]) for one in matches if one}
