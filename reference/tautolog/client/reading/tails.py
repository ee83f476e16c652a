"""Finds the offset from which a reader gets the last N records of a partition.

Offsets alone cannot tell, because markers, aborted records and compaction leave gaps. Kafka reads only forward. So the
search reads a window before the end, and then ever earlier windows of twice the width, until it has counted N records.
"""

from __future__ import annotations

from collections import deque
from typing import NoReturn

from tautolog.client import positions
from tautolog.client.errors import ClientError
from tautolog.client.link import Link
from tautolog.client.protocol import LATEST
from tautolog.client.reading.fetching import TopicReader
from tautolog.client.reading.partitions import all_offsets
from tautolog.protocol.topic_partition import TopicPartition

Offsets = dict[TopicPartition, int]


def first_to_read(
    link: Link, position: positions.Position, starts: Offsets, ends: Offsets, *, committed: bool, waits: bool = False
) -> Offsets:
    """Like `positions.resolve`, but `-N` counts the records that a reader gets. The partitions are of one topic.

    It counts back from the first open transaction, unless it `waits` for the transactions before the `ends`.
    """
    if position.kind != "tail" or not ends:
        return positions.resolve(link, position, starts, ends)
    if committed and not waits:
        stable = all_offsets(link, ends, LATEST, committed=True)
        ends = {partition: max(starts[partition], min(end, stable[partition])) for partition, end in ends.items()}
    ((topic, _), *_) = ends
    firsts = _search(
        link, topic, position.value, positions.by_index(starts), positions.by_index(ends), committed=committed
    )
    return {(topic, index): offset for index, offset in firsts.items()}


def _search(
    link: Link, topic: str, count: int, starts: dict[int, int], ends: dict[int, int], *, committed: bool
) -> dict[int, int]:
    firsts = dict(ends)
    missing = dict.fromkeys(ends, count)
    width = count
    while True:
        for index, number in missing.items():
            if firsts[index] - starts[index] <= number:  # all remaining offsets are needed, whatever they have
                firsts[index] = starts[index]
        highs = {index: first for index, first in firsts.items() if missing[index] and first > starts[index]}
        if not highs:
            return firsts
        lows = {index: max(starts[index], high - width) for index, high in highs.items()}
        last_offsets = {index: deque[int](maxlen=missing[index]) for index in highs}
        for record in TopicReader(link, topic, highs, committed=committed, unreadable=_fail).read(lows):
            last_offsets[record.partition].append(record.offset)
        for index, offsets in last_offsets.items():
            missing[index] -= len(offsets)
            firsts[index] = lows[index] if missing[index] else offsets[0]
        width *= 2


def _fail(error: ClientError) -> NoReturn:
    raise type(error)(f"the last records cannot be counted, because {error.message}; give an offset")
