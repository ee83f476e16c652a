"""Splits a history into objects and converts its events to operations of a model.

Failed operations did not happen and are left out. If a completion is marked with `"failed": "observed"`, the operation
failed because of the state, and the model checks that. Unknown operations that only read are left out, too.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, OK, Event, History
from tautolog_checkers.history.operations import pair
from tautolog_checkers.history.problems import HistoryError
from tautolog_checkers.linearizability.models.base import Model, ShapeError
from tautolog_checkers.linearizability.operations import FOREVER, Op

OBSERVED = "observed"


def subjects(history: History, model: Model) -> tuple[dict[Any, list[Op]], int]:
    """Return object -> its operations in the order of their calls, and the number of operations in the history.

    Raises:
        HistoryError: the model does not know a function or a value, and the reader was not lenient.

    """
    objects: dict[Any, list[Op]] = {}
    count = 0
    functions = model.functions
    decode, readonly, partition = model.decode, model.readonly, model.partition
    for operation in pair(history, functions or None):
        invoked, completed = operation.invoked, operation.completed
        if functions and invoked.f not in functions:
            history.problems.report(invoked.line, f"one of {', '.join(functions)} ({model.name})", invoked.f)
            continue
        returned = completed is not None and completed.type == OK
        told = completed.value if completed is not None and returned else None
        if completed is not None and completed.type == FAIL:
            if not _observed(history, completed, model):
                count += 1
                continue
            returned, told = True, False
        try:
            argument, result = decode(invoked.f, invoked.value, told, returned=returned)
            key = partition(invoked)
        except RecursionError:
            history.problems.report(invoked.line, "less deeply nested values", invoked.f)
            continue
        except ShapeError as error:
            blamed = _wrong_event(invoked, completed if returned else None, model)
            _refuse(history, blamed, error)
            if blamed is invoked:
                continue
            returned = False
            argument, result = decode(invoked.f, invoked.value, None, returned=False)
            key = partition(invoked)
        if returned and completed is not None and completed.extra and _has_another_key(invoked, completed.extra):
            history.problems.refuse(completed.line, 'the same "key" as in the invocation', completed.extra["key"])
            continue
        count += 1
        ret = operation.ret if returned and operation.ret is not None else FOREVER
        op = Op(invoked.index, invoked.f, argument, result, operation.call, ret)
        if not returned and readonly(op):
            continue
        ops = objects.get(key)
        if ops is None:
            objects[key] = [op]
        else:
            ops.append(op)
    for ops in objects.values():
        ops.sort(key=lambda op: op.call)
    return objects, count


def _observed(history: History, completed: Event, model: Model) -> bool:
    if completed.extra is None or completed.extra.get("failed") != OBSERVED:
        return False
    if model.failed(completed.f):
        return True
    expected = f'no "failed": "{OBSERVED}", because the model {model.name} cannot check why {completed.f} fails'
    history.problems.report(completed.line, expected)
    return False


def _has_another_key(invoked: Event, fields: dict[str, Any]) -> bool:
    """The invocation chooses the object. It may also have the key in its value, as in the model `kv`."""
    if fields.get("key") is None:
        return False
    if invoked.extra and "key" in invoked.extra:
        return bool(invoked.extra["key"] != fields["key"])
    return not isinstance(invoked.value, dict) or invoked.value.get("key") != fields["key"]


def _wrong_event(invoked: Event, completed: Event | None, model: Model) -> Event:
    """The event with the wrong shape: the completion, unless the invocation alone is wrong."""
    if completed is None:
        return invoked
    try:
        model.decode(invoked.f, invoked.value, None, returned=False)
        model.partition(invoked)
    except ShapeError:
        return invoked
    return completed


def _refuse(history: History, event: Event, error: ShapeError) -> None:
    """Report a value of the wrong shape."""
    try:
        history.problems.refuse(event.line, error.expected, error.found)
    except HistoryError as told:
        raise told from error
