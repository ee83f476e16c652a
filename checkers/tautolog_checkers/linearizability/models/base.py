"""The interface of a model.

Only `step` is required. The other methods make a check faster, but do not change its result.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

import attrs

from tautolog_checkers.history.events import Event
from tautolog_checkers.history.problems import ShapeError
from tautolog_checkers.history.values import freeze
from tautolog_checkers.linearizability.operations import UNKNOWN, UNSEEN, Op

__all__ = ["Model", "ModelError", "Reduction", "ShapeError", "State"]

State: TypeAlias = Any
"""A state is hashable and immutable."""

Reduction: TypeAlias = Callable[[State], tuple[State, int]]
"""State -> (a state that the operations of the history cannot distinguish from it, the last position at which an operation
can)."""


class ModelError(ValueError):
    """The model does not exist or is incomplete. The message is one sentence."""


@attrs.frozen
class ByKey:
    """The first states of many objects.

    Attributes:
        states: key -> state. The key can be given as text.
        otherwise: the state of all other objects.

    """

    states: Mapping[Any, State]
    otherwise: State


def first_state(initial: State | ByKey, key: Any) -> State:
    """The first state of the object with this key."""
    if isinstance(initial, ByKey):
        return initial.states.get(key, initial.states.get(str(key), initial.otherwise))
    return initial


class Model:
    """An object: its first state, and the effect of each operation."""

    name = "model"
    initial: State = None
    unseen: State = UNSEEN
    """The state that replaces all states which no later operation can distinguish. `step` must accept it."""
    functions: dict[str, str] = {}  # noqa: RUF012  # constant in every model
    """Function -> its argument and result in words. Empty if all functions are allowed."""

    def step(self, state: State, op: Op) -> State:
        """Return the state after `op`, or `ILLEGAL` if the operation cannot have its result in `state`.

        An operation with the result `UNKNOWN` is always allowed. If it has no effect, it returns `state`.
        """
        raise ModelError(
            f"{type(self).__name__} has no step for {op.f} in {state!r}: handle this operation in its step() method"
        )

    def readonly(self, op: Op) -> bool:  # noqa: ARG002  # a hint that says no
        """Return whether the operation never changes the state."""
        return False

    def blind(self, op: Op) -> bool:  # noqa: ARG002  # a hint that says no
        """Return whether the operation is allowed in every state, and the new state does not depend on the old one."""
        return False

    def observed(self, ops: Sequence[Op]) -> Reduction | None:  # noqa: ARG002  # a hint that says no
        """Return a function that merges states which the operations of this history cannot distinguish, or None."""
        return None

    def partition(self, event: Event) -> Any:
        """The key of the object on which an invocation works; None if there is only one object."""
        key = event.extra.get("key") if event.extra else None
        return None if key is None else freeze(key)

    def decode(self, f: str, asked: Any, told: Any, *, returned: bool) -> tuple[Any, Any]:  # noqa: ARG002  # all alike here
        """The argument and the result of an operation, from the values of its two events.

        Raises:
            ShapeError: a value has the wrong shape.

        """
        return freeze(asked), freeze(told) if returned else UNKNOWN

    def state(self, value: Any) -> State:
        """The first state, from JSON."""
        return freeze(value)

    def failed(self, f: str) -> bool:  # noqa: ARG002  # most failed operations have no result
        """Return whether a completion with `"failed": "observed"` says something about the state."""
        return False
