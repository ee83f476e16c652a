"""Decides in which order the events of a history happened. All checks take that order from their positions.

It is the order of the lines, unless the clients' times clearly contradict it, as they do in joined files. Without
times, the same goes for the indexes.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from operator import attrgetter, le
from typing import Final

from tautolog_checkers.history.events import INVOKE, Event, History, is_client
from tautolog_checkers.history.problems import HistoryError
from tautolog_files.ordering import ClockWentBackError, by_time

LINES: Final = "lines"
_ADVICE: Final = "if the lines are in the right order, add --ignore-times"


def in_order(history: History) -> tuple[History, str]:
    """Return the history in the order in which it happened, and what gives that order: "lines", "time" or "index".

    Raises:
        HistoryError: no order agrees with the times. A lenient reader has no event to skip here.

    """
    field = _contradicting_field(history.events)
    if field is None:
        return history, LINES
    read: Callable[[Event], int] = attrgetter(field)
    events = [event for event in history.events if is_client(event.process) and read(event) is not None]
    # With a coarse clock, operations that touch may have overlapped. So invocations come first.
    ranks = [int(event.type != INVOKE) for event in events]
    try:
        positions = by_time([event.process for event in events], list(map(read, events)), ranks)
    except ClockWentBackError as error:
        late, early = events[error.position], events[error.earlier]
        cause = (
            f"the {field} of process {late.process} goes back from {read(early)} to {read(late)}; "
            f"give each client its own process, or, {_ADVICE}"
        )
        raise HistoryError(history.problems.file, late.line, "", cause) from None
    if positions is None:
        return history, LINES
    for event in history.events:
        if is_client(event.process) and read(event) is None:
            cause = f"this event has no time, and the other times contradict the lines; give it one, or, {_ADVICE}"
            raise HistoryError(history.problems.file, event.line, "", cause)
    ordered = [events[position] for position in positions]
    return history.with_events(_with_system_events(ordered, history.events, read)), field


def _contradicting_field(events: list[Event]) -> str | None:
    """The field whose values may contradict the lines. This is all that most histories need, so it must be fast."""
    times = [event.time for event in events if event.time is not None]
    if not _ascend(times):
        return "time"
    if _ascend([event.index for event in events]):
        return None
    has_clock = bool(times) and times[0] != times[-1]
    return None if has_clock else "index"


def _ascend(numbers: list[int]) -> bool:
    return all(map(le, numbers, islice(numbers, 1, None)))


def _with_system_events(ordered: list[Event], events: list[Event], read: Callable[[Event], int]) -> list[Event]:
    """Put each event of the system at its time. One without a time stays behind the line before it."""
    waiting = []
    time = read(ordered[0])
    for event in events:
        if read(event) is not None:
            time = read(event)
        if not is_client(event.process):
            waiting.append((time, event))
    waiting.sort(key=lambda entry: entry[0])
    waiting.reverse()
    merged = []
    for event in ordered:
        while waiting and waiting[-1][0] < read(event):
            merged.append(waiting.pop()[1])
        merged.append(event)
    return merged + [event for _, event in reversed(waiting)]
