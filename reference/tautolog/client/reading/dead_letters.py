"""Finds dead letters in a topic, by their place or by patterns for their fields."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase

from attrs import frozen

from tautolog.client import positions
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.reading.fetching import Gaps, TopicReader
from tautolog.common.text import count


@frozen
class LetterSelection:
    """The selected dead letters of a topic. `filters` has a pattern for each field."""

    offset: int | None
    partition: int | None
    filters: dict[str, str]
    gaps: Gaps

    def read(self, cluster: Cluster, topic: str) -> Iterator[DeadLetterRecord]:
        """Return the selected dead letters up to the current end of the topic."""
        with connect(cluster, CHANGE_MS) as link:
            wanted = () if self.partition is None else (self.partition,)
            partitions = positions.partitions_of(link, topic, wanted)
            starts, ends = positions.bounds(link, partitions, committed=True)
        if self.offset is not None:
            partitions = [partition for partition in partitions if starts[partition] <= self.offset < ends[partition]]
            if not partitions:
                raise Failed(f"topic {topic} on {cluster} has no offset {self.offset}")
            if len(partitions) > 1:
                raise InvalidInput(
                    f"{len(partitions)} partitions of {topic} have an offset {self.offset}: give --partition, too"
                )
            starts, ends = {partitions[0]: self.offset}, {partitions[0]: self.offset + 1}
        return self._between(cluster, topic, positions.by_index(starts), positions.by_index(ends))

    def _between(
        self, cluster: Cluster, topic: str, starts: dict[int, int], ends: dict[int, int]
    ) -> Iterator[DeadLetterRecord]:
        foreign = 0
        with connect(cluster, CHANGE_MS) as link:
            fetcher = TopicReader(link, topic, ends, committed=True, unreadable=self.gaps.report)
            for record in fetcher.read(starts):
                letter = DeadLetterRecord.of(record)
                if letter is None:
                    foreign += 1
                elif all(fnmatchcase(letter.field(name), pattern) for name, pattern in self.filters.items()):
                    yield letter
        if foreign:
            cluster.warn(f"skipped {count(foreign, 'record')} of {topic} without dead-letter headers")
