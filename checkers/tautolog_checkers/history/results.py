"""Tells a result from a completion that only says "done". A result must be checked, or the history is refused."""

from __future__ import annotations

from typing import Any, Final

from tautolog_checkers.history.problems import ShapeError

ANSWERING: Final = frozenset({"read", "get", "dequeue", "pop"})
"""Functions that always have a result, even if it is null."""

_DONE: Final = frozenset({"ok", "true", "void", "done", "success"})


def is_acknowledgement(value: Any) -> bool:
    """Whether the value of a completion says no more than its type `ok` does.

    >>> [is_acknowledgement(value) for value in (None, True, "OK", False, 1, "full")]
    [True, True, True, False, False, False]

    """
    return value is None or value is True or (isinstance(value, str) and value.lower() in _DONE)


def repeats(told: Any, asked: Any) -> bool:
    """Whether a completion only repeats the argument of its invocation, as in Jepsen. `false` does not repeat 0."""
    return bool(told == asked) and (type(told) is bool) == (type(asked) is bool)


def unchecked_result(f: str, told: Any, allowed: str = 'its argument, null or "OK"') -> ShapeError:
    """The error for a result that the model cannot check."""
    expected = (
        f"{allowed} in the completion of {f} (record an operation without an effect as fail; "
        "to check another result, give your own --model)"
    )
    return ShapeError(expected, told)


def require_no_result(f: str, asked: Any, told: Any) -> None:
    """Raise `ShapeError` if the completion of a function without a result has one."""
    if not (told is asked or repeats(told, asked) or is_acknowledgement(told)):
        raise unchecked_result(f, told)
