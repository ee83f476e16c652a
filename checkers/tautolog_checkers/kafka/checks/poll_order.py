"""poll-skip and nonmonotonic-poll: between two operations, a consumer jumped ahead or went back.

A consumer's next poll should begin right after the last record of its last successful operation. If known records are
in between, this is a poll-skip. If it begins at or before this record, this is a nonmonotonic poll. Failed and unknown
operations are compared, too, but do not change the position.

After `assign`, `subscribe` or `assigned`, a process keeps its position only in partitions that it had before. After
`seek` it may read anywhere. After `unsubscribe`, `close` or `crash` it starts anew. Counted per operation and key.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.checks.consumed_twice import group_readers
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.logs import PartitionLog
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.verdict import Anomalies, Subject

SKIP = "poll-skip"
BACK = "nonmonotonic-poll"


def jumped(log: PartitionLog, old: int, new: int) -> Iterator[int]:
    """Yield the offsets that a consumer has skipped between two places, or the one to which it has gone back."""
    for place in range(old + 1, new) if new > old else (new,):
        yield log.offsets[place]


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare the polls of each process."""
    logs = history.partitions
    last: dict[Any, dict[Any, tuple[Any, int | None, int]]] = {}
    groups = cache(lambda: {reader.index: group for reader, group, _ in group_readers(history)})
    for step in history.steps:
        if not isinstance(step, Transaction):
            if step.type != FAIL and step.process in last:
                kept = () if step.rewinds else last[step.process].items()
                last[step.process] = {key: before for key, before in kept if step.keeps(key)}
            continue
        if not step.reads:
            continue
        mine = last.get(step.process)
        if mine is None:
            mine = last[step.process] = {}
        for key, (_, values) in step.reads.items():
            span: tuple[int | None, int | None] | None = step.spans.get(key)
            if span is None:
                position = logs[key].position
                span = position.get(values[0]), position.get(values[-1])
            first = span[0]
            before = mine.get(key)
            if before is not None and first is not None and before[1] is not None and first != before[1] + 1:
                anomalies.add(
                    SKIP if first > before[1] else BACK, key, (before[2], step.index), "process {} polled {} of {} after {}",
                    step.process, values[0], key, before[0], records=(values[0], before[0]),
                    subject=Subject(jumped(logs[key], before[1], first), (values[0], before[0]), groups().get(step.index)),
                )  # fmt: skip
            if step.type == OK:
                mine[key] = (values[-1], span[1], step.index)
