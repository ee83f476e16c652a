"""Offsets by timestamp, and valid timestamps of producers."""

from __future__ import annotations

import time
from typing import Any

from conformance.batches import NOW, batch
from conformance.conversations.producing import produce
from conformance.talk import Talk, conversation
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic


def lookup(
    talk: Talk, topic: str, timestamp: int, version: int = 7, *, index: int = 0, epoch: int = -1, replica: int = -1
) -> Any:
    """Note the offset of one partition for a timestamp."""
    one = ListOffsetsPartition(index, epoch, timestamp)
    return talk.ask(ListOffsetsRequest(replica, 0, [ListOffsetsTopic(topic, [one])]), version)


@conversation
def offsets_each_version(talk: Talk) -> None:
    """Earliest and latest in every version."""
    topic = talk.topic()
    produce(talk, topic, batch(b"a", b"b", b"c"))
    for version in range(1, 12):
        lookup(talk, topic, -1, version)
        lookup(talk, topic, -2, version)


@conversation
def offsets_by_time(talk: Talk) -> None:
    """Timestamps before, at, between and after those of the records, which are not in order."""
    topic = talk.topic()
    produce(talk, topic, batch(b"a", b"b", b"c", timestamp=NOW, step=10))
    produce(talk, topic, batch(b"d", b"e", timestamp=NOW + 100, step=50))
    produce(talk, topic, batch(b"f", timestamp=NOW + 5))
    for shift in (-1, 0, 1, 10, 15, 20, 21, 100, 101, 150, 151):
        lookup(talk, topic, NOW + shift)


@conversation
def offsets_special_times(talk: Talk) -> None:
    """Maximum timestamp, earliest local offset and latest tiered offset, for a topic with records and an empty one."""
    topic, empty = talk.topic(), talk.topic("empty")
    produce(talk, topic, batch(b"a", b"b", timestamp=NOW, step=10))
    produce(talk, topic, batch(b"c", timestamp=NOW + 5))
    for name in (topic, empty):
        for special, version in ((-3, 7), (-3, 6), (-4, 8), (-5, 9), (-6, 11), (-7, 11), (-1, 7), (-2, 7), (0, 7)):
            lookup(talk, name, special, version)


@conversation
def offsets_unknown(talk: Talk) -> None:
    """Unknown topic, unknown partition, wrong epochs, the same partition twice."""
    topic = talk.topic()
    lookup(talk, "offsets-unknown-nowhere", -1)
    lookup(talk, topic, -1, index=3)
    lookup(talk, topic, -1, epoch=0)
    lookup(talk, topic, -1, epoch=4)
    twice = [ListOffsetsPartition(0, -1, -1), ListOffsetsPartition(0, -1, -2)]
    talk.ask(ListOffsetsRequest(-1, 0, [ListOffsetsTopic(topic, twice)]), 5)


@conversation
def log_append_time(talk: Talk) -> None:
    """The broker writes its time into the batch and into its answer."""
    topic = talk.topic(message_timestamp_type="LogAppendTime")
    produce(talk, topic, batch(b"a", b"b"))
    lookup(talk, topic, NOW)


@conversation
def timestamps_refused(talk: Talk) -> None:
    """A timestamp too far in the future, and one that is too old for the config of the topic."""
    topic = talk.topic()
    soon = int(time.time() * 1000)
    produce(talk, topic, batch(b"a", timestamp=soon + 7_200_000))
    produce(talk, topic, batch(b"a", timestamp=soon + 600_000))
    strict = talk.topic("strict", message_timestamp_before_max_ms="1000", message_timestamp_after_max_ms="1000")
    produce(talk, strict, batch(b"a", b"b", timestamp=soon - 60_000))
    produce(talk, strict, batch(b"a", timestamp=soon + 60_000))


@conversation
def timestamps_refused_beside_missing_keys(talk: Talk) -> None:
    """A wrong timestamp decides the error of a batch, unless its record lacks the key, too."""
    topic, future_ms = talk.topic(cleanup_policy="compact"), int(time.time() * 1000) + 7_200_000
    for keys in ((None, b"k"), (b"k", None), (None, None)):
        produce(talk, topic, batch(b"a", b"b", keys=keys, timestamp=future_ms))
