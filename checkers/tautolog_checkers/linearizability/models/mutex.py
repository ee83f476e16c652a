"""A lock: `acquire` and `release`. With the result false, they found it held or free, and changed nothing."""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.results import is_acknowledgement, repeats, unchecked_result
from tautolog_checkers.linearizability.models.base import Model, ShapeError, State
from tautolog_checkers.linearizability.operations import ILLEGAL, UNKNOWN, Op


class Mutex(Model):
    """Whether the lock is held. The owner is not checked."""

    name = "mutex"
    initial: State = False
    functions = {"acquire": "nothing", "release": "nothing"}  # noqa: RUF012  # constant

    def step(self, state: State, op: Op) -> State:
        wanted = op.f == "acquire"
        if op.result is False:
            return state if state is wanted else ILLEGAL
        if state is not wanted:
            return wanted
        return state if op.result is UNKNOWN else ILLEGAL

    def decode(self, f: str, asked: Any, told: Any, *, returned: bool) -> tuple[Any, Any]:
        """The functions have no argument. The result is false if the operation was turned down."""
        if not returned:
            return None, UNKNOWN
        if told is False:
            return None, False
        if not (is_acknowledgement(told) or repeats(told, asked)):
            raise unchecked_result(f, told, "true, false or its argument")
        return None, None

    def readonly(self, op: Op) -> bool:
        """Operations that were turned down."""
        return op.result is False

    def failed(self, f: str) -> bool:  # noqa: ARG002  # both functions can be turned down
        """A failed `acquire` found the lock held, and a failed `release` found it free."""
        return True

    def state(self, value: Any) -> State:
        """True if the lock is held at first."""
        if not isinstance(value, bool):
            raise ShapeError("true or false", value)
        return value
