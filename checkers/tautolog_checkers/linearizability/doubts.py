"""Refuses a violated history if the violation may only come from the way in which it was written down."""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import Event, History, is_client
from tautolog_checkers.history.problems import HistoryError, Problems, short
from tautolog_checkers.linearizability.checker import check_linearizability
from tautolog_checkers.linearizability.limits import Budget
from tautolog_checkers.linearizability.models.base import Model
from tautolog_checkers.linearizability.models.collection import ReturningCounter


def refuse_doubtful(history: History, model: Model, initial: Any, budget: Budget | None) -> None:
    """Raise `HistoryError` if the violated history has a second reading. A lenient reader has no event to skip here."""
    file = history.problems.file
    if type(model) is ReturningCounter and _holds(history.events, ReturningCounter(returns_old=True), initial, budget):
        cause = "the history holds only if a change of the counter returns the old value; record the new one"
        raise HistoryError(file, 0, "", cause)
    fractional = next((event for event in history if _has_whole_float(event.value) and is_client(event.process)), None)
    if fractional is not None:
        events = [Event(e.index, e.process, e.type, e.f, _whole(e.value), e.time, e.extra) for e in history]
        if _holds(events, model, initial, budget):
            expected = "each number written in one way (the history holds only if 1.0 is the same value as 1)"
            raise HistoryError(file, fractional.line, expected, short(fractional.value))


def _holds(events: list[Event], model: Model, initial: Any, budget: Budget | None) -> bool:
    return check_linearizability(History(events, Problems(lenient=True)), model, initial=initial, budget=budget).holds


def _has_whole_float(value: Any) -> bool:
    kind = type(value)
    if kind is int or kind is str or value is None:
        return False
    if isinstance(value, list | tuple | frozenset | dict):
        return any(map(_has_whole_float, value.values() if isinstance(value, dict) else value))
    return kind is float and value.is_integer()


def _whole(value: Any) -> Any:
    """The value with 1 in place of 1.0."""
    if isinstance(value, list | tuple | frozenset):
        return type(value)(map(_whole, value))
    if type(value) is dict:
        return {key: _whole(item) for key, item in value.items()}
    return int(value) if type(value) is float and value.is_integer() else value
