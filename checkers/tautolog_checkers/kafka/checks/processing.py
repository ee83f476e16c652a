"""The guarantees of a worker: every acknowledged record is processed, in order, and not more often than allowed.

They are checked if the history has events for processing, or if the rules say that a worker must process all records.
In the second case, a transaction of a group has processed the records that it polled, unless the group has events for
processing.

* unprocessed: an acknowledged record was neither processed nor dead-lettered, not even by an operation of unknown
  outcome. Per group, key and offset, for all keys that the group was assigned, polled or processed.
* processed-and-dead-lettered: a record was both. Per group, key and offset. If the rules allow duplicates, a crash or
  a rebalance between the two outcomes explains them.
* effect-applied-twice: an effect was applied more than once. Per effect.
* duplicates-beyond-window: more records were processed again than can have been in flight. Each crash, fault and
  rebalance allows as many as the rules say, of the records that were processed before and after it. Counted: the
  records beyond that.
* order-per-key: a record was processed for the first time after a later record with the same key. Operations that
  overlap are in order. Per record.
"""

from __future__ import annotations

import heapq
from bisect import bisect
from itertools import pairwise
from typing import Any

from tautolog_checkers.history.events import INFO, INVOKE, OK, Event, is_client
from tautolog_checkers.kafka.checks.consumed_twice import ANOMALY as CONSUMED_TWICE
from tautolog_checkers.kafka.checks.consumed_twice import commits_polled, group_readers, reporting_groups
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.worker_events import WorkerEvent
from tautolog_checkers.verdict import Anomalies, Subject

UNPROCESSED = "unprocessed"
BOTH = "processed-and-dead-lettered"
EFFECT = "effect-applied-twice"
WINDOW = "duplicates-beyond-window"
ORDER = "order-per-key"

Record = tuple[Any, Any, int | None]
"""Group, key and offset."""


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Run all checks of this module."""
    events = [entry for entry in history.worker_events if entry.type == OK]
    uncertain = [
        entry for entry in history.worker_events if entry.type == INFO and entry.f in {"process", "dead-letter"}
    ]
    processed: dict[Record, list[WorkerEvent]] = {}
    dead_lettered: dict[Record, list[WorkerEvent]] = {}
    for entry in events:
        if entry.f in {"process", "dead-letter"}:
            target = processed if entry.f == "process" else dead_lettered
            for key, offset in entry.entries:
                target.setdefault((entry.group, key, offset), []).append(entry)
    _effects(events, anomalies)
    if processed or dead_lettered or history.rules.processes_all:
        handled = {
            *processed,
            *dead_lettered,
            *((entry.group, *place) for entry in uncertain for place in entry.entries),
        }
        consumed, unclear = _in_transactions(history) if history.rules.processes_all else (set(), set())
        required = {group: keys for group, keys in _required_keys(history, events).items() if group not in unclear}
        _unprocessed(history, required, handled | consumed, anomalies)
        _both_outcomes(history, processed, dead_lettered, anomalies)
        _order([entry for entry in (*events, *uncertain) if entry.f == "process"], anomalies)
        _window(history, processed, anomalies)


def _both_outcomes(
    history: KafkaHistory,
    processed: dict[Record, list[WorkerEvent]],
    dead_lettered: dict[Record, list[WorkerEvent]],
    anomalies: Anomalies,
) -> None:
    """A handler may succeed, lose its commit in a crash, and then fail for good when the record comes again."""
    records = [record for record in dead_lettered if record in processed]
    if not records:
        return
    restarts = [position for position, event in enumerate(history.events) if _may_redeliver(event)]
    for record in records:
        group, key, offset = record
        outcomes = [min(calls[record], key=lambda outcome: outcome.call) for calls in (processed, dead_lettered)]
        first, second = sorted(outcome.call for outcome in outcomes)
        allows_duplicates = CONSUMED_TWICE not in history.rules.forbidden or history.excuses(CONSUMED_TWICE, group)
        if allows_duplicates and bisect(restarts, first) < bisect(restarts, second):
            continue
        anomalies.add(
            BOTH, key, tuple(outcome.index for outcome in outcomes), "offset {} of {} was processed and dead-lettered",
            offset, key, offsets=(offset,),
        )  # fmt: skip


def _may_redeliver(event: Event) -> bool:
    return event.f in {"crash", "assigned"} and event.type != INVOKE


def _unprocessed(
    history: KafkaHistory, required: dict[Any, dict[Any, None]], handled: set[Record], anomalies: Anomalies
) -> None:
    acknowledged = _acknowledged(history, {key for keys in required.values() for key in keys})
    for group, keys in required.items():
        for key in keys:
            for offset, value, index in acknowledged.get(key, ()):
                if (group, key, offset) not in handled:
                    text = "{} at offset {} of {} was acknowledged but not processed" + " by {}" * (group is not None)
                    anomalies.add(
                        UNPROCESSED, key, (index,), text, value, offset, key, group, offsets=(offset,),
                        subject=Subject((offset,), (value,), group),
                    )  # fmt: skip


def _in_transactions(history: KafkaHistory) -> tuple[set[Record], set[Any]]:
    """The records that groups without processing events polled in transactions, and the groups for which they are not known.

    A transaction commits the offsets that it polled, so these records are processed. If a transaction of unknown outcome
    has no list of records, the records of its group are not known.
    """
    processing = {entry.group for entry in history.worker_events if entry.f in {"process", "dead-letter"}}
    reporting = reporting_groups(history)
    records: set[Record] = set()
    unclear: set[Any] = set()
    for reader, group, _ in group_readers(history):
        if group in processing or not commits_polled(history, reader, reports=group in reporting):
            continue
        if not reader.reads:
            unclear.add(group)
        for key, (offsets, _) in reader.reads.items():
            records.update((group, key, offset) for offset in offsets)
    return records, unclear


def _required_keys(history: KafkaHistory, events: list[WorkerEvent]) -> dict[Any, dict[Any, None]]:
    """Group -> the keys of which it must process all records."""
    handles = {entry.group for entry in events if entry.f in {"process", "dead-letter"}}
    required: dict[Any, dict[Any, None]] = {
        group: {} for group in dict.fromkeys(entry.group for entry in events) if group in handles
    }
    group_of: dict[Any, Any] = {}
    for entry in events:
        if entry.f in {"process", "dead-letter", "assigned"}:
            if history.rules.processes_all or entry.group in handles:
                required.setdefault(entry.group, {}).update((key, None) for key, _ in entry.entries)
            group_of[entry.process] = entry.group
    for step in history.steps:
        if getattr(step, "f", "") == "subscribe":
            group_of.setdefault(step.process, step.group)  # type: ignore[union-attr]  # only an Assignment subscribes
    for operation in history.transactions:
        if operation.reads and operation.process in group_of:
            group = group_of[operation.process]
            if history.rules.processes_all or group in handles:
                required.setdefault(group, {}).update(dict.fromkeys(operation.reads))
    return required


def _acknowledged(history: KafkaHistory, keys: set[Any]) -> dict[Any, list[tuple[int, Any, int]]]:
    """Key -> (offset, value, operation) for each acknowledged record with a known offset."""
    acknowledged: dict[Any, list[tuple[int, Any, int]]] = {}
    for operation in history.transactions:
        for key, pairs in operation.writes.items() if operation.type == OK else ():
            if key not in keys:
                continue
            log = history.partitions[key]
            for told, value in pairs:
                place = log.position.get(value)
                offset = told if told is not None else None if place is None else log.offsets[place]
                if offset is not None:
                    acknowledged.setdefault(key, []).append((offset, value, operation.index))
    return acknowledged


def _effects(events: list[WorkerEvent], anomalies: Anomalies) -> None:
    applied: dict[Any, list[int]] = {}
    for entry in events:
        if entry.f == "effect":
            applied.setdefault(entry.entries[0][0], []).append(entry.index)
    for effect, indexes in applied.items():
        if len(indexes) > 1:
            anomalies.add(EFFECT, None, tuple(indexes), "effect {} was applied {} times", effect, len(indexes))


def _order(entries: list[WorkerEvent], anomalies: Anomalies) -> None:
    """Compare the first processing of each record with the records that were processed before it began."""
    last: dict[Any, tuple[int, int]] = {}
    ended: list[tuple[int, int, int, Any]] = []  # (end, offset, operation, lane), not in `last` yet
    seen: set[Any] = set()
    for entry in sorted(entries, key=lambda entry: entry.call):
        key, offset = entry.entries[0]
        if entry.order_key is None or offset is None:
            continue
        while ended and ended[0][0] < entry.call:
            _, other, index, lane = heapq.heappop(ended)
            last[lane] = max(last.get(lane, (-1, -1)), (other, index))
        lane = (entry.group, key, entry.order_key)
        before = last.get(lane)
        first = (entry.group, key, offset) not in seen
        seen.add((entry.group, key, offset))
        if entry.type == INFO:
            continue
        if first and before is not None and offset < before[0]:
            anomalies.add(
                ORDER, key, (before[1], entry.index), "offset {} of {} was processed after {}, which has the same key",
                offset, key, before[0], offsets=(offset, before[0]),
            )  # fmt: skip
        heapq.heappush(ended, (entry.ret, offset, entry.index, lane))


def _window(history: KafkaHistory, processed: dict[Record, list[WorkerEvent]], anomalies: Anomalies) -> None:
    window = history.rules.in_flight
    if window is None:
        return
    again = []
    for entries in processed.values():
        calls = sorted((entry.call, entry.index) for entry in entries)
        again += [(before[0], after[0], before[1], after[1]) for before, after in pairwise(calls)]
    beyond = _beyond_window(again, interruptions(history), window)
    if beyond:
        anomalies.add(
            WINDOW, None, beyond[0][2:], "the reprocessed records exceed the in-flight limit by {}; at most {} can have been in flight",
            len(beyond), window, times=len(beyond),
        )  # fmt: skip


Again = tuple[int, int, int, int]
"""When a record was processed, when it was processed again, and the two operations."""


def _beyond_window(again: list[Again], breaks: list[int], window: int) -> list[Again]:
    """The repetitions that are left if each interruption allows `window` of those that it lies between."""
    waiting: list[tuple[int, Again]] = []
    ahead = sorted(again, reverse=True)
    left = []
    for at in [*breaks, None]:
        while ahead and (at is None or ahead[-1][0] < at):
            one = ahead.pop()
            heapq.heappush(waiting, (one[1], one))
        room = window
        while waiting and (at is None or room or waiting[0][0] <= at):
            _, one = heapq.heappop(waiting)
            if at is None or one[1] <= at:
                left.append(one)
            else:
                room -= 1
    return sorted(left)


def interruptions(history: KafkaHistory) -> list[int]:
    """The positions of crashes, faults and rebalances. After them, records may be processed again."""
    return [
        position
        for position, event in enumerate(history.events)
        if _may_redeliver(event) or not is_client(event.process)
    ]
