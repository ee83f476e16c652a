"""Translates the stored histories that the simulator of release 0.1 wrote.

There, a member of a group that got partitions wrote `assign` with the fields `group` and `member`; today it writes `assigned`. A
request for the committed offsets was a `seek` with the field `group`; today it is `committed`.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from tautolog_checkers.history.events import INVOKE, OK, Event, History


def in_new_vocabulary(history: History) -> History:
    """The history in today's vocabulary. The old one shows in a process that subscribes and then assigns as a member."""
    events = history.events
    members = {one.process for one in events if one.f == "assign" and one.extra and "member" in one.extra}
    if members:
        members &= {one.process for one in events if one.f == "subscribe"}
    return _translated(history, members) if members else history


def _translated(history: History, members: Container[Any]) -> History:
    """Translate the operations that have a `group`: each `seek`, and each `assign` of these processes."""
    begun: dict[Any, Event] = {}
    events = []
    for event in history.events:
        if event.type == INVOKE:
            begun[event.process] = event
        invoked = begun.get(event.process, event)
        f, value = event.f, event.value
        if f == invoked.f and "group" in (invoked.extra or ()):
            if f == "assign" and event.process in members:
                f = "assigned"
            elif f == "seek" and isinstance(invoked.value, list):
                f = "committed"
                answered = event.type == OK and isinstance(value, dict)
                value = dict.fromkeys(map(str, invoked.value), -1) | value if answered else None
        events.append(Event(event.index, event.process, event.type, f, value, event.time, event.extra, event.line))
    return History(events, history.problems, history.format)
