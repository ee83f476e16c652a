"""Lets a test that runs for minutes say what it has done, although pytest captures its output.

It shows no progress outside of pytest, or with `-q`. pytest loads this module in every project, so it imports nothing
heavy.
"""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any, Final

EVERY_SECONDS: Final = 30


class _RunningTest:
    def __init__(self, config: Any) -> None:
        self._config = config
        self._began = self._said = time.monotonic()
        self.work = Counter[str]()

    def say_if_due(self, activity: str) -> None:
        now, reporter = time.monotonic(), self._config.pluginmanager.get_plugin("terminalreporter")
        if now - self._said < EVERY_SECONDS or reporter is None or reporter.verbosity < 0:
            return
        self._said = now
        say(self._config, f"  after {now - self._began:.0f} s: {activity}")


def say(config: Any, text: str) -> None:
    """Show a text at once. A process of pytest-xdist shares only its standard error with the terminal."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    capture = config.pluginmanager.get_plugin("capturemanager")
    with capture.global_and_fixture_disabled() if capture else nullcontext():
        if reporter is None or hasattr(config, "workerinput"):
            print(text, file=sys.stderr, flush=True)  # noqa: T201  # see above
        else:
            reporter.write_line(text)
            reporter.flush()


_running: Final[list[_RunningTest]] = []
"""At most one."""


def pytest_runtest_setup(item: Any) -> None:
    """Note the running test."""
    _running[:] = [_RunningTest(item.config)]


def pytest_runtest_teardown() -> None:
    """Forget it."""
    _running.clear()


def count_work(counts: Mapping[str, int]) -> None:
    """Add to the work of the running test, and show the sums if it has been silent for long."""
    for test in _running:
        test.work.update(counts)
        test.say_if_due(", ".join(f"{name}: {count:,}" for name, count in test.work.items()))


def show_activity(activity: str) -> None:
    """Say what the running test is doing, if it has been silent for long."""
    for test in _running:
        test.say_if_due(activity)
