"""Finds what the page must show for an anomaly: the record that its sentence names, and the operations that disagree about it."""

from __future__ import annotations

import re
from bisect import bisect, bisect_left
from math import inf
from operator import attrgetter
from typing import Any, NamedTuple

import attrs

from tautolog_checkers.history.events import OK
from tautolog_checkers.kafka.checks.run_events import FAILED
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.logs import PartitionLog
from tautolog_checkers.report.lanes import final_readers
from tautolog_checkers.verdict import Anomaly

_NAMED_BY_A_BROKER = re.compile(r"(\S+), offset (\d+)")
"""A record in the error of a broker. The history has this error only as text."""


@attrs.frozen
class Focus:
    """A partition or object, offsets in it (the main one first), and operations by the index of their invocations."""

    key: Any
    offsets: tuple[int, ...]
    operations: tuple[int, ...]


class Focuses:
    """Finds the focuses in one history. `kafka` is None unless it has sends and polls."""

    def __init__(self, kafka: KafkaHistory | None) -> None:
        self._kafka = kafka
        self._polls: dict[Any, _Polls] = {}

    def of(self, anomaly: Anomaly) -> Focus:
        """The focus of an anomaly. If it names only one operation, the other side of the contradiction is added."""
        kafka = self._kafka
        if kafka is not None and anomaly.name == FAILED and (named := _NAMED_BY_A_BROKER.search(anomaly.text)):
            anomaly = attrs.evolve(anomaly, key=named[1], offsets=(int(named[2]),), operations=())
        log = None if kafka is None else kafka.partitions.get(anomaly.key)
        if kafka is None or log is None:
            return Focus(anomaly.key, anomaly.offsets, anomaly.operations)
        places = [log.last[value] for value in anomaly.records if value in log.last]
        offsets = tuple(dict.fromkeys([*anomaly.offsets, *(log.offsets[place] for place in places)]))
        operations = list(anomaly.operations)
        if len(operations) < 2:
            if anomaly.key not in self._polls:
                self._polls[anomaly.key] = _Polls(kafka, anomaly.key)
            for offset in offsets[:2]:
                operations += self._polls[anomaly.key].about(offset)
            if len(set(operations)) < 2 and offsets:
                operations += _writer(log, offsets[0])
        return Focus(anomaly.key, offsets, tuple(dict.fromkeys(operations)))


class _Poll(NamedTuple):
    """The highest and the lowest offset that an operation has polled from one partition."""

    highest: float
    lowest: int
    operation: int


class _Polls:
    """The polls of one partition. A page asks about thousands of offsets, so they are sorted once.

    Only the last read of the run counts if there is one, even if it got nothing, because an earlier poll may have
    seen a record before it was lost.
    """

    def __init__(self, kafka: KafkaHistory, key: Any) -> None:
        final = final_readers(kafka.events)
        readers = [reader for reader in kafka.transactions if reader.type == OK]
        last_reads = [reader for reader in readers if reader.process in final]
        self._polls: list[_Poll] = []
        for reader in last_reads or readers:
            polled = [at for at in reader.reads.get(key, ((), ()))[0] if at is not None]
            if polled or last_reads:
                self._polls.append(_Poll(max(polled, default=-inf), min(polled, default=0), reader.index))
        self._polls.sort()
        self._widest = max((poll.highest - poll.lowest for poll in self._polls), default=0)

    def about(self, offset: int) -> list[int]:
        """The last poll that returned this offset or went past it; else the one that came nearest."""
        if not self._polls:
            return []
        highest = attrgetter("highest")
        reach = min(offset, self._polls[-1].highest)
        start = bisect_left(self._polls, reach, key=highest)
        # A poll that ends further on than this begins after the first one has ended.
        stop = bisect(self._polls, self._polls[start].highest + max(self._widest, 0), key=highest)
        nearest = min(self._polls[start:stop], key=lambda poll: (max(poll.lowest - offset, 0), -poll.operation))
        return [nearest.operation]


def _writer(log: PartitionLog, offset: int) -> list[int]:
    """The send of the record at this offset, or of the record before a hole."""
    place = bisect(log.offsets, offset) - 1
    writer = log.writers.get(log.values[place]) if place >= 0 else None
    return [] if writer is None else [writer.index]
