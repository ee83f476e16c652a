"""duplicate: one record is at several offsets of a partition.

Counted per key and record. To poll one offset twice is no duplicate, but a nonmonotonic poll.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies, Subject

ANOMALY = "duplicate"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find records with several offsets."""
    for key, log in history.partitions.items():
        if not log.repeated:
            continue
        offsets: dict[Any, list[int]] = {}
        for offset in sorted(log.slots):
            for value in sorted(log.claimed(offset), key=repr):
                offsets.setdefault(value, []).append(offset)
        for value, places in offsets.items():
            if len(places) > 1:
                writer = log.writers.get(value)
                operations = () if writer is None else (writer.index,)
                anomalies.add(
                    ANOMALY, key, operations, "{} is at the offsets {} of {}", value, places, key, offsets=places,
                    subject=Subject(places, (value,)),
                )  # fmt: skip
