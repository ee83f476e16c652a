"""corrupt-payload: a consumer polled a record that no client sent, at an offset that belongs to another record.

At any other offset it is a phantom-read. Counted per key and offset.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "corrupt-payload"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find offsets with a sent record and a record that nobody sent."""
    claimants = history.claimants()
    for key, log in history.partitions.items():
        for offset, values in sorted(log.conflicts.items()):
            sent = [value for value in values if value in log.writers]
            strange = sorted((value for value in values if value not in log.writers), key=repr)
            if sent and strange:
                writer = log.writers[min(sent, key=repr)]
                anomalies.add(
                    ANOMALY, key, (writer.index, claimants[key, offset, strange[0]]), "offset {} of {} was polled as {}, which nobody sent", offset, key,
                    strange[0], offsets=(offset,),
                )  # fmt: skip
