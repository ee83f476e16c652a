"""Groups the processes of a history into lanes, and names each lane after what it does: producer, worker 1, last read, faults.

A process has one open operation at a time, so a program with several open operations appears as several processes. They share a lane if
they are named `NAME/0`, `NAME/1`, …, or if their sends have the same text as `producer-id`.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

from tautolog_checkers.history.events import Event, History
from tautolog_checkers.history.operations import Operation
from tautolog_checkers.kafka.transactions import ASSIGNMENTS, MOVES

PRODUCER, WORKER, CONSUMER, CLIENT, LAST_READ = ROLES = ("producer", "worker", "consumer", "client", "last read")
"""The roles in a history of sends and polls, in the order of their lanes."""

_CONSUMING = {"poll", "commit", "committed", "assigned", "share-fetch", "share-acknowledge", *ASSIGNMENTS, *MOVES}
_SLOT = re.compile(r"(.+)/\d+")


def client_lanes(history: History, operations: list[Operation], *, kafka: bool) -> dict[Any, str]:
    """Process -> the name of its lane, in the order of the lanes."""
    program: dict[Any, Any] = {}
    functions: dict[Any, set[str]] = {}
    for operation in operations:
        process = operation.invoked.process
        if process not in program:
            program[process] = _program(operation) if kafka else process
        functions.setdefault(program[process], set()).add(operation.invoked.f)
    readers = final_readers(history.events)
    roles = {
        name: (LAST_READ if name in readers else _role(used)) if kafka else "process"
        for name, used in functions.items()
    }
    order = sorted(roles, key=lambda name: (ROLES.index(roles[name]) if kafka else 0, _natural(name)))
    many, seen = Counter(roles.values()), Counter[str]()
    names = {}
    for name in order:
        role = roles[name]
        seen[role] += 1
        if role in {PRODUCER, LAST_READ} and many[role] == 1:
            names[name] = role
        elif role == WORKER and name not in program:  # HOST-PID tells a reader nothing
            names[name] = f"{role} {seen[role]}"
        else:  # the sentences of anomalies name a process by its number, so the lane keeps it
            names[name] = name if isinstance(name, str) else f"{role} {name}"
    rank = {name: number for number, name in enumerate(order)}
    return {process: names[program[process]] for process in sorted(program, key=lambda one: rank[program[one]])}


def final_readers(events: list[Event]) -> list[Any]:
    """The processes that have read everything at the end of the run."""
    return [event.value.get("process") for event in events if event.f == "final-read" and isinstance(event.value, dict)]


def system_lane(process: str) -> str:
    """The name of the lane of a process that is no client."""
    return "faults" if process.startswith("nemesis") else process


def _program(first: Operation) -> Any:
    process = first.invoked.process
    if isinstance(process, str):
        slot = _SLOT.fullmatch(process)
        return process if slot is None else slot[1]
    producer = (first.invoked.extra or {}).get("producer-id")
    return producer if isinstance(producer, str) and first.invoked.f == "send" else process


def _role(functions: set[str]) -> str:
    if functions == {"send"}:
        return PRODUCER
    if functions & {"process", "dead-letter", "effect"} or functions <= {"assigned", "commit"}:
        return WORKER
    return CONSUMER if functions <= _CONSUMING else CLIENT


def _natural(name: Any) -> tuple[Any, ...]:
    """A sort key: numbers by size, then names, with the numbers in them by size."""
    if not isinstance(name, str):
        return 0, name
    return 1, [(int(part), "") if part.isdecimal() else (-1, part) for part in re.split(r"(\d{1,18})", name)], name
