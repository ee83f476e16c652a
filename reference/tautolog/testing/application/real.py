"""Follows the consumers of an application in real time, and feeds a check with its results and the events of the proxy."""

from __future__ import annotations

import math
import os
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tautolog.client.backlog import Standing
from tautolog.history.consumption import Event
from tautolog.testing.application.check import Check, Lost, NotProcessed, Unfinished
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.places import Results, reader
from tautolog.testing.application.progress import Progress
from tautolog.testing.fixtures.last_read import Hidden, Record, noting_hidden, read_all, until_visible

if TYPE_CHECKING:
    from tautolog.testing.application.load import Filler

SETTLE_S: Final = 2.0
POLL_S: Final = 0.08
QUICK_POLL_S: Final = 0.01
"""The time between two looks grows from this one to `POLL_S`, because most programs react within milliseconds."""
IDLE: Final = 2
"""The wait between two looks, as a multiple of the time of a look. A slow query must leave the processor to the application."""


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
        self._seconds = seconds
        self._show = show
        self._name = "the start"
        self._began = time.monotonic()
        self._limit = math.inf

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
        self._name, self._began = name, time.monotonic()

    def note(self, progress: str) -> None:
        """Show the progress, or raise `Unfinished`."""
        __tracebackhide__ = True
        spent_s = time.monotonic() - self._began
        if spent_s > self._seconds:
            raise Unfinished(
                f"{self._name} has not ended within the deadline of {self._seconds:g} s ({progress}). "
                "Choose a longer deadline, or fewer faults."
            )
        self._show(f"{self._name}: {spent_s:.0f} s, {progress}")


class Monitor:
    """Follows consumers through the proxy. `ask` calls a method of the supervisor's `Cluster`.

    `actors` are the beginnings of the names of the application's actors. Without any, each client belongs to it.
    """

    def __init__(
        self, ask: Callable[..., Any], progress: Progress, actors: Sequence[str] = (), deadline: Deadline | None = None
    ) -> None:
        self.ask = ask
        self.progress = progress
        self.deadline = deadline or Deadline()
        self.events: list[Event] = []
        self._actors = list(actors)
        self._position = 0
        self._changed_at = -math.inf
        ask("programs.forget_failures")

    def expect_change(self) -> None:
        """Look again soon, because the application has just got something to do."""
        self._changed_at = time.monotonic()

    def pause(self, least_s: float = 0.0) -> None:
        """Wait for the time of the next look, or raise `Unfinished` if no time is left."""
        __tracebackhide__ = True
        if self.deadline.is_over:
            raise Unfinished("the time is over")
        time.sleep(max(least_s, min(POLL_S, QUICK_POLL_S + (time.monotonic() - self._changed_at) / 8)))

    @property
    def last_event_at(self) -> float:
        """When the proxies last saw the application do something."""
        return self.events[-1].seconds if self.events else -math.inf

    def backlog(self) -> list[Standing]:
        """Return how far the application is in each of its partitions."""
        return [Standing(*fields) for fields in self.ask("backlog", list(self.progress.topics), self._actors)]

    def collect_events(self) -> None:
        """Add the new events."""
        self._position, events = self.ask("programs.events", self._position)
        self.events += [Event(*fields) for fields in events]

    def forget_events(self) -> None:
        """Drop all events until now."""
        self._position, self.events = self.ask("programs.events", 2**62)[0], []

    def look(self) -> None:
        """Bring the progress and the events up to date."""
        self.progress.note(time.monotonic(), self.backlog())
        self.collect_events()


class Watcher:
    """A check with real brokers. Without a `monitor`, it follows all clients."""

    def __init__(
        self,
        ask: Callable[..., Any],
        topic: str,
        results: Results,
        how: Id,
        allow: str | Iterable[str],
        timeout_s: float,
        monitor: Monitor | None = None,
    ) -> None:
        __tracebackhide__ = True
        self._monitor = monitor or Monitor(ask, Progress([topic], timeout_s))
        self.check = Check(topic, how, allow, timeout_s, SETTLE_S, self._monitor.progress)
        self.results = reader(results)
        self.filler: Filler | None = None
        self.check.read = lambda name: read_all(ask, [(name, number) for number in range(ask("partitions", name))])
        self._ask = ask
        self._known_events = 0
        self._look_s = 0.0
        self._hidden: Hidden = {}
        self._waited_at = -1
        """How many records had a result at the last wait for a transaction. A program that aborts for ever must not hold the check."""

    def look(self, records: Callable[[], Iterable[Record]]) -> bool:
        """Return whether the application is done, or raise `NotProcessed`.

        The events come first: a program writes a result before it commits, so no commit is seen without its results.
        But the open transaction of one instance hides what others have committed after it. So a missing result counts only when
        that transaction has ended.
        """
        __tracebackhide__ = True
        found = self.check.comparison
        self._monitor.deadline.note(f"{found.processed} of {len(found.records)} records have a result")
        self._monitor.look()
        self.check.add(self._monitor.events[self._known_events :])
        self._known_events = len(self._monitor.events)
        try:
            return self._compare(records)
        except (Lost, Unfinished):
            if not self._hidden or self._waited_at == self.check.comparison.processed:
                raise
        self._waited_at = self.check.comparison.processed
        until_visible(self._ask, self._hidden)
        self.check.excuse(time.monotonic())
        return self._compare(records)

    def _compare(self, records: Callable[[], Iterable[Record]]) -> bool:
        __tracebackhide__ = True
        began = time.monotonic()
        try:
            with noting_hidden() as self._hidden:
                results = self.results()
        except Exception as error:  # noqa: BLE001  # the check raises it, now or after the timeout
            self.check.failed_to_read(time.monotonic(), error)
            return False
        try:
            fillers = self.filler.records if self.filler else []
            is_done = self.check.look(time.monotonic(), results, [*records(), *fillers])
        finally:
            self._look_s = time.monotonic() - began
        if self.filler is not None:
            self.filler.feed(time.monotonic(), self.check)
        return is_done

    @property
    def wait_s(self) -> float:
        """The time between two looks while nothing is about to change."""
        return min(max(POLL_S, IDLE * self._look_s), SETTLE_S)

    def wait(self) -> None:
        """Wait for the time of the next look. A line that is half written needs the whole time."""
        self._monitor.pause(self.wait_s if self.check.has_suspicion else min(IDLE * self._look_s, SETTLE_S))


def add_lines(error: NotProcessed, folder: Path | None, *lines: str) -> None:
    """Draw the picture of a failure, and add its path and these lines to the message."""
    if error.story is not None:
        descriptor, path = tempfile.mkstemp(".html", "story-", folder)
        with os.fdopen(descriptor, "w", encoding="utf-8") as page:
            page.write(error.story.picture())
        lines = (f"Picture:       {path}", *lines)
    error.args = ("\n".join([error.args[0], *lines]),)
