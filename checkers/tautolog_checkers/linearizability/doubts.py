"""Refuses a violated history if the violation may only come from the way in which it was written down."""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import INVOKE, Event, History, is_client
from tautolog_checkers.history.problems import HistoryError, Problems, short
from tautolog_checkers.linearizability.checker import check_linearizability
from tautolog_checkers.linearizability.limits import Budget
from tautolog_checkers.linearizability.models.base import Model
from tautolog_checkers.linearizability.operations import ANSWERING
from tautolog_checkers.verdict import Outcome


def refuse_doubtful(history: History, model: Model, initial: Any, budget: Budget | None) -> None:
    """Raise `HistoryError` if the violated history has a second reading. A lenient reader has no event to skip here."""
    file = history.problems.file
    if read := _read_of_independent_key(history):
        expected = 'the key in a field "key" and only the value in "value"'
        raise HistoryError(file, read.line, expected, f"{short(read.value)}, as with Jepsen's independent keys")
    fractional = next((event for event in history if _has_whole_float(event.value) and is_client(event.process)), None)
    if fractional is not None:
        events = [Event(e.index, e.process, e.type, e.f, _whole(e.value), e.time, e.extra) for e in history]
        other = check_linearizability(History(events, Problems(lenient=True)), model, initial=initial, budget=budget)
        if other.outcome is Outcome.HOLDS:
            expected = "each number written in one way (the history holds only if 1.0 is the same value as 1)"
            raise HistoryError(file, fractional.line, expected, short(fractional.value))


def _read_of_independent_key(history: History) -> Event | None:
    """The first read that is invoked with [key, null], if all operations are invoked with pairs."""
    found = None
    for event in history:
        if event.type == INVOKE and is_client(event.process):
            if not isinstance(event.value, list | tuple) or len(event.value) != 2:
                return None
            if found is None and event.f in ANSWERING and event.value[1] is None:
                found = event
    return found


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
