"""Feeds a check with the results of an application and the events of the proxy, in real time."""

from __future__ import annotations

import inspect
import os
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

from tautolog.history.consumption import Event
from tautolog.testing.application.check import Check, Lost, NotProcessed, Unfinished, require_function
from tautolog.testing.application.comparison import Id, complete
from tautolog.testing.last_read import Hidden, Record, noting_hidden, until_visible

Results = Callable[[], Any] | os.PathLike[str]
"""A function that returns the processed ids, or a file with one in each line."""
SETTLE_S: Final = 2.0
POLL_S: Final = 0.08
IDLE: Final = 2
"""The wait between two looks, as a multiple of the time of a look. A slow query must leave the processor to the application."""


def reader(results: Results) -> Callable[[], Any]:
    """Return the function that reads the results."""
    __tracebackhide__ = True
    if isinstance(results, os.PathLike):
        path = Path(results)
        return lambda: path.read_bytes() if path.exists() else b""
    if inspect.iscoroutinefunction(results):
        raise TypeError("results: with real brokers, expected a plain function; call asyncio.run() in it")
    function = require_function(results)
    return lambda: complete(function())


class Watcher:
    """A check with real brokers. `ask` calls a method of the supervisor's `Cluster`."""

    def __init__(
        self,
        ask: Callable[..., Any],
        topic: str,
        results: Results,
        how: Id,
        allow: str | Iterable[str],
        timeout_s: float,
    ) -> None:
        __tracebackhide__ = True
        self.check = Check(topic, how, allow, timeout_s, SETTLE_S)
        self.results = reader(results)
        self._ask = ask
        self._position = 0
        self._look_s = 0.0
        self._hidden: Hidden = {}
        self._waited_at = -1
        """How many records had a result at the last wait for a transaction. A program that aborts for ever must not hold the check."""
        ask("programs.forget_failures")

    def look(self, records: Callable[[], Iterable[Record]]) -> bool:
        """Return whether the application is done, or raise `NotProcessed`.

        The events come first: a program writes a result before it commits, so no commit is seen without its results.
        But the open transaction of one instance hides what others have committed after it. So a missing result counts only when
        that transaction has ended.
        """
        __tracebackhide__ = True
        self._position, events = self._ask("programs.events", self._position)
        self.check.add(Event(*one) for one in events)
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
            return self.check.look(time.monotonic(), results, records())
        finally:
            self._look_s = time.monotonic() - began

    def wait(self) -> None:
        """Wait for the time of the next look."""
        time.sleep(min(max(POLL_S, IDLE * self._look_s), SETTLE_S))


def add_lines(error: NotProcessed, folder: Path | None, *lines: str) -> None:
    """Draw the picture of a failure, and add its path and these lines to the message."""
    if error.story is not None:
        descriptor, path = tempfile.mkstemp(".html", "story-", folder)
        with os.fdopen(descriptor, "w", encoding="utf-8") as page:
            page.write(error.story.picture())
        lines = (f"Picture:       {path}", *lines)
    error.args = ("\n".join([error.args[0], *lines]),)
