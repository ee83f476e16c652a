"""sequence-gap and sequence-duplicate: the sequence numbers of an idempotent producer are not consecutive in the log.

In the order of the offsets, the sequence numbers of one producer and epoch must increase by one. After the greatest
32-bit number comes 0.

* sequence-gap: numbers are missing, and no record of unknown outcome or of an aborted transaction explains them.
* sequence-duplicate: a number occurs again.

Counted per record, for sends with "producer-id" (or "transactional-id"), "epoch", "sequence" and known offsets.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import key_name
from tautolog_checkers.kafka.worker_events import number_of, producer_of
from tautolog_checkers.verdict import Anomalies

GAP = "sequence-gap"
DUPLICATE = "sequence-duplicate"
WRAP = 1 << 31

Producer = tuple[Any, Any, Any]
"""Key, producer id and epoch."""


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check the records of each producer in each partition."""
    records: dict[Producer, list[tuple[int, int, int]]] = {}
    unknown: dict[Producer, set[int]] = {}
    for operation in history.transactions:
        extra = operation.extra
        if not extra or "sequence" not in extra:
            continue
        if operation.type == FAIL and operation.f != "txn" and not history.rules.transactional:
            continue
        producer, epoch = producer_of(extra)
        for key, pairs in operation.writes.items() if producer is not None else ():
            first = _first(extra["sequence"], key)
            who = (key, producer, epoch)
            for number, (offset, value) in enumerate(pairs if first is not None else ()):
                sequence = (first + number) % WRAP  # type: ignore[operator]  # not None here
                known = operation.type == OK or value in history.partitions[key].position
                if offset is not None and known and operation.type != FAIL:
                    records.setdefault(who, []).append((offset, sequence, operation.index))
                else:
                    unknown.setdefault(who, set()).add(sequence)
    for who, listed in records.items():
        _follow(who, sorted(listed), unknown.get(who, set()), anomalies)


def _first(told: Any, key: Any) -> int | None:
    """The sequence number of the first record for a key. The field has one number for all keys, or {key: sequence}."""
    if isinstance(told, dict):
        told = next((first for name, first in told.items() if key_name(name) == key), None)
    return number_of(told)


def _follow(who: Producer, listed: list[tuple[int, int, int]], unknown: set[int], anomalies: Anomalies) -> None:
    key, producer, _ = who
    seen: set[int] = set()
    before, one = -1, -1
    for offset, sequence, other in listed:
        if sequence in seen:
            anomalies.add(
                DUPLICATE, key, (one, other), "offset {} of {} is a duplicate: producer {} had already written sequence {}",
                offset, key, producer, sequence, offsets=(offset,),
            )  # fmt: skip
            continue
        if seen and not _is_explained(before, sequence, unknown):
            anomalies.add(
                GAP, key, (one, other), "at offset {} of {} producer {} has sequence {} after {}", offset, key, producer,
                sequence, before, offsets=(offset,),
            )  # fmt: skip
        seen.add(sequence)
        before, one = sequence, other


def _is_explained(before: int, after: int, unknown: set[int]) -> bool:
    """Return whether records of unknown outcome explain all numbers between two neighbours."""
    missing = (after - before - 1) % WRAP
    return missing <= len(unknown) and all((before + 1 + step) % WRAP in unknown for step in range(missing))
