"""The `allow` events of a history, which permit anomalies only for the records and the group that a fault has touched.

`allow=` in the rules permits a class everywhere, so one lost commit would hide the duplicates of all other groups. An allowed anomaly is
still counted.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from tautolog_checkers.history.events import Event
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.history.values import freeze
from tautolog_checkers.kafka.rules import CLASSES
from tautolog_checkers.kafka.transactions import key_name
from tautolog_checkers.verdict import Subject

_EXPECTED = 'known "classes", with "key", "group", "offsets": [first, last], "values" or "generations": [first, last]'


class _Allowance(NamedTuple):
    """One event. Without a key or a group, it applies to each one."""

    key: Any
    group: Any
    offsets: range
    values: frozenset[Any]
    generations: range


class Allowances:
    """All `allow` events of one history."""

    def __init__(self, events: Iterable[Event], problems: Problems) -> None:
        self._by_class: dict[str, list[_Allowance]] = {}
        for event in events:
            if (allowance := _read(event.value)) is None:
                problems.refuse(event.line, _EXPECTED, event.value)
                continue
            for name in event.value["classes"]:
                self._by_class.setdefault(name, []).append(allowance)

    def cover(self, name: str, key: Any, subject: Subject) -> bool:
        """Whether the events name the generation of an anomaly, one of its values, or all its offsets."""
        if name not in self._by_class:
            return False
        ranges = []
        for allowance in self._by_class[name]:
            if allowance.key in {None, key} and allowance.group in {None, subject.group}:
                if subject.generation in allowance.generations or not allowance.values.isdisjoint(subject.values):
                    return True
                ranges.append(allowance.offsets)
        covered = (any(offset in named for named in ranges) for offset in subject.offsets)
        return next(covered, False) and all(covered)


def _read(value: Any) -> _Allowance | None:
    defaults = {"key": None, "group": None, "offsets": [0, -1], "values": [], "generations": [0, -1]}
    match defaults | value if isinstance(value, dict) else None:
        case {
            "classes": [*classes],
            "key": key,
            "group": group,
            "offsets": [int(first), int(last)],
            "values": [*values],
            "generations": [int(oldest), int(newest)],
            **unknown,
        } if not unknown and all(name in CLASSES for name in classes):
            offsets, generations = range(first, last + 1), range(max(oldest, 0), newest + 1)
            return _Allowance(
                freeze(key_name(key)), freeze(group), offsets, frozenset(map(freeze, values)), generations
            )
    return None
