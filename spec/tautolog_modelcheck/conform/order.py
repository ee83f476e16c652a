"""Orders the events of a trace by their times, if these contradict its lines, as they do in joined logs."""

from __future__ import annotations

from datetime import datetime
from itertools import groupby
from typing import Any

import attrs

from tautolog_files.ordering import ClockWentBackError, by_time
from tautolog_modelcheck.conform.trace_file import Logged, Recording, TraceError

_ADVICE = "if the lines are in the right order, add --ignore-times"


def in_order(recording: Recording) -> Recording:
    """Return the trace with each part in the order in which it happened. That may be the same object.

    Raises:
        TraceError: no order agrees with the times.

    """
    events: list[Logged] = []
    for _, part in groupby(recording.events, key=lambda event: event.begins_part):
        events += _ordered(list(part))
    if all(old is new for old, new in zip(recording.events, events, strict=True)):
        return recording
    return attrs.evolve(recording, events=tuple(events))


def _ordered(events: list[Logged]) -> list[Logged]:
    timed = [(event, instant) for event in events if (instant := _instant(event.time)) is not None]
    try:
        positions = by_time([event.node for event, _ in timed], [instant for _, instant in timed])
    except ClockWentBackError as error:
        late, early = timed[error.position][0], timed[error.earlier][0]
        raise TraceError(
            f"line {late.line}: the time goes back from {early.time} to {late.time}; "
            f"if several nodes have written these lines, give each its own node, or, {_ADVICE}"
        ) from None
    if positions is None:
        return events
    for event in events:
        if _instant(event.time) is None:
            problem = "this event has no time, and the other times contradict the lines"
            raise TraceError(f"line {event.line}: {problem}; give it one, or, {_ADVICE}")
    return [events[position] for position in positions]


def _instant(time: Any) -> float | None:
    """A number, or a date of ISO 8601 in seconds. Any other time is a label, which is only compared for equality."""
    if type(time) in {int, float}:
        return time  # type: ignore[no-any-return]  # `float` would round nanoseconds
    try:
        return datetime.fromisoformat(time).timestamp()
    except (TypeError, ValueError):
        return None
