"""torn-transaction and fractured-read: only a part of a transaction was seen.

* torn-transaction: a record of a transaction was polled, and another one was not, although consumers read past it. Per
  transaction.
* fractured-read: an operation polled a record of a transaction in one partition, but stopped before its record in
  another partition. Kafka allows this. Per reading operation.

A transaction is a `txn`. If the rules say that all operations are transactions, a `send` is one, too.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.checks.lost_write import furthest
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.verdict import Anomalies

TORN = "torn-transaction"
FRACTURED = "fractured-read"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check transactions with several records."""
    atomic = history.rules.transactional
    several = [
        transaction
        for transaction in history.transactions
        if (atomic or transaction.f == "txn")
        and transaction.writes
        and transaction.type != FAIL
        and (len(transaction.writes) > 1 or any(len(pairs) > 1 for pairs in transaction.writes.values()))
    ]
    if several:
        _torn(history, anomalies, several)
        _fractured(history, anomalies, [t for t in several if len(t.writes) > 1])


def _torn(history: KafkaHistory, anomalies: Anomalies, several: list[Transaction]) -> None:
    bounds = {key: furthest(log) for key, log in history.partitions.items()}
    for transaction in several:
        seen, missing = False, None
        for key, pairs in transaction.writes.items():
            log = history.partitions[key]
            for _, value in pairs:
                if value in log.polled:
                    seen = True
                elif log.last.get(value, len(log.values)) <= bounds[key]:
                    missing = (value, key)
        if seen and missing is not None:
            anomalies.add(
                TORN, missing[1], (transaction.index,), "{} of {} was not read, but another record of its transaction was", *missing,
                records=missing[:1],
            )  # fmt: skip


Spread = tuple[int, tuple[tuple[Any, int], ...]]
"""A transaction with several partitions: its index, and the place of its first known record in each partition."""


def _fractured(history: KafkaHistory, anomalies: Anomalies, several: list[Transaction]) -> None:
    owners = _transaction_at(history, several)
    for reader in history.transactions if owners else ():
        if reader.type != OK or len(reader.reads) < 2:
            continue
        seen: set[Spread | None] = set()
        ends: dict[Any, int] = {}
        for key, (_, values) in reader.reads.items():
            spreads = owners.get(key)
            if spreads is None:
                continue
            span = reader.spans.get(key)
            if span is not None:
                seen.update(spreads[span[0] : span[1] + 1])
                ends[key] = span[1]
            else:
                places = [place for place in map(history.partitions[key].position.get, values) if place is not None]
                seen.update(map(spreads.__getitem__, places))
                ends[key] = max(places, default=-1)
        if len(ends) < 2:
            continue
        behind: Spread | None = None
        where: Any = None
        for spread in seen:
            if spread is None or spread[0] == reader.index:
                continue
            for key, place in spread[1]:
                if place > ends.get(key, place) and (behind is None or spread[0] < behind[0]):
                    behind, where = spread, key
        if behind is not None:
            anomalies.add(
                FRACTURED, where, (behind[0], reader.index), "operation {} saw a part of transaction {}, but not its record in {}",
                reader.index, behind[0], where,
            )  # fmt: skip


def _transaction_at(history: KafkaHistory, several: list[Transaction]) -> dict[Any, list[Spread | None]]:
    """Key -> for each place, the transaction with several partitions that sent its record."""
    owners: dict[Any, list[Spread | None]] = {}
    for transaction in several:
        found = []
        for key, pairs in transaction.writes.items():
            position = history.partitions[key].position
            places = [position[value] for _, value in pairs if value in position]
            if places:
                found.append((key, places))
        if len(found) < 2:
            continue
        spread: Spread = (transaction.index, tuple((key, min(places)) for key, places in found))
        for key, places in found:
            spreads = owners.get(key)
            if spreads is None:
                spreads = owners[key] = [None] * len(history.partitions[key].values)
            for place in places:
                spreads[place] = spread
    return owners
