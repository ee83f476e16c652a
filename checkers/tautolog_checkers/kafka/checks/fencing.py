"""two-owners, zombie-write, zombie-commit and committed-offset-regression: anomalies that fencing must prevent.

* two-owners: two members own one partition in the same generation of a group. Per group, generation and key.
* zombie-write: a send succeeded although a newer epoch of its producer had sent or committed before it began. Per send.
* zombie-commit: a commit succeeded although a newer generation of its group had committed or got partitions before it
  began, or a newer epoch of its producer had sent or committed. Per commit.
* committed-offset-regression: a group got back a lower offset than the last commit before its request, and no other
  commit explains it. Per operation and key.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate
from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.kafka.worker_events import NEVER, WorkerEvent, producer_of
from tautolog_checkers.verdict import Anomalies, Subject

OWNERS = "two-owners"
WRITE = "zombie-write"
COMMIT = "zombie-commit"
BACK = "committed-offset-regression"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check groups, then producers."""
    events = [entry for entry in history.worker_events if entry.type == OK]
    zombies: set[int] = set()
    if events:
        _owners(events, anomalies)
        _commits(events, zombies, anomalies)
        _committed(history.worker_events, anomalies)
    _epochs(history, events, zombies, anomalies)


def _owners(events: list[WorkerEvent], anomalies: Anomalies) -> None:
    owners: dict[tuple[Any, Any, Any], WorkerEvent] = {}
    reported: set[tuple[Any, Any, Any]] = set()
    for entry in events:
        if entry.f != "assigned" or entry.generation is None:
            continue
        for key, _ in entry.entries:
            place = (entry.group, entry.generation, key)
            first = owners.setdefault(place, entry)
            if first.member != entry.member and place not in reported:
                reported.add(place)
                anomalies.add(
                    OWNERS, key, (first.index, entry.index), "{} and {} both own {} in generation {}",
                    first.member, entry.member, key, entry.generation,
                    subject=Subject(group=entry.group, generation=entry.generation),
                )  # fmt: skip


class Newest:
    """The newest generation or epoch that was known at each position of the history."""

    __slots__ = ("_steps",)

    def __init__(self) -> None:
        self._steps: dict[Any, list[tuple[int, int, int]]] = {}

    def before(self, whose: Any, call: int, number: int) -> tuple[int, int] | None:
        """The newest number known before `call`, and the operation that showed it; None if it is not above `number`."""
        steps = self._steps.get(whose, [])
        place = bisect_left(steps, (call,)) - 1
        return (steps[place][1], steps[place][2]) if place >= 0 and steps[place][1] > number else None

    def note(self, whose: Any, ret: int, number: int, index: int) -> None:
        """Add the number of an operation that ended. Operations must be added in the order of their ends."""
        steps = self._steps.setdefault(whose, [])
        if not steps or number > steps[-1][1]:
            steps.append((ret, number, index))


def _commits(events: list[WorkerEvent], zombies: set[int], anomalies: Anomalies) -> None:
    newest = Newest()
    for entry in sorted(events, key=lambda entry: entry.ret):
        if entry.generation is None or entry.f not in {"commit", "assigned"}:
            continue
        later = newest.before(entry.group, entry.call, entry.generation)
        if entry.f == "commit" and later is not None:
            zombies.add(entry.index)
            anomalies.add(
                COMMIT, None, (later[1], entry.index), "generation {} committed after generation {} had begun",
                entry.generation, later[0], subject=Subject(group=entry.group, generation=later[0]),
            )  # fmt: skip
        newest.note(entry.group, entry.ret, entry.generation, entry.index)


def _committed(events: list[WorkerEvent], anomalies: Anomalies) -> None:
    registers = {place: Committed(commits) for place, commits in commits_of(events).items()}
    for entry in events:
        if entry.f != "committed" or entry.type != OK:
            continue
        for key, offset in entry.entries:
            register = registers.get((entry.group, key))
            last, possible = (None, set()) if register is None else register.at(entry.call, entry.ret)
            if last is not None and offset is not None and offset < last[1] and offset not in possible:
                anomalies.add(
                    BACK, key, (last[0].index, entry.index), "{} was committed for {}, but a later request returned {}", last[1], key, offset,
                    offsets=(last[1], offset), subject=Subject(range(offset, last[1]), group=entry.group),
                )  # fmt: skip


class Committed:
    """The committed offset of one group and key. It is a register: commits write it, and `committed` reads it.

    Args:
        commits: the commits that did not fail, each with its offset, in the order of their ends.

    """

    __slots__ = ("_begun", "_commits", "_earliest", "_ends")

    def __init__(self, commits: list[tuple[Any, int]]) -> None:
        self._commits = commits
        self._ends = [commit.ret if commit.type == OK else NEVER for commit, _ in commits]
        self._begun = list(accumulate((commit.call for commit, _ in commits), max))
        self._earliest = list(accumulate((commit.call for commit, _ in reversed(commits)), min))[::-1]

    def at(self, call: int, ret: int) -> tuple[tuple[Any, int] | None, set[int]]:
        """The last commit before an operation from `call` to `ret`, and all offsets that the operation may have found."""
        settled = bisect_left(self._ends, call)
        place = bisect_left(self._ends, self._begun[settled - 1]) if settled else 0
        possible = set()
        while place < len(self._commits) and self._earliest[place] < ret:
            commit, offset = self._commits[place]
            if commit.call < ret:
                possible.add(offset)
            place += 1
        return (self._commits[settled - 1] if settled else None), possible


def commits_of(events: list[WorkerEvent]) -> dict[tuple[Any, Any], list[tuple[Any, int]]]:
    """(Group, key) -> the commits that did not fail, in the order of their ends; unknown ones are last."""
    commits: dict[tuple[Any, Any], list[tuple[Any, int]]] = {}
    for entry in sorted(events, key=lambda entry: entry.ret):
        if entry.f == "commit" and entry.type != FAIL:
            for key, offset in entry.entries:
                commits.setdefault((entry.group, key), []).append((entry, -1 if offset is None else offset))
    return commits


def _epochs(history: KafkaHistory, events: list[WorkerEvent], zombies: set[int], anomalies: Anomalies) -> None:
    steps: list[tuple[int, Any, int, WorkerEvent | Transaction]] = []
    for operation in history.transactions:
        if operation.extra and operation.type == OK and operation.writes:
            producer, epoch = producer_of(operation.extra)
            if producer is not None and epoch is not None:
                steps.append((operation.ret, producer, epoch, operation))
    steps += [
        (entry.ret, entry.producer, entry.epoch, entry)
        for entry in events
        if entry.f == "commit" and entry.producer is not None and entry.epoch is not None
    ]
    newest = Newest()
    for ret, producer, epoch, step in sorted(steps, key=lambda entry: entry[0]):
        later = newest.before(producer, step.call, epoch)
        commits = isinstance(step, WorkerEvent)
        if later is not None and step.index not in zombies:
            anomalies.add(
                COMMIT if commits else WRITE, None, (later[1], step.index), "epoch {} of producer {} {} after epoch {}",
                epoch, producer, "committed" if commits else "wrote", later[0],
            )  # fmt: skip
        newest.note(producer, ret, epoch, step.index)
