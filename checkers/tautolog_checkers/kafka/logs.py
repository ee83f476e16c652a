"""The contents of each partition, derived from acknowledgements and polls (Jepsen's version orders).

Offsets are known from every poll, also of failed transactions, because a consumer gets committed records only. They are
known from sends that took effect: acknowledged ones, and unknown ones of which some record was polled.

Transaction markers take offsets, too, so a gap does not mean a lost record. The *place* of a record counts the known offsets before
it. The cost depends on the number of records, not on the greatest offset.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, INFO, OK
from tautolog_checkers.kafka.transactions import Transaction


class PartitionLog:
    """One partition.

    Attributes:
        slots: offset -> record; the first one that was reported.
        conflicts: offset -> all records that were reported, if there are several.
        position: record -> its place; the last one if there are several.
        first, last: record -> its first and its last place. The same dictionary as `position` if no record has two
            places.
        offsets: place -> offset.
        values: place -> record; the smallest one if several were reported.
        repeated: whether a record has two offsets, or an offset two records.
        writers: record -> the transaction that sent it.
        acknowledged, failed: records whose send succeeded or failed.
        polled: records that a successful operation polled.

    """

    __slots__ = (
        "acknowledged",
        "conflicts",
        "failed",
        "first",
        "last",
        "offsets",
        "polled",
        "position",
        "repeated",
        "slots",
        "values",
        "writers",
    )

    def __init__(self) -> None:
        self.slots: dict[int, Any] = {}
        self.conflicts: dict[int, set[Any]] = {}
        self.position: dict[Any, int] = {}
        self.first: dict[Any, int] = {}
        self.last: dict[Any, int] = {}
        self.offsets: list[int] = []
        self.values: list[Any] = []
        self.repeated = False
        self.writers: dict[Any, Transaction] = {}
        self.acknowledged: set[Any] = set()
        self.failed: set[Any] = set()
        self.polled: set[Any] = set()

    def place(self, offset: int | None, value: Any) -> None:
        """Add a record at an offset."""
        if offset is not None:
            there = self.slots.setdefault(offset, value)
            if there != value:
                self.conflicts.setdefault(offset, {there}).add(value)

    def claimed(self, offset: int) -> set[Any]:
        """All records that were reported at a known offset."""
        return self.conflicts.get(offset) or {self.slots[offset]}

    def arrange(self) -> None:
        """Compute the places, after all records were added."""
        slots, conflicts = self.slots, self.conflicts
        self.offsets = offsets = sorted(slots)
        self.values = values = [slots[offset] for offset in offsets]
        if conflicts:
            for place, offset in enumerate(offsets):
                if offset in conflicts:
                    values[place] = smallest(conflicts[offset])
        self.position = {value: place for place, value in enumerate(values)}
        self.first = self.last = self.position
        self.repeated = bool(conflicts) or len(self.position) != len(values)
        if self.repeated:
            self.first, self.last = {}, {}
            for place, offset in enumerate(offsets):
                for value in sorted(conflicts[offset], key=repr) if offset in conflicts else (slots[offset],):
                    self.first.setdefault(value, place)
                    self.last[value] = place


def smallest(values: set[Any]) -> Any:
    """The smallest of several values. It does not depend on the order of a set."""
    try:
        return min(values)
    except TypeError:
        return min(values, key=lambda value: (type(value).__name__, repr(value)))


class Logs:
    """All partitions, and the transactions of unknown outcome that took effect."""

    __slots__ = ("by_key", "effective")

    def __init__(self, transactions: list[Transaction]) -> None:
        self.by_key: dict[Any, PartitionLog] = {}
        self.effective: set[int] = set()
        unknown = self._collect(transactions)
        for transaction in unknown:
            if any(value in self.by_key[key].polled for key, pairs in transaction.writes.items() for _, value in pairs):
                self.effective.add(transaction.index)
                for key, pairs in transaction.writes.items():
                    log = self.by_key[key]
                    for offset, value in pairs:
                        log.place(offset, value)
        for log in self.by_key.values():
            log.arrange()

    def took_effect(self, transaction: Transaction) -> bool:
        """Return whether the sends of a transaction happened."""
        return transaction.type == OK or transaction.index in self.effective

    def _collect(self, transactions: list[Transaction]) -> list[Transaction]:
        """Fill the partitions. Returns the transactions of unknown outcome that sent records."""
        by_key = self.by_key
        unknown = []
        for transaction in transactions:
            kind = transaction.type
            for key, pairs in transaction.writes.items():
                log = by_key.get(key)
                if log is None:
                    log = by_key[key] = PartitionLog()
                writers = log.writers
                for offset, value in pairs:
                    writers[value] = transaction
                    if kind == OK:
                        log.place(offset, value)
                if kind == OK:
                    log.acknowledged.update([value for _, value in pairs])
                elif kind == FAIL:
                    log.failed.update([value for _, value in pairs])
            if kind == INFO and transaction.writes:
                unknown.append(transaction)
            for key, (offsets, values) in transaction.reads.items():
                log = by_key.get(key)
                if log is None:
                    log = by_key[key] = PartitionLog()
                slots = log.slots
                known = tuple([slots.get(offset) for offset in offsets])  # type: ignore[arg-type]  # None is no key of it
                if known != values:
                    if known.count(None) == len(known) and len(set(offsets)) == len(offsets) and None not in offsets:
                        slots.update(zip(offsets, values, strict=True))  # type: ignore[arg-type]  # no None in it
                    else:
                        for offset, value in zip(offsets, values, strict=True):
                            log.place(offset, value)
                elif None in values:
                    for offset, value in zip(offsets, values, strict=True):
                        log.place(offset, value)
                if kind == OK:
                    log.polled.update(values)
        return unknown
