"""A set (`add`, `remove`, `read`) and a counter (`add`, `increment`, `decrement`, `read`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tautolog_checkers.history.events import INVOKE, OK, History, is_client
from tautolog_checkers.history.results import is_acknowledgement, repeats, require_no_result, unchecked_result
from tautolog_checkers.history.values import freeze
from tautolog_checkers.linearizability.models.base import Model, Reduction, ShapeError, State
from tautolog_checkers.linearizability.operations import ILLEGAL, UNKNOWN, Op


class Whole(Model):
    """An object whose reads return the whole state."""

    def readonly(self, op: Op) -> bool:
        """Reads."""
        return op.f == "read"

    def observed(self, ops: Sequence[Op]) -> Reduction | None:
        """After the last read, states cannot be distinguished."""
        last = max((op.ret for op in ops if op.f == "read"), default=-1)
        return lambda state: (state, last)


class Set(Whole):
    """A set of values. To add an existing value or to remove a missing one changes nothing."""

    name = "set"
    unseen: State = frozenset()
    initial: State = frozenset()
    functions = {"add": "the element", "remove": "the element", "read": "null, and gives a list"}  # noqa: RUF012  # constant

    def step(self, state: State, op: Op) -> State:
        if op.f == "read":
            return state if op.result is UNKNOWN or op.result == state else ILLEGAL
        return state | {op.argument} if op.f == "add" else state - {op.argument}

    def decode(self, f: str, asked: Any, told: Any, *, returned: bool) -> tuple[Any, Any]:
        """A read returns a list of elements, or a set in EDN."""
        if f != "read":
            if told in (True, "true") and not repeats(told, asked):  # it says that the element was new, or was there
                raise unchecked_result(f, told)
            require_no_result(f, asked, told)
            return freeze(asked), None if returned else UNKNOWN
        if not returned:
            return None, UNKNOWN
        if told is not None and not isinstance(told, list | tuple | set | frozenset):
            raise ShapeError("a list of elements", told)
        return None, frozenset(map(freeze, told or ()))

    def state(self, value: Any) -> State:
        """A list of elements."""
        if not isinstance(value, list):
            raise ShapeError("a list of elements", value)
        return frozenset(map(freeze, value))


class Counter(Whole):
    """A number."""

    name = "counter"
    unseen: State = 0
    initial: State = 0
    functions = {  # noqa: RUF012  # constant
        "add": "a number",
        "increment": "null or a number",
        "decrement": "null or a number",
        "read": "null, and gives the number",
    }

    def step(self, state: State, op: Op) -> State:
        if op.f == "read":
            return state if op.result is UNKNOWN or op.result == state else ILLEGAL
        return state + op.argument

    def decode(self, f: str, asked: Any, told: Any, *, returned: bool) -> tuple[Any, Any]:
        """The amount, with its sign."""
        if f == "read":
            return None, _number(told) if returned else UNKNOWN
        require_no_result(f, asked, told)
        return _amount(f, asked), None if returned else UNKNOWN

    def state(self, value: Any) -> State:
        """A number."""
        return _number(value)


class ReturningCounter(Counter):
    """A counter whose changes return its new value, as `INCR` does in Redis, or with `returns_old` the one before."""

    def __init__(self, *, returns_old: bool = False) -> None:
        self._returns_old = returns_old

    def step(self, state: State, op: Op) -> State:
        after = super().step(state, op)
        if op.f == "read" or op.result is None or op.result is UNKNOWN:
            return after
        expected = state if self._returns_old else after
        return after if op.result == expected else ILLEGAL

    def observed(self, ops: Sequence[Op]) -> Reduction | None:  # noqa: ARG002  # any operation can tell states apart
        """No states are merged."""
        return None

    def decode(self, f: str, asked: Any, told: Any, *, returned: bool) -> tuple[Any, Any]:
        """The amount with its sign, and the value that was returned."""
        if f == "read" or is_acknowledgement(told):
            return super().decode(f, asked, told, returned=returned)
        return _amount(f, asked), _number(told)


def has_returned_counts(history: History) -> bool:
    """Whether the changes of a counter return numbers. One completion cannot tell, because `add 1` may return 1."""
    asked = {}
    for event in history.events:
        if event.type == INVOKE:
            asked[event.process] = event.value
        elif event.type == OK and event.f != "read" and is_client(event.process):
            is_number = type(event.value) is int
            if is_number and event.value != asked.get(event.process):
                return True
    return False


def _amount(f: str, asked: Any) -> int:
    amount = _number(1 if asked is None and f != "add" else asked)
    return -amount if f == "decrement" else amount


def _number(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ShapeError("a whole number", value)
    return value
