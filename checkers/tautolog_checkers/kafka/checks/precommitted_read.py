"""precommitted-read: an operation polled a record that it had sent itself.

Most databases allow this. In Kafka, the records of a transaction are not visible before it commits. Counted per
operation, also if it failed.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "precommitted-read"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find operations that read their own records."""
    for operation in history.transactions:
        reads = operation.reads
        if not reads:
            continue
        for key, pairs in operation.writes.items():
            if key not in reads:
                continue
            read = set(reads[key][1])
            own = [value for _, value in pairs if value in read]
            if own:
                anomalies.add(
                    ANOMALY, key, (operation.index,), "{} was polled from {} by the transaction that sent it, before its commit",
                    own[0], key, records=own[:1],
                )  # fmt: skip
                break
