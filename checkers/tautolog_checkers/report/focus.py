"""Finds what the page must show for an anomaly: the record that its sentence names, and the operations that disagree about it."""

from __future__ import annotations

import re
from bisect import bisect
from math import inf
from typing import Any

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


def focus_of(anomaly: Anomaly, kafka: KafkaHistory | None) -> Focus:
    """The focus of an anomaly. If the check names only one operation, the other side of the contradiction is added."""
    if kafka is not None and anomaly.name == FAILED and (named := _NAMED_BY_A_BROKER.search(anomaly.text)):
        anomaly = attrs.evolve(anomaly, key=named[1], offsets=(int(named[2]),), operations=())
    log = None if kafka is None else kafka.partitions.get(anomaly.key)
    if kafka is None or log is None:
        return Focus(anomaly.key, anomaly.offsets, anomaly.operations)
    places = [log.last[value] for value in anomaly.records if value in log.last]
    offsets = tuple(dict.fromkeys([*anomaly.offsets, *(log.offsets[place] for place in places)]))
    operations = list(anomaly.operations)
    if len(operations) < 2:
        for offset in offsets[:2]:
            operations += _reader(kafka, anomaly.key, offset)
        if len(set(operations)) < 2 and offsets:
            operations += _writer(log, offsets[0])
    return Focus(anomaly.key, offsets, tuple(dict.fromkeys(operations)))


def _reader(kafka: KafkaHistory, key: Any, offset: int) -> list[int]:
    """The last poll that returned this offset or went past it; else the one that came nearest.

    The last read of the run is preferred, even if it got nothing, because an earlier poll may have seen a record before it was lost.
    """
    final = final_readers(kafka.events)
    ranks: list[tuple[bool, float, int, int]] = []
    for reader in kafka.transactions:
        polled = [at for at in reader.reads.get(key, ((), ()))[0] if at is not None]
        last = reader.process in final
        if reader.type == OK and (polled or last):
            short, beyond = offset - max(polled, default=-inf), min(polled, default=0) - offset
            ranks.append((not last, max(short, 0), max(beyond, 0), -reader.index))
    return [-min(ranks)[3]] if ranks else []


def _writer(log: PartitionLog, offset: int) -> list[int]:
    """The send of the record at this offset, or of the record before a hole."""
    place = bisect(log.offsets, offset) - 1
    writer = log.writers.get(log.values[place]) if place >= 0 else None
    return [] if writer is None else [writer.index]
