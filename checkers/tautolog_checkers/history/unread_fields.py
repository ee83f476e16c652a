"""Refuses a history that has a result or a key in a field which no check reads.

A completion that is a copy of its invocation, with the result in `"result"`, would pass whatever that result is.
Keys in `"register"` would make one object of several. Other fields, such as `node` and `error`, only describe an event.
"""

from __future__ import annotations

import re
from typing import Any, Final

from tautolog_checkers.history.events import INVOKE, OK, Event, History, is_client
from tautolog_checkers.history.problems import HistoryError, short
from tautolog_checkers.history.results import is_acknowledgement, repeats
from tautolog_checkers.history.values import freeze

_RESULT: Final = re.compile(
    r"res|results?|ret|retval|return(?:s|ed)?|response|reply|out|output|ok|success|succeeded|applied|swapped|acquired"
    r"|old|prev|previous|(?:old|prev|previous|read|result|return(?:ed)?)[-_]?val(?:ue)?",
    re.IGNORECASE,
)
_KEY: Final = re.compile(
    r"k|[\w-]*key|key[-_]?(?:id|name)|id|name|path|(?:account|bucket|counter|lock|log|mutex|obj|object|partition|queue"
    r"|reg|register|resource|row|set|stack|table|topic|var|variable)(?:[-_]?(?:id|name))?",
    re.IGNORECASE,
)


def refuse_unread_fields(history: History, *, keys: bool) -> None:
    """Raise `HistoryError` for a result in another field than `value`, and with `keys` also for a key that is not read.

    A lenient reader refuses them too, because such a history has them in most of its events.
    """
    names = {name for event in history.events if event.extra for name in event.extra}
    for name in sorted(names, key=str):
        if _RESULT.fullmatch(str(name)):
            _refuse_results(history, name)
        elif keys and name != "key" and _KEY.fullmatch(str(name)):
            _refuse_keys(history, name)


def _of_clients(history: History, kind: str, name: Any) -> list[tuple[Event, dict[Any, Any]]]:
    """The events of this type that have this field, each with its further fields."""
    return [
        (event, event.extra)
        for event in history.events
        if event.type == kind and event.extra and name in event.extra and is_client(event.process)
    ]


def _refuse_results(history: History, name: Any) -> None:
    for event, fields in _of_clients(history, OK, name):
        result = fields[name]
        if not is_acknowledgement(result) and not repeats(result, event.value):
            expected = f'the result of the {event.f} in the field "value"'
            raise HistoryError(history.problems.file, event.line, expected, f'{short(result)} in "{name}"')


def _refuse_keys(history: History, name: Any) -> None:
    keyless = [(event, fields) for event, fields in _of_clients(history, INVOKE, name) if "key" not in fields]
    values = {freeze(fields[name]) for _, fields in keyless}
    names_operations = name == "id" and len(values) == len(keyless)
    if len(values) > 1 and not names_operations:
        cause = (
            f'the field "{name}" looks like a key, but only the field "key" is read; rename it, '
            'or add "key": null if all operations use one object'
        )
        raise HistoryError(history.problems.file, keyless[0][0].line, "", cause)
