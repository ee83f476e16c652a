"""The first run of the program. It has no faults, and measures the `Baseline` by which all later runs know how long to wait."""

from __future__ import annotations

import math
import time
from collections import Counter
from itertools import pairwise
from statistics import median
from typing import Final

import attrs

from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.check import Unfinished
from tautolog.testing.application.equality.task import CHUNK, QUIET_S, STEP_S, TIMER_S, Outcome
from tautolog.testing.application.equality.trial import Trial
from tautolog.testing.application.load import MOST_FILLERS
from tautolog.testing.application.real import POLL_S

LATE_S: Final = 3.0
"""The least time for which the results must stay the same if they can come after the commit, as with an outbox."""
SINGLES: Final = 3
"""The number of records that the first run sends one by one, in order to count the requests for one record."""


class Probe(Trial):
    """A run that fills its baseline."""

    def run(self) -> Outcome:
        """Run without faults, and learn the baseline. If the program waits for a full batch, the load grows. Raises `BegunTooEarly`."""
        __tracebackhide__ = True
        baseline, view = self._baseline, self._setup.view
        before = view.of(self._begin())
        self._send(1)
        baseline.start_s = time.monotonic() - self._driver.began
        self._until_idle()
        requests = self._count_requests() if len(self._waiting) > SINGLES else self._requests()
        self._read()
        has_results = view.of(self._outcome.lines) != before
        began, number = time.monotonic(), len(self._waiting)
        self._send(number)
        self._learn_the_end(began, number)
        if self._setup.source.topics and not has_results and (not self._progress.commits or self._changed_at < began):
            self._look_for_a_batch()
        if self._error is not None:
            raise self._error
        baseline.added = view.of(self._outcome.lines) - before
        if not baseline.added:
            earlier = f" They had {before.total()} lines before it: does `reset` delete earlier results?" * bool(before)
            raise Unfinished(
                f"the load has not changed the results in {', '.join(self._setup.places)}, so a comparison proves nothing. "
                f"A program that holds its results back needs a timeout three times as long as it does so.{earlier}"
            )
        self._driver.require_dependencies()
        for key, count in self._requests().items():
            requests[key] = requests[key] or min(count, CHUNK)  # a batch has requests that no single record has
        state = self._driver.state
        commands = {
            name: attrs.evolve(command, requests={server: requests[name, server] for server in command.requests})
            for name, command in state.commands.items()
        }
        baseline.state = attrs.evolve(state, commands=commands)
        baseline.partitions = {standing[:2] for standing in self._progress.backlog if standing.end}
        return self._outcome

    def _look(self) -> ProgramState:
        __tracebackhide__ = True
        super()._look()
        self._driver.require_early_consumers()
        return self._driver.state

    def _requests(self) -> Counter[tuple[str, str]]:
        """Return the requests of each command to each dependency."""
        commands = self._driver.state.commands.items()
        return Counter({(name, server): count for name, own in commands for server, count in own.requests.items()})

    def _count_requests(self) -> Counter[tuple[str, str]]:
        most: Counter[tuple[str, str]] = Counter()
        busy_s = []
        for _ in range(SINGLES):
            self._driver.count_requests()
            self._send(1)
            self._until_idle()
            busy_s.append(self._driver.last_event_at - self._sent_at)
            most |= self._requests()
            self._baseline.has_timer |= not self._progress.is_committed
        if self._setup.request and not self._progress.backlog:  # a response is the commit of a request
            self._baseline.step_s = min(STEP_S, max(POLL_S, 3 * median(busy_s)))
        return most

    def _learn_the_end(self, began: float, number: int) -> None:
        """Wait for the end without knowing how it looks, and note how long the results have needed."""
        __tracebackhide__ = True
        baseline, patience_s = self._baseline, self._patience_s
        done_at = None
        while True:
            self._look()
            is_done, quiet_s = self._progress.is_committed, self._quiet_s
            self._read()
            if is_done:
                done_at = done_at or time.monotonic()
                is_prompt = began < self._changed_at < done_at and self._progress.backlog
                needed_s = QUIET_S if is_prompt else LATE_S if self._changed_at > began else patience_s
                if min(quiet_s, self._quiet_s) >= (max(needed_s, patience_s) if self._may_poll() else needed_s):
                    break
            elif self._progress.is_fetched and min(quiet_s, self._quiet_s) >= patience_s and not self._circling():
                self._progress.commits, baseline.has_timer = False, False
                break
            else:
                self._require_progress()
        baseline.work_s = max(0, self._changed_at - began) / max(number, 1)
        if done_at is None or self._changed_at > done_at or not self._progress.backlog:
            baseline.quiet_s = max(LATE_S, 2 * (self._changed_at - (done_at or self._changed_at)))
        if delays_s := [delay_s for delay_s in self._produce_delays() if QUIET_S < delay_s < math.inf]:
            baseline.quiet_s = max(baseline.quiet_s, min(patience_s, max(TIMER_S, 2 * max(delays_s))))

    def _produce_delays(self) -> list[float]:
        """Return the time from the response to each request until the next produce, which may come just before the response."""
        produces = [event.seconds for event in self._driver.events if event.kind == "produced"]
        times = [self._driver.began, *(event.seconds for event in self._outcome.events)]
        return [
            next((seconds - answered for seconds in produces if seconds > sent), math.inf)
            for sent, answered in pairwise(times)
        ]

    def _may_poll(self) -> bool:
        """Whether results may still wait in an outbox. Nothing shows that wait, and the rows look complete meanwhile."""
        has_empty_place = bool(self._setup.places.keys() - {line.place for line in self._outcome.lines})
        return has_empty_place or max(self._produce_delays(), default=0) > QUIET_S

    def _look_for_a_batch(self) -> None:
        """A program has no batch if single records change its results. Otherwise more and more records come, until some do."""
        __tracebackhide__ = True
        if sum(self._is_changed_by(1, STEP_S + self._baseline.work_s) for _ in range(2 * CHUNK)) >= CHUNK:
            return
        sent = self._outcome.sent
        before = len(sent) if self._outcome.lines else 0
        while len(sent) < min(MOST_FILLERS, self._setup.source.size or MOST_FILLERS):
            if self._is_changed_by(max(CHUNK, len(sent) - before), 1):
                while not self._progress.is_committed and self._quiet_s < QUIET_S:
                    self._look()
                if (
                    self._progress.is_committed and not self._progress.commits
                ):  # no batch was full, but a slow timer has committed all
                    self._progress.commits = True
                else:
                    self._baseline.batch, self._progress.commits = len(sent) - before + 2 * CHUNK, False
                self._baseline.quiet_s = LATE_S
                return

    def _is_changed_by(self, number: int, wait_s: float) -> bool:
        __tracebackhide__ = True
        known, began = len(self._outcome.sent), time.monotonic()
        self._waiting = self._setup.source.first(known + number)[known:]
        self._send(number)
        while self._changed_at < began and time.monotonic() < began + wait_s:
            self._look()
            self._read()
        return self._changed_at > began
