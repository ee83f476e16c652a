"""nonmonotonic-send: a record of a later operation is before a record of an earlier operation of the same client.

The first record of an operation is compared with the last record of the client's previous operation in the same
partition. Failed operations are left out. After `assign` or `subscribe`, only partitions that the process keeps are
compared; after `close` or `crash`, none. Counted per operation and key.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.verdict import Anomalies

ANOMALY = "nonmonotonic-send"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare the sends of each process."""
    logs = history.partitions
    last: dict[Any, dict[Any, tuple[Any, int | None, int]]] = {}
    for step in history.steps:
        if step.type == FAIL:
            continue
        if not isinstance(step, Transaction):
            if step.process in last and not step.sends_on:
                mine = last[step.process]
                last[step.process] = {key: before for key, before in mine.items() if step.keeps(key)}
            continue
        if not step.writes:
            continue
        known = last.get(step.process)
        mine = known if known is not None else last.setdefault(step.process, {})
        for key, pairs in step.writes.items():
            position = logs[key].position
            first = place = position.get(pairs[0][1])
            if len(pairs) > 1:
                place = position.get(pairs[-1][1])
            before = mine.get(key)
            if before is not None and before[1] is not None and first is not None and first <= before[1]:
                anomalies.add(
                    ANOMALY, key, (before[2], step.index), "process {} sent {} to {} after {}, but it is stored before it",
                    step.process, pairs[0][1], key, before[0], records=(pairs[0][1], before[0]),
                )  # fmt: skip
            mine[key] = (pairs[-1][1], place, step.index)
