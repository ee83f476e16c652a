"""consumed-twice: a group got a record again after it had committed past it.

A record is consumed when it is processed. If a history has no `process` events, it is consumed when a member polls it.
It is consumed twice in these cases:

* An operation consumed it again, although every offset that could be committed when the operation began was higher than
  the record's.
* Two successful transactions of the group polled it. A transaction of a group commits the offsets that it polled. If the
  rules say that all operations are transactions, a `poll` is one, too, unless the group has events for processing or commits.

After a `seek`, a consumer may get records again. Counted per group, key and offset.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, INFO, OK
from tautolog_checkers.history.values import freeze
from tautolog_checkers.kafka.checks.fencing import Committed, commits_of
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.kafka.worker_events import WorkerEvent
from tautolog_checkers.verdict import Anomalies, Subject

ANOMALY = "consumed-twice"

GroupAndKey = tuple[Any, Any]

NOWHERE: frozenset[Any] = frozenset()


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check the records that each group processed or, if the history has no `process` events, polled."""
    events = history.worker_events
    processed = [entry for entry in events if entry.f == "process" and entry.type == OK]
    if processed:
        _processed(events, processed, anomalies)
    elif history.subscribes or any("group" in (t.extra or ()) for t in history.transactions):
        _polled(history, anomalies)


def _processed(events: list[WorkerEvent], processed: list[WorkerEvent], anomalies: Anomalies) -> None:
    registers = {place: Committed(commits) for place, commits in commits_of(events).items()}
    first: dict[tuple[Any, Any, int], WorkerEvent] = {}
    reported: set[tuple[Any, Any, int]] = set()
    for entry in sorted(processed, key=lambda entry: entry.call):
        (key, offset), *_ = entry.entries
        record = (entry.group, key, offset or 0)
        before = first.setdefault(record, entry)
        if before is entry or record in reported:
            continue
        if _done(registers.get((entry.group, key)), entry.call, record[2]):
            reported.add(record)
            anomalies.add(
                ANOMALY, key, (before.index, entry.index), "offset {} of {} was committed and then processed again",
                offset, key, offsets=(offset,), subject=Subject((record[2],), group=entry.group),
            )  # fmt: skip


def _done(register: Committed | None, call: int, offset: int) -> bool:
    """Return whether an operation that began at `call` must have found a committed offset after this record."""
    if register is None:
        return False
    last, possible = register.at(call, call)
    return last is not None and min(possible) > offset


class _Consumed:
    """The records of one partition that a group consumed.

    Ranges are kept as long as they follow each other, which saves memory.
    """

    __slots__ = ("_end", "_pieces", "_places", "reported")

    def __init__(self) -> None:
        self._end = -1
        self._pieces: list[tuple[range, Transaction]] = []
        self._places: dict[int, Transaction] | None = None
        self.reported: set[int] = set()

    def take(self, places: range | list[int], reader: Transaction) -> list[tuple[int, Transaction]]:
        """Add places. Returns those that were consumed before, each with its first reader."""
        if self._places is None:
            if isinstance(places, range) and places[0] > self._end:
                self._pieces.append((places, reader))
                self._end = places[-1]
                return []
            self._places = {place: who for piece, who in self._pieces for place in piece}
        again = []
        for place in places:
            before = self._places.setdefault(place, reader)
            if before is not reader:
                again.append((place, before))
        return again


def _polled(history: KafkaHistory, anomalies: Anomalies) -> None:
    readers = [entry for entry in group_readers(history) if entry[0].type == OK]
    commits: dict[GroupAndKey, list[tuple[Any, int]]] = commits_of(history.worker_events)
    reporting = reporting_groups(history)
    for reader, group, _ in readers:
        if commits_polled(history, reader, reports=group in reporting):
            for key, (offsets, _) in reader.reads.items():
                beyond = max((offset for offset in offsets if offset is not None), default=-1) + 1
                commits.setdefault((group, key), []).append((reader, beyond))
    for listed in commits.values():
        listed.sort(key=lambda entry: entry[0].ret)
    registers: dict[GroupAndKey, Committed] = {}
    consumed: dict[GroupAndKey, _Consumed] = {}
    for reader, group, sought in readers:
        for key, (_, values) in reader.reads.items():
            if sought is None or key in sought:
                continue
            log, span = history.partitions[key], reader.spans.get(key)
            places: range | list[int]
            if span is not None:
                places = range(span[0], span[1] + 1)
            else:
                places = list(dict.fromkeys(log.position[value] for value in values if value in log.position))
            taken = consumed.setdefault((group, key), _Consumed())
            for place, before in taken.take(places, reader) if places else ():
                if (group, key) not in registers and (group, key) in commits:
                    registers[group, key] = Committed(commits[group, key])
                both = all(commits_polled(history, one, reports=group in reporting) for one in (reader, before))
                offset = log.offsets[place]
                if place in taken.reported or not (both or _done(registers.get((group, key)), reader.call, offset)):
                    continue
                taken.reported.add(place)
                anomalies.add(
                    ANOMALY, key, (before.index, reader.index), "offset {} of {} was consumed {}", offset, key,
                    "by two transactions" if both else "again after it had been committed", offsets=(offset,),
                    subject=Subject((offset,), tuple(log.claimed(offset)), group),
                )  # fmt: skip


def reporting_groups(history: KafkaHistory) -> set[Any]:
    """The groups that have events for processing or commits."""
    return {entry.group for entry in history.worker_events if entry.f in {"commit", "process", "dead-letter"}}


def commits_polled(history: KafkaHistory, reader: Transaction, *, reports: bool) -> bool:
    """Return whether an operation committed the offsets that it polled."""
    return reader.f == "txn" or (history.rules.transactional and not reports)


def group_readers(history: KafkaHistory) -> list[tuple[Transaction, Any, frozenset[Any] | None]]:
    """The operations that polled for a group, in the order of their calls.

    Each comes with its group and with the keys in which its process had used `seek` before (None: all keys).
    """
    groups: dict[Any, Any] = {}
    sought: dict[Any, frozenset[Any] | None] = {}
    readers = []
    for step in history.steps:
        process = step.process
        if isinstance(step, Transaction):
            if (step.type == OK and step.reads) or (step.type == INFO and step.f != "send"):
                if step.extra and "group" in step.extra:
                    readers.append((step, freeze(step.extra["group"]), sought.get(process, NOWHERE)))
                elif process in groups:
                    readers.append((step, groups[process], sought.get(process, NOWHERE)))
        elif step.type != FAIL:
            if step.f == "assigned":
                groups[process] = step.group
                continue
            if step.f == "seek":
                before = sought.get(process, NOWHERE)
                sought[process] = None if step.keys is None or before is None else before | step.keys
                continue
            sought.pop(process, None)
            if step.f == "subscribe":
                groups[process] = step.group
            else:
                groups.pop(process, None)
    readers.sort(key=lambda entry: entry[0].call)
    return readers
