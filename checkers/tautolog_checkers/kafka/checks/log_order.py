"""log-nonlinearizable: the order of the log contradicts real time.

A partition grows only at its end. So a send that begins after a later record was acknowledged or polled must not be
stored before that record. Counted per key and send.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.kafka.worker_events import NEVER
from tautolog_checkers.verdict import Anomalies

ANOMALY = "log-nonlinearizable"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare each send with the earliest completion that showed a record at its place or at a later one."""
    polled = _polled(history)
    for key, log in history.partitions.items():
        writers, ended = log.writers, polled[key]
        earliest = NEVER
        late: list[tuple[Transaction, int, Any]] = []
        for place in range(len(log.values) - 1, -1, -1):
            value = log.values[place]
            earliest = min(earliest, ended[place])
            writer = writers.get(value)
            if writer is None:
                continue
            if writer.call > earliest and writer.type != FAIL and log.position[value] == place:
                late.append((writer, earliest, value))
            if writer.ret < earliest and writer.type == OK and log.position[value] == place:
                earliest = writer.ret
        ends = {operation.ret: operation.index for operation in history.transactions} if late else {}
        for writer, sign, value in sorted(late, key=lambda entry: entry[0].call):
            other = ends[sign]
            anomalies.add(
                ANOMALY, key, (other, writer.index), "{} was sent to {} after a record at its place or a later one was known",
                value, key, records=(value,),
            )  # fmt: skip


def _polled(history: KafkaHistory) -> dict[object, list[int]]:
    """Key -> for each place, when the first poll ended whose last record is there."""
    ended = {key: [NEVER] * len(log.values) for key, log in history.partitions.items()}
    for reader in history.transactions:
        if reader.ret == NEVER:
            continue
        for key, (_, values) in reader.reads.items():
            span = reader.spans.get(key)
            if span is not None:
                place = span[1]
            else:
                place = max((history.partitions[key].position.get(value, -1) for value in values), default=-1)
            if place >= 0 and reader.ret < ended[key][place]:
                ended[key][place] = reader.ret
    return ended
