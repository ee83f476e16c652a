"""Compares two objects field by field, without knowing their classes.

Each field counts unless a rule excuses it. So a new field that nobody stores is noticed, and its author must either store it or say here
why it may be lost.
"""

from __future__ import annotations

import reprlib
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Mapping
from enum import Enum
from functools import cache
from typing import Any, Final, NamedTuple

import attrs

_ABSENT: Final = object()
_SEQUENCES: Final = list, tuple, deque
_SHORT: Final = reprlib.Repr()
_SHORT.maxstring = _SHORT.maxother = 300


class Difference(NamedTuple):
    """The path to a field, such as `.groups['billing'].generation`, and its two values."""

    path: str
    live: object
    loaded: object

    def text(self, what: str, other: str) -> str:
        """Return a sentence. `what` names the compared object, and `other` says where the second value is from."""
        values = f"{self.path.removeprefix('.')} is {_shown(self.live)} in memory, and {_shown(self.loaded)} there"
        return f"the state of {what} differs {other} ({values})"


@attrs.frozen
class Rules:
    """The exceptions from a comparison. A rule for a class also applies to its subclasses."""

    volatile: Mapping[type, Iterable[str]] = attrs.field(factory=dict)
    """The fields that are never compared."""
    excused: Mapping[type, Callable[[Any, Any], Collection[str]]] = attrs.field(factory=dict)
    """Gets the live and the loaded object, and returns the fields that may differ in their present state."""
    normal: Mapping[type, Mapping[str, Callable[[Any], object]]] = attrs.field(factory=dict)
    """For a field, a function that gets its object, and returns the value to compare instead."""
    outside: tuple[type, ...] = ()
    """Objects of these classes do not belong to the compared state."""


class Comparison:
    """Compares objects under one set of rules. Functions are not state, so they are always equal."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self._plans: dict[type, _Plan] = {}
        self._seen: set[object] = set()

    def difference(self, live: object, loaded: object) -> Difference | None:
        """Return the first difference, or None."""
        try:
            return self._values(live, loaded)
        finally:
            self._seen.clear()

    def _values(self, live: Any, loaded: Any) -> Difference | None:
        if live == loaded:
            return None
        if isinstance(live, self._rules.outside) or isinstance(loaded, self._rules.outside) or callable(live):
            return None
        if isinstance(live, dict) and isinstance(loaded, dict):
            return self._tables(live, loaded)
        kind: Any = type(live)
        if isinstance(live, _SEQUENCES) and not hasattr(live, "_fields"):
            comparable = loaded is not _ABSENT and (isinstance(loaded, kind) or isinstance(live, type(loaded)))
            return self._sequences(live, loaded) if comparable else Difference("", live, loaded)
        if (
            kind is type(loaded)
            and not isinstance(live, Enum)
            and (_fields(live.__class__) or hasattr(live, "__dict__"))
        ):
            return self._objects(live, loaded)
        return Difference("", live, loaded)

    def _tables(self, live: dict[Any, Any], loaded: dict[Any, Any]) -> Difference | None:
        """Only an `OrderedDict` must have the same order."""
        for key in {**live, **loaded}:
            if found := self._values(live.get(key, _ABSENT), loaded.get(key, _ABSENT)):
                return found._replace(path=f"[{_shown(key)}]{found.path}")
        if isinstance(live, OrderedDict) and list(live) != list(loaded):
            return Difference("", list(live.items()), list(loaded.items()))
        return None

    def _sequences(self, live: Any, loaded: Any) -> Difference | None:
        if len(live) != len(loaded):
            return Difference("", live, loaded)
        for index, pair in enumerate(zip(live, loaded, strict=True)):
            if found := self._values(*pair):
                return found._replace(path=f"[{index}]{found.path}")
        return None

    def _objects(self, live: Any, loaded: Any) -> Difference | None:
        kind: Any = type(live)
        if kind.__hash__ is object.__hash__:  # the parts of a coordinator refer to each other
            if live in self._seen:
                return None
            self._seen.add(live)
        plan = self._plans.get(kind) or self._plan(kind)
        excused = {name for rule in plan.excused for name in rule(live, loaded)}
        names: Iterable[str] = plan.names
        if hasattr(live, "__dict__"):
            names = [*names, *(name for name in vars(live) | vars(loaded) if name not in plan.volatile)]
        for name in names:
            if name in excused:
                continue
            if name in plan.normal:
                one, other = plan.normal[name](live), plan.normal[name](loaded)
            else:
                one, other = getattr(live, name, _ABSENT), getattr(loaded, name, _ABSENT)
            if one != other and (found := self._values(one, other)):
                return found._replace(path=f".{name}{found.path}")
        return None

    def _plan(self, kind: type) -> _Plan:
        rules, bases = self._rules, kind.__mro__
        volatile = frozenset(name for base in bases for name in rules.volatile.get(base, ()))
        plan = self._plans[kind] = _Plan(
            [name for name in _fields(kind) if name not in volatile],
            volatile,
            [rules.excused[base] for base in bases if base in rules.excused],
            {name: normal for base in bases for name, normal in rules.normal.get(base, {}).items()},
        )
        return plan


class _Plan(NamedTuple):
    """The rules for one class."""

    names: list[str]
    volatile: frozenset[str]
    excused: list[Callable[[Any, Any], Collection[str]]]
    normal: dict[str, Callable[[Any], object]]


@cache
def _fields(kind: type) -> tuple[str, ...]:
    """The fields of a named tuple, or the slots of a class."""
    slots = (name for base in kind.__mro__ for name in vars(base).get("__slots__", ()) if not name.startswith("__"))
    return getattr(kind, "_fields", None) or tuple(slots)


def _shown(value: object) -> str:
    """A short text that is the same in each process: without addresses, and without the order of a hash."""
    if value is _ABSENT:
        return "absent"
    if isinstance(value, Enum):
        return value.name
    if isinstance(value, bytes) and len(value) == 16:
        return value.hex()
    if isinstance(value, set | frozenset):
        return f"{{{', '.join(sorted(map(_shown, value))[:12])}}}"
    if isinstance(value, tuple):
        return f"({', '.join(map(_shown, value[:12]))})"
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_shown(key)}: {_shown(one)}' for key, one in list(value.items())[:12])}}}"
    if isinstance(value, list | deque):
        return f"[{'..., ' * (len(value) > 12)}{', '.join(map(_shown, list(value)[-12:]))}]"
    return f"a {type(value).__name__}" if type(value).__repr__ is object.__repr__ else _SHORT.repr(value)
