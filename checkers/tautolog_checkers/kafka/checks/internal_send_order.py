"""int-send-skip and int-nonmonotonic-send: two neighbouring sends of one operation do not follow each other.

If records of other operations are in between, this is an int-send-skip, which is normal for transactions. If the second
record is not after the first one, this is an int-nonmonotonic-send. Counted per pair of neighbours, also in operations
that failed.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

SKIP = "int-send-skip"
BACK = "int-nonmonotonic-send"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare each pair of neighbours."""
    logs = history.partitions
    for operation in history.transactions:
        for key, pairs in operation.writes.items():
            if len(pairs) < 2:
                continue
            position = logs[key].position
            places = [position.get(value) for _, value in pairs]
            for number in range(1, len(places)):
                old, new = places[number - 1], places[number]
                if old is not None and new is not None and new != old + 1:
                    anomalies.add(
                        SKIP if new > old else BACK, key, (operation.index,), "one operation sent {} to {} after {}",
                        pairs[number][1], key, pairs[number - 1][1], records=(pairs[number][1], pairs[number - 1][1]),
                    )  # fmt: skip
