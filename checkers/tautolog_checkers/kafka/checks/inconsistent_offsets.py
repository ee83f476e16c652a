"""inconsistent-offsets: clients report different records at one offset.

Polls count, and sends that took effect. Counted per key and offset.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.linearizability.operations import quoted
from tautolog_checkers.verdict import Anomalies

ANOMALY = "inconsistent-offsets"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find offsets with several records."""
    claimants = history.claimants()
    for key, log in history.partitions.items():
        for offset in sorted(log.conflicts):
            values = sorted(log.conflicts[offset], key=repr)
            named = (
                " and ".join(map(quoted, values))
                if len(values) < 4
                else f"{len(values)} values: {quoted(values[0])}, {quoted(values[1])}, …"
            )
            operations = tuple(claimants[key, offset, value] for value in values)
            anomalies.add(ANOMALY, key, operations, "offset {} of {} holds {}", offset, key, named, offsets=(offset,))
