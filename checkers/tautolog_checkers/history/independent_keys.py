"""Reads Jepsen's independent keys, as its register test and Maelstrom's `lin-kv` write them.

Each value there is a pair of the key and the real value. `write [3, 1]` becomes `write 1` with the field `"key": 3`.

A register may also hold pairs. But its reads are invoked with null, and not with `[key, null]`, and its `cas` has two
values, and not a key and a pair.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import INVOKE, OK, Event, History, is_client
from tautolog_checkers.history.results import ANSWERING, is_acknowledgement


def has_independent_keys(history: History) -> bool:
    """Whether all operations are invoked with pairs, and one of them cannot be meant otherwise."""
    is_certain = False
    for event in history.events:
        if event.type != INVOKE or not is_client(event.process):
            continue
        if not _is_pair(event.value) or "key" in (event.extra or ()):
            return False
        key, value = event.value
        if event.f in ANSWERING or event.f == "acquire":
            is_certain |= value is None
        elif event.f == "cas":
            is_certain |= _is_pair(value) and key is not None and not _is_pair(key)
    return is_certain


def with_keys_in_fields(history: History) -> History:
    """The history with each key in the field `key`.

    Raises:
        HistoryError: a completion lacks the key of its invocation, and the reader was not lenient.

    """
    events = []
    keys: dict[Any, Any] = {}
    for event in history.events:
        if event.type == INVOKE and is_client(event.process):
            keys[event.process] = event.value[0]
        if event.process not in keys:
            events.append(event)
            continue
        key, value = keys[event.process], event.value
        if _is_pair(value) and value[0] == key:
            value = value[1]
        elif event.type == OK and (event.f in ANSWERING or not (is_acknowledgement(value) or value is False)):
            history.problems.refuse(event.line, "[key, value] with the key of the invocation", value)
            continue
        extra = {**(event.extra or {}), "key": key}
        events.append(Event(event.index, event.process, event.type, event.f, value, event.time, extra, event.line))
    return history.with_events(events)


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2
