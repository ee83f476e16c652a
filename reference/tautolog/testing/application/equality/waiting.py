"""Decides from its history whether a run of the comparison has waited long enough, and why it has failed if it does not get on.

A run is over when the program is done, as `progress` defines it, and its results have stopped changing. If results are missing
that the run without faults had, it waits for them as long as its `Task` says.
"""

from __future__ import annotations

import math
from collections import Counter
from itertools import pairwise
from typing import Final

from tautolog.testing.application import blocked
from tautolog.testing.application.check import RECOVERY, Circling, NotProcessed, Unfinished
from tautolog.testing.application.comparison import as_text
from tautolog.testing.application.equality.lines import Line, Lines, View
from tautolog.testing.application.equality.run import Run
from tautolog.testing.application.equality.task import QUIET_S, TIMER_S, Baseline, Task
from tautolog.testing.application.history import CheckSettings
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.application.progress import since_last_commit
from tautolog.testing.application.recovery import refused_commits
from tautolog.testing.application.story import named, tell, tell_run

LATE_S: Final = 3.0
"""The least time for which the results must stay the same if they can come after the commit, as with an outbox."""


def patience_s(settings: CheckSettings) -> float:
    """Return how long a run without faults waits for a commit or a result that may never come."""
    return max(settings.timeout_s / 3, min(TIMER_S, settings.timeout_s / 2))


class Waiting:
    """The rules for one `run` of a `task`."""

    def __init__(self, run: Run, task: Task, baseline: Baseline) -> None:
        self._run, self._task, self._baseline = run, task, baseline
        self._settings = run.progress.settings
        self.effects = task.effects.of(task.items)

    def missing(self) -> tuple[Lines, list[Line]]:
        """Return the missing results, and those of them that are worth the wait."""
        outcome, expected = self._run.outcome, self._task.expected or Counter()
        view, usual = self._settings.view or View(), self._task.usual
        actual = view.of(self.effects.links.distinct(view, outcome.lines))
        if not (missing := expected - actual):
            return missing, []
        fates = self.effects.fates(expected, actual, outcome.refused - usual, outcome.given_up - usual)
        return missing, self.effects.awaited(missing, fates)

    def is_settled(self) -> bool:
        """Whether no crash can repair what the last error has lost: the input is committed, or has its results.

        A crash would also end a hang, and a result may be older than the error. So a test that requires recovery waits
        for the commit, unless that would cost the interval of a timer.
        """
        run, progress = self._run, self._run.progress
        if self._task.expected is None or progress.is_committed:
            return True
        needs_commit = RECOVERY in self._settings.require and progress.commits and not self._baseline.has_timer
        if not needs_commit and self._has_results_so_far(self._task.expected):
            return True
        if progress.commits or not progress.is_fetched:
            return False
        # Its commits never reach the end, as with a batch that is not full. So its next commit is all that can come.
        commits = [event.seconds for event in progress.events if event.kind == "committed"]
        faults = [event.seconds for event in progress.events if event.kind == "fault"]
        never_commits = "before_commit" not in self._baseline.state.seen
        return never_commits or commits[-1:] > faults[-1:] or run.now > progress.backs_off_until + TIMER_S

    def _has_results_so_far(self, expected: Lines) -> bool:
        """Only results that name their inputs can show that."""
        outcome, effects = self._run.outcome, self.effects
        if effects.untied or not effects.fields:
            return False
        due = outcome.sent.keys() - outcome.given_up - outcome.refused
        missing = expected - (self._settings.view or View()).of(outcome.lines)
        return all((numbers := effects.named(line)) and numbers.isdisjoint(due) for line in missing)

    def at_end(self) -> tuple[float, float] | None:
        """Return how long the results had stayed the same at the last read, and how long they must. None if the program has work left."""
        run, task, baseline, progress = self._run, self._task, self._baseline, self._run.progress
        if blocked.possible_loops(progress, run.now):
            return None
        is_over = progress.is_done and not run.is_hidden
        if task.expected is None and is_over:
            return run.quiet_s, baseline.quiet_s
        if task.expected is None:  # a filter may not commit the records that it drops
            return (run.quiet_s, patience_s(self._settings)) if progress.is_fetched and not run.is_hidden else None
        if self.missing()[1]:
            return (run.rested_s, max(task.patience_s, baseline.quiet_s)) if is_over else None
        # The last commit may have failed, or may wait for its timer.
        return (run.quiet_s, QUIET_S * (1 if is_over else 2) + 2 * baseline.work_s) if progress.is_fetched else None

    def is_unreadable(self, now: float) -> bool:
        """Whether a read of the results that fails at this time is final."""
        return now - self._run.read_at >= self._settings.timeout_s and self._run.progress.has_timed_out(now)

    def is_stuck(self, now: float) -> bool:
        """Whether the run has a `failure`, unless the next read shows progress."""
        return blocked.is_stuck(self._run.progress, now)

    def failure(self) -> NotProcessed | None:
        """Return the failure of a program that is stuck."""
        run, timeout_s = self._run, self._settings.timeout_s
        if not self.is_stuck(run.now):
            return None
        if failure := blocked.failure(run.progress, run.now, run.records) or refused_commits(run.progress, run.now):
            return failure
        events, outcome = run.outcome.all_events(), run.outcome
        if run.copies is not None and (item := outcome.sent.get(run.copies.number)):
            headline = (
                f"{'record' if item.record else 'request'} {short_repr(as_text(item.value))} circles without a result"
            )
            own = [event for event in events if item.record and event.topic in {"", item.record.topic}]
            story = tell(headline, [item.record], own) if item.record else tell_run(headline, run.copies.topic, events)
            return (Circling if outcome.lines else Unfinished)(  # without any result, all may wait for a server
                f"{story}\nThe topic {run.copies.topic} has it {run.copies.count} times, and no result has come for "
                f"{timeout_s:g} s. Limit the attempts, and then write a dead letter.",
                story,
            )
        last = f" The last fault was {named(outcome.struck[-1])}." if outcome.struck else ""
        if missing := self.missing()[1]:
            example = f"{short_repr(missing[0].text)} in {missing[0].place}"
            last += f" It still lacks {len(missing)} of its results, such as {example}."
        why = "An open transaction hides some results." if run.is_hidden else run.progress.work_left()
        return Unfinished(
            f"in {run.started.name}, the program has done nothing for {timeout_s:g} s. {why}{last}{since_last_commit(events)}"
        )


def first_run_needs_s(run: Run, began: float) -> float:
    """Return how long the results must stay the same in the first run, whose last input was sent at `began`, and is committed.

    Nothing is known of the program yet. Its results may still wait in an outbox, and the rows look complete meanwhile.
    """
    settings = run.progress.settings
    is_prompt = began < run.changed_at <= (run.done_at or run.now) and run.progress.backlog
    needed_s = QUIET_S if is_prompt else LATE_S if run.changed_at > began else patience_s(settings)
    has_empty_place = bool(set(settings.places) - {line.place for line in run.outcome.lines})
    may_poll = has_empty_place or max(produce_delays(run), default=0) > QUIET_S
    return max(needed_s, patience_s(settings)) if may_poll else needed_s


def produce_delays(run: Run) -> list[float]:
    """Return the time from the response to each request until the next produce, which may come just before the response."""
    produces = [event.seconds for event in run.progress.events if event.kind == "produced"]
    times = [run.progress.started_at, *(event.seconds for event in run.outcome.requests)]
    return [
        next((seconds - answered for seconds in produces if seconds > sent), math.inf)
        for sent, answered in pairwise(times)
    ]
