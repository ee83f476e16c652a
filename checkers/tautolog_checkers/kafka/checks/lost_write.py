"""lost-write: a record was written, a consumer read past it, and no consumer read it.

All written records before the last place that a successful operation read must have been read. A record may have several
offsets. If it was read, its first offset counts. If it was not read, its last offset counts. Counted per key and record.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.logs import PartitionLog, smallest
from tautolog_checkers.verdict import Anomalies

ANOMALY = "lost-write"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find written records that no consumer read, before the last place that was read."""
    for key, log in history.partitions.items():
        polled = log.polled
        if not polled:
            continue
        bound = furthest(log)
        unread = [value for value, place in log.last.items() if place <= bound and value not in polled]
        got = history.read_otherwise(key) if unread else set()
        for value in sorted(unread, key=log.last.__getitem__):
            writer = log.writers.get(value)
            if writer is not None and history.logs.took_effect(writer):
                other = "{} was read at its offset" if log.last[value] == bound else "the later record {} was read"
                missed = "is in no successful poll" if value in got else "never read"
                text = f"{{}} was written to {{}} and {missed}, but {other}"
                read = smallest(log.claimed(log.offsets[bound]) & polled)
                anomalies.add(ANOMALY, key, (writer.index,), text, value, key, read, records=(value,))


def furthest(log: PartitionLog) -> int:
    """The last place before which all records should have been read; -1 if no place is known."""
    first: dict[Any, int] = log.first
    return max((place for value, place in first.items() if value in log.polled), default=-1)
