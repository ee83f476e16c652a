"""Gives the verdict of the comparison on a whole history.

The `rules` ask for the runs without faults that they need, and get the recorded ones. The runs with faults come in the order of the
history, so the verdict does not depend on how they were chosen.
"""

from __future__ import annotations

from contextlib import suppress

from tautolog.testing.application.check import NotProcessed, Unfinished
from tautolog.testing.application.equality.finding import Found
from tautolog.testing.application.equality.items import Item, Source
from tautolog.testing.application.equality.lines import View
from tautolog.testing.application.equality.rules import EqualityCheck, Runner
from tautolog.testing.application.equality.run import Run, Runs
from tautolog.testing.application.equality.task import Baseline, Outcome, Task
from tautolog.testing.application.equality.waiting import Waiting
from tautolog.testing.application.history import GaveUp, History, Measured


class _Recorded:
    """Hands out each run of a history once."""

    def __init__(self, runs: list[Run]) -> None:
        self.baseline = Baseline()
        self._left = list(runs)

    def probe(self, task: Task) -> Outcome:
        run = self._take(task)
        if not isinstance(run.end, Measured):
            raise Waiting(run, task, self.baseline).failure() or Unfinished("the history ends in its first run")
        baseline, measured = self.baseline, run.end
        baseline.quiet_s, baseline.work_s, baseline.batch = measured.quiet_s, measured.work_s, measured.batch
        baseline.partitions = set(measured.partitions)
        return run.outcome

    def run(self, task: Task) -> Outcome:
        run = self._take(task)
        waiting = Waiting(run, task, self.baseline)
        wait = waiting.at_end() if run.outcome.sent.keys() >= set(run.started.inputs) else None
        if wait is None or wait[0] < wait[1]:
            raise waiting.failure() or Unfinished(f"the history ends before {run.started.name} is over")
        run.outcome.waited_s = wait[1]
        return run.outcome

    def _take(self, task: Task) -> Run:
        wanted = [item.number for item in task.items], list(task.faults), task.delays is not None
        for run in self._left:
            if (list(run.started.inputs), list(run.started.faults), run.started.has_delays) == wanted:
                self._left.remove(run)
                if isinstance(run.end, GaveUp):
                    raise Unfinished(run.end.reason)
                return run
        raise Unfinished(f"the history lacks {task.name} that the verdict needs")


def verdict(history: History) -> NotProcessed | None:
    """Return the failure that a whole history shows, or None if it holds."""
    log = Runs(history.settings)
    for entry in history.entries:
        log.add(entry)
    try:
        _decide(log)
    except NotProcessed as failure:
        return failure
    return None


def _decide(log: Runs) -> None:
    settings, recorded = log.history.settings, _Recorded(log.runs)
    items = {number: Item(number) for run in log.runs for number in run.started.inputs}
    items |= {number: item for run in log.runs for number, item in run.outcome.sent.items()}
    source = Source([items[number] for number in sorted(items)], settings.topics)
    runner = Runner(recorded.baseline, recorded.probe, recorded.run)
    check = EqualityCheck(runner, source, settings.view or View(), settings.timeout_s, settings.allow, settings.require)
    check.begin(settings.places, len(log.runs[0].started.inputs) if log.runs else 0)
    tasks = [
        Task(run.started.name, [items[number] for number in run.started.inputs], run.started.faults)
        for run in log.runs
        if run.started.faults
    ]
    for position, task in enumerate(tasks):
        if isinstance(violation := check.decide(check.compare(task)), Found):
            raise check.failure(_smallest(check, violation, tasks[position + 1 :]), violation)
    check.coverage.require_no_doubts()
    if isinstance(end := log.runs[-1].end, GaveUp):
        raise Unfinished(end.reason)


def _smallest(check: EqualityCheck, found: Found, tasks: list[Task]) -> Found:
    for task in tasks:
        with suppress(NotProcessed):
            found = check.smaller_example(found, task) or found
    return found
