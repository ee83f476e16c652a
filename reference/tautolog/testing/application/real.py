"""The clock of a test with real brokers, and the part of its runner that follows the consumers through the proxy.

Apart from the `stopwatch`, no other module of the checks reads the time or sleeps.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, Protocol

from tautolog.client.backlog import Standing
from tautolog.history.consumption import Event
from tautolog.testing.application.check import Interrupted
from tautolog.testing.application.history import CheckSettings, Entry, GaveUp, History, Position
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.recovery import Hangs, Setback
from tautolog.testing.application.stopwatch import Stopwatch

POLL_S: Final = 0.08
QUICK_POLL_S: Final = 0.01
"""The time between two looks grows from this one to `POLL_S`, because most programs react within milliseconds."""
IDLE: Final = 2
"""The wait between two looks, as a multiple of the time of a look. A slow query must leave the processor to the application."""
POSITION_S: Final = 0.5
"""The interval at which a position that stays the same is recorded again."""
DIGITS: Final = 6
"""The precision of the times in a history."""


class Check(Protocol):
    """Takes the entries of a history as they come."""

    history: History

    @property
    def progress(self) -> Progress:
        """How far the service is after them."""

    @property
    def hangs(self) -> Hangs:
        """Which of its partitions wait."""

    @property
    def setbacks(self) -> list[Setback]:
        """The faults from which it has not recovered."""

    @property
    def idle_kills(self) -> list[str]:
        """A sentence for each kill for a hang that is not among them."""

    def add(self, entry: Entry) -> None:
        """Take the next entry."""


class Deadline:
    """Ends a run that takes too long although it moves, and shows how far it is.

    `show` gets the progress, which may be throttled or overwritten. `say` gets text that must reach the user at once, and stay.
    """

    def __init__(
        self,
        seconds: float = math.inf,
        show: Callable[[str], None] = lambda _: None,
        say: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.say = say
        self.stopwatch = Stopwatch(say)
        self._seconds = seconds
        self._show = show
        self._name = "the start"
        self._began = time.monotonic()
        self._limit = math.inf
        self._extension_s = 0.0

    @contextmanager
    def at_most(self, seconds: float) -> Iterator[None]:
        """Limit all runs in the block together."""
        self._limit = time.monotonic() + seconds
        try:
            yield
        finally:
            self._limit = math.inf

    @property
    def is_over(self) -> bool:
        """Whether the time of `at_most` has passed."""
        return time.monotonic() > self._limit

    def begin(self, name: str) -> None:
        """A new run begins."""
        self._name, self._began, self._extension_s = name, time.monotonic(), 0.0

    def extend(self, seconds: float) -> None:
        """Give the present run more time."""
        self._extension_s += seconds

    @contextmanager
    def not_counting(self, waits_s: float) -> Iterator[None]:
        """The time of the block does not count. It must still end, so it gets its `waits_s` and its own deadline."""
        __tracebackhide__ = True
        began, before_s = time.monotonic(), self._extension_s
        self.extend(waits_s + self._seconds)
        try:
            yield
        finally:
            self._extension_s = before_s + time.monotonic() - began

    def note(self, progress: str) -> None:
        """Show the progress, or raise `Interrupted`."""
        __tracebackhide__ = True
        spent_s = time.monotonic() - self._began
        if spent_s > self._seconds + self._extension_s:
            raise Interrupted(
                f"{self._name} has not ended within the deadline of {self._seconds:g} s ({progress}). "
                "Raise --deadline, or choose fewer faults with --faults, --exclude-faults or --moments."
            )
        self._show(f"{self._name}: {spent_s:.0f} s, {progress}")


class Monitor:
    """Follows consumers through the proxy, and records what it sees for a `check`. `ask` calls a method of the supervisor's `Cluster`.

    `actors` are the beginnings of the names of the application's actors. Without any, each client belongs to it.
    """

    def __init__(
        self, ask: Callable[..., Any], check: Check, actors: Sequence[str] = (), deadline: Deadline | None = None
    ) -> None:
        self.ask = ask
        self.check = check
        self.deadline = deadline or Deadline()
        self._actors = list(actors)
        self._origin = time.monotonic()
        self._known_events = 0
        self._position: tuple[Progress, Position] | None = None
        """The last position, and the progress that has got it."""
        self._changed_at = -math.inf
        ask("programs.forget_failures")

    @property
    def settings(self) -> CheckSettings:
        """The settings of the history."""
        return self.check.history.settings

    @property
    def progress(self) -> Progress:
        """How far the service is, according to the history."""
        return self.check.progress

    def record(self, entry: Entry) -> None:
        """Add an entry to the history."""
        self.check.add(entry)

    @contextmanager
    def recording_interruptions(self) -> Iterator[None]:
        """Record why the runner cannot go on, if the block raises `Interrupted`."""
        __tracebackhide__ = True
        try:
            yield
        except Interrupted as error:
            if not any(isinstance(entry, GaveUp) for entry in self.check.history.entries[-1:]):
                self.record(GaveUp(self.now(), str(error)))
            raise

    # time

    def now(self) -> float:
        """Return the seconds since the test has begun."""
        return round(time.monotonic() - self._origin, DIGITS)

    def sleep(self, seconds: float) -> None:
        """Wait for a fixed time."""
        time.sleep(seconds)

    def expect_change(self) -> None:
        """Look again soon, because the application has just got something to do."""
        self._changed_at = self.now()

    def pause(self, least_s: float = 0.0) -> None:
        """Wait for the time of the next look, or raise `Interrupted` if no time is left."""
        __tracebackhide__ = True
        if self.deadline.is_over:
            raise Interrupted("the search for a smaller example has reached its time limit")
        self.sleep(max(least_s, min(POLL_S, QUICK_POLL_S + (self.now() - self._changed_at) / 8)))

    # traffic

    @property
    def last_event_at(self) -> float:
        """When the proxies last saw the application do something."""
        return self.progress.events[-1].seconds if self.progress.events else -math.inf

    def backlog(self) -> list[Standing]:
        """Return how far the application is in each of its partitions."""
        return [Standing(*fields) for fields in self.ask("backlog", list(self.settings.topics), self._actors)]

    def record_position(
        self, backlog: list[Standing], *, is_starting: bool = False, written: Sequence[str] = ()
    ) -> None:
        """Record a position, unless the history has just got the same."""
        now = self.now()
        if self._position is not None:
            progress, last = self._position
            is_same = progress is self.progress and last == Position(last.seconds, backlog, is_starting, written)
            if is_same and now < last.seconds + POSITION_S:
                return
        self._position = self.progress, Position(now, backlog, is_starting, written)
        self.record(self._position[1])

    def collect_events(self) -> None:
        """Record the new events. The supervisor has the same clock."""
        self._known_events, events = self.ask("programs.events", self._known_events)
        for seconds, *fields in events:
            self.record(Event(round(seconds - self._origin, DIGITS), *fields))

    def forget_events(self) -> None:
        """Skip the events that are not yet recorded."""
        self._known_events = self.ask("programs.events", 2**62)[0]

    def look(self) -> None:
        """Record how far the application is, and its new events."""
        backlog = self.backlog()
        self.collect_events()
        self.record_position(backlog)
