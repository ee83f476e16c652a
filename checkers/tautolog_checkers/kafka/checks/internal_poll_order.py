"""int-poll-skip and int-nonmonotonic-poll: two neighbouring records of one operation do not follow each other.

The second record should be right after the first one. If known records are in between, this is an int-poll-skip. If it
is not after the first one, this is an int-nonmonotonic-poll. Partitions that were rebalanced during the operation are
left out. Counted per pair of neighbours, also in operations that failed.
"""

from __future__ import annotations

from tautolog_checkers.kafka.checks.poll_order import jumped
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies, Subject

SKIP = "int-poll-skip"
BACK = "int-nonmonotonic-poll"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare each pair of neighbours."""
    logs = history.partitions
    for operation in history.transactions:
        for key, (_, values) in operation.reads.items():
            if len(values) < 2 or key in operation.spans or key in operation.rebalanced:
                continue
            places = list(map(logs[key].position.get, values))
            for number in range(1, len(places)):
                old, new = places[number - 1], places[number]
                if old is not None and new is not None and new != old + 1:
                    anomalies.add(
                        SKIP if new > old else BACK, key, (operation.index,), "one operation polled {} of {} after {}",
                        values[number], key, values[number - 1], records=(values[number], values[number - 1]),
                        subject=Subject(jumped(logs[key], old, new), values[number - 1 : number + 1]),
                    )  # fmt: skip
