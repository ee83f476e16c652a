"""read-beyond-lso and high-watermark-regression: the offsets that a broker reports with a poll are wrong.

* read-beyond-lso: a poll returned a record at or above the last stable offset that came with it.
* high-watermark-regression: an operation got a lower high watermark than an operation that had ended before it began.

Counted per operation and key, for operations with these fields.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Any

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import key_name
from tautolog_checkers.kafka.worker_events import NEVER, number_of
from tautolog_checkers.verdict import Anomalies

BEYOND = "read-beyond-lso"
BACK = "high-watermark-regression"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check the operations in the order of their ends."""
    highest: dict[Any, list[tuple[int, int, int]]] = {}
    for operation in history.transactions:
        extra = operation.extra
        if not extra:
            continue
        for key, mark in _marks(extra.get("last-stable-offset")):
            above = [o for o in operation.reads.get(key, ((), ()))[0] if o is not None and o >= mark]
            if above:
                anomalies.add(
                    BEYOND, key, (operation.index,), "offset {} of {} was polled, but the last stable offset was {}",
                    above[0], key, mark, offsets=above[:1],
                )  # fmt: skip
        for key, mark in _marks(extra.get("high-watermark")):
            if operation.ret == NEVER:
                continue
            steps = highest.setdefault(key, [])  # (end, mark, operation), in rising order of the mark
            before = bisect_left(steps, (operation.call,)) - 1
            if before >= 0 and steps[before][1] > mark:
                anomalies.add(
                    BACK, key, (steps[before][2], operation.index), "the high watermark of {} went back from {} to {}",
                    key, steps[before][1], mark, offsets=(mark, steps[before][1]),
                )  # fmt: skip
            if not steps or mark > steps[-1][1]:
                steps.append((operation.ret, mark, operation.index))


def _marks(value: Any) -> list[tuple[Any, int]]:
    """The pairs of {key: offset}, with the usual names of keys. Anything else is ignored."""
    if not isinstance(value, dict):
        return []
    return [(key_name(key), mark) for key, told in value.items() if (mark := number_of(told)) is not None]
