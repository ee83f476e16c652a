"""phantom-read: a consumer polled a record that no client sent.

Counted per key and record. At an offset that belongs to another record it is a corrupt-payload instead.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "phantom-read"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find polled records without a sender."""
    unexplained = {}
    for key, log in history.partitions.items():
        writers = log.writers
        corrupt = {
            value
            for values in log.conflicts.values()
            if any(other in writers for other in values)
            for value in values
            if value not in writers
        }
        phantoms = {value for value in log.first if value not in writers and value not in corrupt}
        phantoms.update(log.polled.difference(writers, corrupt))
        if phantoms:
            unexplained[key] = phantoms
    if not unexplained:
        return
    for reader in history.transactions:
        for key, (_, values) in reader.reads.items():
            wanted = unexplained.get(key, set())
            for value in values:
                if value in wanted:
                    wanted.discard(value)
                    anomalies.add(
                        ANOMALY, key, (reader.index,), "{} was polled from {}, but nobody sent it", value, key,
                        records=(value,),
                    )  # fmt: skip
