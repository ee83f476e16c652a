"""Decides from a history whether a service has recovered from each fault by itself: a new input must get a real result.

Two things show that it has not. The test had to kill the service because it hung, or healthy inputs became dead letters. Both are
named beside the verdict, and are violations only if the test requires recovery, because such a service need not lose anything. So is a
service that is stuck and repeats a refused commit; without that requirement, its verdict is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from tautolog.client.backlog import Place
from tautolog.history.consumption import Event
from tautolog.local.programs.names import ERRORS
from tautolog.testing.application import fixes
from tautolog.testing.application.check import RECOVERY, ROUNDS, NotRecovered
from tautolog.testing.application.history import Entry, FaultEnded, Position
from tautolog.testing.application.progress import Progress, Struck
from tautolog.testing.application.story import named, tell_run

SLACK_SHARE: Final = 0.25
"""The share of the timeout after an error within which input must have begun to wait, if a later kill is to count as a hang."""
ONLY_SLOW: Final = "If the service is only slow, or backs off for so long, raise --timeout."


class Setback(NamedTuple):
    """A fault from which the service has not recovered. The `events` have all that happened from that fault on."""

    text: str
    advice: str
    struck: Struck
    events: list[Event]

    def failure(self) -> NotRecovered:
        """Return it as a violation."""
        events = [event for event in self.events if event.seconds >= self.struck.armed_at]
        story = tell_run(self.text, "the test requires recovery", events)
        return NotRecovered(f"{story}\n{self.advice}", story)


def sentences(setbacks: Sequence[Setback]) -> list[str]:
    """Return the first setback of each kind, because the others usually have the same cause."""
    return list({setback.advice: setback.text for setback in reversed(setbacks)}.values())


def dead_letters_after(progress: Progress, number: int) -> Setback:
    """Return the setback of a service that has given up all of a `number` of inputs that were sent after the last fault."""
    last = progress.struck[-1]
    inputs = (
        "the only healthy input became a dead letter"
        if number == 1
        else f"{number} healthy inputs in a row became dead letters"
    )
    text = f"the service has not recovered from {named(last.fault)}: after that fault, {inputs}"
    return Setback(text, fixes.DEAD_LETTERS, last, progress.events)


def refused_commits(progress: Progress, now: float) -> NotRecovered | None:
    """Return the violation of a stuck service that still repeats a commit which Kafka refuses, although no fault is active."""
    if not (RECOVERY in progress.settings.require and progress.struck):
        return None
    committed_at = max((event.seconds for event in progress.events if event.kind == "committed"), default=-math.inf)
    since = max(committed_at, progress.undisturbed_since(now))
    refusals = [event for event in progress.events if event.kind == "refused" and event.seconds >= since]
    if not refusals or refusals[-1].seconds < now - progress.settings.timeout_s / 2:
        return None
    last = refusals[-1]
    if (times := sum(event._replace(seconds=last.seconds) == last for event in refusals)) < ROUNDS:
        return None
    cause = next((struck for struck in progress.struck if struck.ended_at >= committed_at), progress.struck[-1])
    text = (
        f"the service has not recovered from {named(cause.fault)}: {last.actor} repeats a commit, "
        f"which Kafka has refused {times} times with {last.text}"
    )
    return Setback(text, fixes.REFUSED_COMMIT, cause, progress.events).failure()


class Hangs:
    """Finds the kills of a service that hung. It takes each entry after the `progress`.

    The test also kills a process that commits nothing because it has nothing to do. So a kill counts only if a partition has got
    records since the error, and they have waited.
    """

    def __init__(self, progress: Progress) -> None:
        self.setbacks: list[Setback] = []
        self._progress = progress
        self._ends: dict[Place, int] = {}
        """Where each partition has ended when the last error was over."""
        self._waiting: dict[Place, tuple[int, float]] = {}
        """The partitions with new records that are not done, each with its committed offset, and the time since which it stays."""

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        progress = self._progress
        match entry:
            case FaultEnded(has_struck=True) if entry.fault.kind in ERRORS:
                self._ends = {standing[:2]: standing.end for standing in progress.backlog} | progress.ends
                self._waiting = {}
            case Position() if self._ends:
                self._note_position(entry.seconds)
            case Event(kind="hung") if self._has_waited(entry.seconds):
                error = next(struck for struck in reversed(progress.struck) if struck.fault.kind in ERRORS)
                text = f"the service hung after {named(error.fault)}: the test had to kill {entry.actor}, which {entry.text}"
                self.setbacks.append(Setback(text, f"{ONLY_SLOW}\n{fixes.HANG}", error, progress.events))

    def note_result(self) -> None:
        """Note that the service has a new result, so it works although it does not commit."""
        self._waiting = {}

    def _note_position(self, now: float) -> None:
        before, self._waiting = self._waiting, {}
        for standing in self._progress.backlog:
            place, is_done = standing[:2], standing.is_done if self._progress.commits else standing.is_fetched
            if not is_done and standing.end > self._ends.get(place, 0):
                committed, since = before.get(place, (standing.committed, now))
                self._waiting[place] = standing.committed, since if committed == standing.committed else now

    def _has_waited(self, now: float) -> bool:
        progress = self._progress
        latest = now - (1 - SLACK_SHARE) * progress.settings.timeout_s
        return progress.undisturbed_since(now) <= latest and any(since <= latest for _, since in self._waiting.values())
