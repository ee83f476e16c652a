"""Spends a budget of time on the tests that do more at night: `make nightly MINUTES=60`.

In a turn, one process runs one test function at its full size, with fresh seeds. The searches get a third of the time.
The other tests continue the queue of the last night. The run ends on time, and says what it ran. Each failure comes
with the command that repeats it, and makes the exit code 1. Without a failure, the code is 2 if the run was
interrupted, could not save its queue, or had no turn that passed.
"""

import argparse
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from support import early_failures, nightly_tests, reports, sizes
from support.nightly_turns import Queue, Turns
from tautolog.local.watchdog import Watchdog

TESTS = Path(__file__).parent
OPTIONS = ("-m", "not apache_kafka", "--failures-at-once", "--tb=short", "--force-reruns=0", "-rs")
"""No test runs a second time, because a failure of real processes that does not repeat can be a find."""
STOP_S = 10
"""The turns end this long before the time is over, so that their tests can stop their servers."""
PASSED, FAILED, SKIPPED, STOPPED = "passed", "FAILED", "skipped", "stopped"
PASSED_CASE = re.compile(r"(?m)^\S+::\S+ PASSED")
"""A search prints a line for each case, because a turn that is stopped may end without pytest's summary."""


class Night:
    """Runs turns in several threads."""

    def __init__(self, tests, root, seconds, queue):
        self._tests, self._root = tests, root
        self._end = time.monotonic() + seconds - STOP_S
        self._order = Turns(tests, queue, seconds)
        self._searched = {test.search: Counter() for test in tests if test.search}
        """How many cases of each search have passed and failed."""
        self._lock = threading.Lock()
        self._interrupted = False
        self.turns = []
        """The name of the test and the result of each turn."""
        self.repeats = []
        """The command of each failure."""
        self.problems = set()
        """What went wrong with the night itself."""

    def left_s(self):
        return 0 if self._interrupted else self._end - time.monotonic()

    def run(self, jobs):
        """SIGTERM ends the night as Ctrl-C does, so the summary still has the failures."""
        handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
        with ThreadPoolExecutor(jobs) as pool:
            try:
                list(pool.map(self._work, range(jobs)))
            except KeyboardInterrupt:
                self._interrupted = True
                self.problems.add("the night was interrupted")
            finally:
                signal.signal(signal.SIGTERM, handler)

    def _work(self, _job):
        while self.left_s() > 0 and (test := self._next()):
            self._turn(test, random.randrange(1, 10**9))

    def _next(self):
        with self._lock:
            return self._order.begin(self.left_s())

    def _turn(self, test, seed):
        name, began = test.name, time.monotonic()
        with tempfile.NamedTemporaryFile("r", encoding="utf-8") as early:
            code, output = self._pytest(test, seed, early.name)
            if failure := early.read():
                output += f"\nthe turn ended during the shrinking of this failure:\n{failure}\n"
                output += reports.REPEAT + reports.command(name, seed)
        repeats = [line.removeprefix(reports.REPEAT) for line in output.splitlines() if line.startswith(reports.REPEAT)]
        repeats = list(dict.fromkeys(repeats))  # a case can fail again in its teardown
        if repeats or code not in {None, pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
            result, repeats = FAILED, repeats or [reports.command(name, seed)]
        elif code is None:
            result = STOPPED
        else:
            result = PASSED if " passed" in output else SKIPPED
        with self._lock:
            try:
                self._order.end(test, time.monotonic() - began, was_stopped=code is None)
            except OSError as error:  # a full disk must not hide the result of this turn
                self.problems.add(f"the queue could not be saved: {error}")
            if test.search:
                self._searched[test.search].update(passed=len(PASSED_CASE.findall(output)), failed=len(repeats))
            self.turns.append((name, result))
            self.repeats += repeats
            say(f"{result:8}{time.monotonic() - began:5.0f} s  seed {seed:<9}  {name}")
            if result in {FAILED, SKIPPED}:
                say(output)

    def _pytest(self, test, seed, early):
        """Return the exit code, or None if the time was over first, and the output."""
        command = [sys.executable, "-m", "pytest", *OPTIONS, test.name]
        if test.search:
            command.append("--verbosity=1")
        environment = os.environ | {sizes.VARIABLE: str(seed), early_failures.VARIABLE: early}
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": subprocess.STDOUT}
            with (
                Watchdog(signal.SIGKILL) as watchdog,  # otherwise the turn would outlast a night that is killed
                subprocess.Popen(
                    command, cwd=self._root, env=environment, start_new_session=True, **streams
                ) as process,
            ):
                watchdog.register(process.pid)
                while (code := process.poll()) is None and self.left_s() > 0:
                    time.sleep(0.1)
                if code is None:
                    process.send_signal(signal.SIGINT)
                    with suppress(subprocess.TimeoutExpired):
                        process.wait(STOP_S / 2)
                with suppress(ProcessLookupError):  # also the processes that a test has left behind
                    os.killpg(process.pid, signal.SIGKILL)
            watchdog.cancel()
            output.seek(0)
            return code, output.read()

    def summary(self):
        results = Counter(result for _, result in self.turns)
        ended = {name for name, result in self.turns if result in {PASSED, FAILED}}
        counts = ", ".join(f"{results[result]} {result.lower()}" for result in (PASSED, FAILED, SKIPPED, STOPPED))
        lines = [f"turns: {counts}", f"{len(ended)} of {len(self._tests)} tests had a whole turn"]
        for name, cases in self._searched.items():
            lines.append(f"{name}: {cases['passed']} passed, {cases['failed']} failed")
        if self._searched:
            lines.append(f"the searches had {self._order.search_share():.0%} of the time")
        return "\n".join([*lines, *sorted(self.problems), *(reports.REPEAT + command for command in self.repeats)])


def default_queue():
    """It is outside the repository, so that it outlasts `make clean` and a new clone."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "tautolog", "nightly-queue.txt")


def say(text):
    print(text, flush=True)  # noqa: T201  # the report is the product


def main(arguments=None, folder=TESTS):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, required=True)
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="how many tests run at the same time")
    parser.add_argument(
        "--only", default="", metavar="TEXT", help="only the tests with this text in their path or name"
    )
    parser.add_argument(
        "--queue", type=Path, default=default_queue(), metavar="FILE", help="keeps the order (default: %(default)s)"
    )
    options = parser.parse_args(arguments)
    if options.jobs < 1 or not 60 * options.minutes > STOP_S:
        parser.error(f"expected at least one job, and more than {STOP_S} seconds")
    began = time.monotonic()
    all_tests = nightly_tests.find(folder)
    tests = [test for test in all_tests if options.only in test.name]
    if not tests:
        parser.error(f"no test with a full size has {options.only!r} in its path or name")
    try:
        queue = Queue(options.queue, [test.name for test in all_tests if not test.search])
    except OSError as error:
        parser.error(f"--queue: {error}")
    night = Night(tests, folder.parent, 60 * options.minutes - (time.monotonic() - began), queue)
    night.run(options.jobs)
    say(night.summary())
    if night.repeats:
        return 1
    return 0 if not night.problems and any(result == PASSED for _, result in night.turns) else 2


if __name__ == "__main__":
    sys.exit(main())
