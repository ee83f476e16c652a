"""The data of the drawing, as lists of small numbers.

Events are named by their position in the history, and one column gives the time of each. Columns are written as differences, and texts
share a fixed number of bytes, because a page of 100,000 operations must stay small.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import accumulate, pairwise
from typing import Any

import attrs

from tautolog_checkers.history.events import INVOKE, OK, Event, History, is_client
from tautolog_checkers.history.independent_keys import with_keys_in_fields
from tautolog_checkers.history.operations import Operation, pair
from tautolog_checkers.history.order import LINES, in_order
from tautolog_checkers.history.problems import HistoryError, Problems
from tautolog_checkers.history.values import thaw
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.logs import PartitionLog
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.report.columns import packed
from tautolog_checkers.report.focus import Focus, Focuses
from tautolog_checkers.report.lanes import client_lanes, system_lane
from tautolog_checkers.report.text import cut, event_text, operation_text, shortened, text_of
from tautolog_checkers.verdict import Verdict

LABELS = 1_200_000
"""Bytes for the texts of all operations. Operations that show an anomaly are not shortened."""

VALUES = 900_000
"""Bytes for the values in partitions."""

SHORTEST = 6
"""If a value gets fewer bytes than this, no values are shown."""

NAMES = 400_000
"""Bytes for the names of processes, and for the names of keys."""

MARKS = 400_000
"""Bytes for the events of the system."""

RUNS = 600_000
"""How many ranges of offsets are drawn. If there are more, only every second, third, … operation is drawn, and all
anomalies."""

CLAIMS = 100
"""How many offsets with several records are listed for one operation, besides those that an anomaly names."""

TYPES = ("ok", "fail", "info")


WITNESSES = 7
"""How many operations of an anomaly are in the text. The drawing shows all."""

SENT, POLLED, PROCESSED = KINDS = range(3)
"""What an operation did with a range of offsets."""

UNDRAWN = ("run", "rules", "guarantee", "allow", "final-read", "left-out", "finding")
"""Events that describe the history. Nothing happened in them."""

Dispute = tuple[int, Any, Any, Any]
"""An operation, a partition, an offset, and the record that this operation has sent or got there."""


class Report:
    """A history, prepared for the text and the drawing of its page.

    Attributes:
        operations: in the order of their calls. Malformed events are left out.
        kafka: the partitions of a history of sends and polls; None for any other history.
        lanes: process -> the name of its lane.
        marks: the events of the system, each with its position.
        times: position -> nanoseconds since the run began. None if the history has no times.
        headline: what shows the anomaly that the verdict names.

    """

    def __init__(self, history: History, verdict: Verdict) -> None:
        history = _as_checked(history, verdict)
        self.history = history
        self.verdict = verdict
        self.operations = sorted(pair(history), key=lambda operation: operation.call)
        self.kafka = _kafka_history(history, verdict)
        self.lanes = client_lanes(history, self.operations, kafka=verdict.model == "kafka")
        self.marks = [
            (position, event)
            for position, event in enumerate(history.events)
            if not is_client(event.process) and event.f not in UNDRAWN
        ]
        self.times = _times(history.events)
        self.focuses = Focuses(self.kafka)
        focus = Focus(None, (), ()) if verdict.cause is None else self.focuses.of(verdict.cause)
        self.headline = focus if self.kafka is not None else attrs.evolve(focus, operations=verdict.witness)

    def when(self, position: int) -> str:
        """The time of an event, or else its position."""
        return f"event {position}" if self.times is None else f"{self.times[position] / 1e9:.3f} s"

    def cells(self, operation: Operation, focus: Focus) -> list[str]:
        """An operation in the numbered list: its lane, what it did, how it ended, and when it began."""
        return [
            shortened(self.lanes[operation.invoked.process], 40),
            operation_text(operation, key=focus.key, offsets=focus.offsets),
            {"ok": "", "fail": "failed", "info": "unknown"}[operation.type],
            f"operation {operation.index}, at {self.when(operation.call)}",
        ]


def _as_checked(history: History, verdict: Verdict) -> History:
    """The history as the check has read it, with a lenient reader."""
    history = History(history.events, Problems(history.problems.file, lenient=True), history.format)
    if verdict.order != LINES:
        history, _ = in_order(history)
    return with_keys_in_fields(history) if verdict.independent_keys else history


def _times(events: list[Event]) -> list[int] | None:
    times = [event.time for event in events if event.time is not None and event.f not in UNDRAWN]
    if not times or max(times) == times[0] or any(event.time is None and is_client(event.process) for event in events):
        return None
    # A simulation and Jepsen count from the start of the run. Their times are kept, because other reports print them.
    origin = 0 if 0 <= times[0] <= max(times) - times[0] else times[0]
    # Programs that share a file read the clock before they write, so a time can be less than the one before it.
    return list(accumulate((0 if event.time is None else max(0, event.time - origin) for event in events), max))


def page_data(report: Report) -> dict[str, Any]:
    """The data of the drawing."""
    verdict, operations, kafka = report.verdict, report.operations, report.kafka
    number = {operation.index: place for place, operation in enumerate(operations)}
    functions = list(dict.fromkeys(operation.invoked.f for operation in operations))
    findings = {name: list(map(report.focuses.of, examples)) for name, examples in verdict.examples.items()}
    shown = {index for examples in findings.values() for focus in examples for index in focus.operations}
    shown.update(report.headline.operations, verdict.supporting)
    rows = {name: row for row, name in enumerate(dict.fromkeys(report.lanes.values()))}
    kinds = {f: kind for kind, f in enumerate(functions)}
    calls = [operation.call for operation in operations]
    scene: dict[str, Any] = {
        "size": len(report.history.events),
        "processes": _names(list(rows)),
        "functions": functions,
        "call": packed(_deltas(calls)),
        "length": packed(-1 if operation.ret is None else operation.ret - operation.call for operation in operations),
        "process": packed(rows[report.lanes[operation.invoked.process]] for operation in operations),
        "type": packed(TYPES.index(operation.type) for operation in operations),
        "function": packed(kinds[operation.invoked.f] for operation in operations),
        "supporting": _numbers(verdict.supporting, number),
        "order": packed(_deltas(_numbers(verdict.certificate, number))),
        "illegal": _numbers((index for state in verdict.last_states for index in state.operations), number),
        **_marks(report.marks),
    }
    if report.times is not None:
        unit = 10 ** max(0, len(str(report.times[-1] // len(report.times))) - 4)  # about three digits for an event
        scene |= {"time": packed(_deltas([time // unit for time in report.times])), "unit": unit}
    if [operation.index for operation in operations] != calls:
        scene["index"] = packed(_deltas([operation.index for operation in operations]))
    disputes = [] if kafka is None else _disputes(kafka)
    partitions, every = ({}, 1) if kafka is None else _partitions(kafka, number, shown, disputes)
    places: dict[str, int] = {}
    if kafka is not None and partitions:
        scene["keys"] = _names(list(partitions))
        scene["partitions"] = list(partitions.values())
        scene["every"] = every
        focuses = [report.headline, *(focus for examples in findings.values() for focus in examples)]
        scene["claims"] = _claims(disputes, list(partitions), number, focuses)
        places = {str(key): place for place, key in enumerate(partitions)}
    elif len(verdict.partitions) > 1:
        scene["keys"] = _names(list(verdict.partitions))
        places = {str(key): place for place, key in enumerate(verdict.partitions)}
        scene["key"] = packed(places.get(str((op.invoked.extra or {}).get("key")), -1) for op in operations)
    scene["labels"] = _labels(operations, shown, few=bool(partitions))

    def drawn(focus: Focus) -> dict[str, Any]:
        key = places.get(str(focus.key), -1)
        numbers = sorted(set(_numbers(focus.operations, number)))
        rows = [report.cells(operations[place], focus) for place in numbers[:WITNESSES]]
        return {"key": key, "offsets": focus.offsets, "operations": numbers, "rows": rows}

    scene["headline"] = drawn(report.headline)
    scene["classes"] = [
        {"name": name, "count": verdict.anomalies[name], "findings": list(map(drawn, examples))}
        for name, examples in findings.items()
    ]
    return scene


def _names(names: list[Any]) -> list[str]:
    """Shorten names so that all fit."""
    share = max(12, min(200, NAMES // max(1, len(names))))
    return [cut(str(name), share) for name in names]


def _numbers(indexes: Iterable[int], number: dict[int, int]) -> list[int]:
    return [number[index] for index in indexes if index in number]


def _deltas(values: list[int]) -> list[int]:
    return values[:1] + [after - before for before, after in pairwise(values)]


def _marks(events: list[tuple[int, Event]]) -> dict[str, Any]:
    """The events of the system as (lane, position, text), and the positions between which a killed process was down."""
    names: dict[str, int] = {}
    marks, down = [], []
    killed: dict[str, int] = {}
    share = max(8, min(80, MARKS // max(1, len(events))))
    for position, event in events:
        lane = names.setdefault(system_lane(event.process), len(names))
        marks.append([lane, position, ("→ " if event.type == INVOKE else "") + event_text(event, share)])
        if event.f == "kill":
            killed.setdefault(text_of(event.value), position)
        elif event.f == "restart" and text_of(event.value) in killed:
            who = event_text(event, share).removeprefix(event.f).strip()
            down.append([killed.pop(text_of(event.value)), position, who or "a process"])
    return {"lanes": list(names), "marks": marks, "down": down}


def _labels(operations: list[Operation], shown: set[int], *, few: bool) -> dict[str, str]:
    """Number of an operation -> its text. With `few`, the page can show most of it from the partitions."""
    share = max(12, min(120, LABELS // max(1, len(operations))))
    labels = {}
    for number, operation in enumerate(operations):
        important = operation.index in shown
        if (
            few
            and not important
            and operation.invoked.f in {"send", "poll", "txn", "process"}
            and len(operations) > 20_000
        ):
            continue
        labels[str(number)] = (
            operation_text(operation, 400) if important else cut(operation_text(operation, share), share)
        )
    return labels


def _kafka_history(history: History, verdict: Verdict) -> KafkaHistory | None:
    """The partitions of a history of sends and polls; None for any other history."""
    if verdict.model != "kafka":
        return None
    try:
        kafka = KafkaHistory(History(history.events, Problems(lenient=True))).build_partitions()
    except HistoryError:
        return None
    for event in kafka.worker_events:  # the history of a worker alone has no sends and no polls
        for key, _ in event.entries if event.f != "effect" else ():
            if key not in kafka.partitions:
                kafka.partitions[key] = PartitionLog()
    return kafka


def _disputes(kafka: KafkaHistory) -> list[Dispute]:
    """What operations have reported about the offsets for which not all of them name one record.

    This is more than the conflicts of a log, which leave out failed sends and the deliveries of share groups.
    """

    def reported() -> Iterator[Dispute]:
        for one in kafka.transactions:
            for key, pairs in one.writes.items():
                log = kafka.partitions[key]
                yield from ((one.index, key, _where(log, value) if at is None else at, value) for at, value in pairs)
            for key, polled in one.reads.items():
                yield from ((one.index, key, at, value) for at, value in zip(*polled, strict=True))
        for event in kafka.worker_events:
            if event.f == "share-fetch":
                yield from ((event.index, key, at, value) for key, at, value, _ in event.records)

    disputed = {(key, at) for _, key, at, value in reported() if kafka.partitions[key].slots.get(at, value) != value}
    return [one for one in reported() if one[1:3] in disputed] if disputed else []


def _claims(
    disputes: list[Dispute], keys: list[Any], number: dict[int, int], focuses: list[Focus]
) -> dict[str, list[list[Any]]]:
    """Operation of an anomaly -> [partition, offset, value] for disputed offsets: those that the anomalies name, and some more."""
    shown = {index for focus in focuses for index in focus.operations}
    named = {(focus.key, offset) for focus in focuses for offset in focus.offsets}
    places = {key: place for place, key in enumerate(keys)}
    claims: dict[str, list[list[Any]]] = {}
    for index, key, offset, value in disputes:
        if index in shown:
            own = claims.setdefault(str(number[index]), [])
            if len(own) < CLAIMS or (key, offset) in named:
                own.append([places[key], offset, _label(value, 40)])
    return claims


def _label(value: Any, limit: int) -> int | str:
    """A record for the drawing. JavaScript would round a large number."""
    return value if type(value) is int and abs(value) < 2**53 else cut(text_of(thaw(value)), limit)


def _partitions(
    kafka: KafkaHistory, number: dict[int, int], shown: set[int], disputes: list[Dispute]
) -> tuple[dict[Any, dict[str, Any]], int]:
    """The partitions: which operation sent, polled and processed which offsets, and the values.

    If there are too many, only every n-th operation is included. n is the second result.
    """
    runs: dict[Any, list[tuple[int, int, int, int]]] = {key: [] for key in kafka.partitions}
    for transaction in kafka.transactions:
        _runs(transaction, number[transaction.index], kafka, runs)
    for event in kafka.worker_events:
        if event.f in {"process", "dead-letter"} and event.type == OK:
            key, offset = event.entries[0]
            assert offset is not None, "the reader refuses such an event without an offset"
            runs[key].append((number[event.index], PROCESSED, offset, 1))
        for record in event.records if event.f == "share-fetch" else ():
            runs[record[0]].append((number[event.index], POLLED, record[1], 1))
    size = sum(len(log.slots) for log in kafka.partitions.values())
    limit = VALUES // max(1, size)
    every = -(-sum(map(len, runs.values())) // RUNS) or 1
    kept = {number[index] for index in shown if index in number}
    disputed: dict[Any, set[int]] = {}
    for _, key, offset, _ in disputes:
        disputed.setdefault(key, set()).add(offset)
    partitions = {}
    for key in sorted(runs, key=lambda key: (type(key).__name__, key)):
        log = kafka.partitions[key]
        lines = sorted(line for line in runs[key] if line[0] % every == 0 or line[0] in kept)
        partitions[key] = {
            "operation": packed(_deltas([line[0] for line in lines])),
            "offset": packed(_deltas([line[2] for line in lines])),
            "run": packed(len(KINDS) * line[3] + line[1] for line in lines),
            "offsets": _spans(sorted(log.slots)) if limit >= SHORTEST else [],
            "values": _values(log, disputed.get(key, set()), limit) if limit >= SHORTEST else [],
        }
    return partitions, every


def _runs(
    transaction: Transaction, number: int, kafka: KafkaHistory, runs: dict[Any, list[tuple[int, int, int, int]]]
) -> None:
    """The offsets of one operation as ranges: (operation, kind, first offset, length)."""
    for key, pairs in transaction.writes.items():
        log = kafka.partitions[key]
        sent = [offset if offset is not None else _where(log, value) for offset, value in pairs]
        runs[key].extend((number, SENT, first, many) for first, many in _spans([o for o in sent if o is not None]))
    for key, (offsets, _) in transaction.reads.items():
        polled = [offset for offset in offsets if offset is not None]
        runs[key].extend((number, POLLED, first, many) for first, many in _spans(polled))


def _where(log: PartitionLog, value: Any) -> int | None:
    """The offset of a record whose send did not return it, if a poll found it."""
    place = log.position.get(value)
    return None if place is None else log.offsets[place]


def _spans(offsets: list[int]) -> list[tuple[int, int]]:
    """Neighbouring offsets as ranges (first offset, length)."""
    spans: list[tuple[int, int]] = []
    for offset in offsets:
        if spans and offset == spans[-1][0] + spans[-1][1]:
            spans[-1] = (spans[-1][0], spans[-1][1] + 1)
        else:
            spans.append((offset, 1))
    return spans


def _values(log: PartitionLog, disputed: set[int], limit: int) -> list[Any]:
    """The values in the order of their offsets, each with at most `limit` bytes.

    A disputed offset has None, because any one record there would be the wrong label for some operation.
    """
    longest = max(4, min(40, limit - 3))
    return [
        None if at in disputed else _label(value, longest) for at, value in zip(log.offsets, log.values, strict=True)
    ]
