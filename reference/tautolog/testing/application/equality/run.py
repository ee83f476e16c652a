"""What the entries of a history add up to in the runs of the comparison. It decides nothing, and reads no clock."""

from __future__ import annotations

import math
from collections import Counter

from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.testing.application import blocked
from tautolog.testing.application.equality.items import Item
from tautolog.testing.application.equality.lines import Line, View
from tautolog.testing.application.equality.task import Outcome
from tautolog.testing.application.history import (
    CheckSettings,
    Copies,
    Entry,
    FaultArmed,
    FaultEnded,
    GaveUp,
    History,
    LinesRead,
    Measured,
    ReadFailed,
    Requested,
    Searched,
    Sent,
    Started,
)
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.recovery import Hangs, Setback, dead_letters_after
from tautolog.testing.fixtures.record import as_record


class Run:
    """One run, from its entry `started` on. The service has given up the `rejected` inputs even without faults."""

    def __init__(self, started: Started, progress: Progress, rejected: set[int]) -> None:
        self.records: list[Sent] = []
        self.started = started
        self.progress = progress
        self.outcome = Outcome(events=progress.events, skips=progress.skips, periods=progress.struck)
        self.now = self.sent_at = self.changed_at = self.read_at = started.seconds
        """The times of the runner's last entry, of the last input, of the last change of the results, and of their last read."""
        self.done_at: float | None = None
        """The time of the first read at which all input was committed."""
        self.quiet_s = self.rested_s = -math.inf
        """These times of `progress` at the last read. They end when that read began, because it has seen only what came before."""
        self.is_hidden = False
        self.copies: Copies | None = None
        """The input that circles, if the runner has found one."""
        self.end: Measured | GaveUp | None = None
        self._armed: Fault | None = None
        self.hangs = Hangs(progress)
        self._healthy_at: dict[int, float] = {}
        """When each input was sent that the service has accepted, and does not reject."""
        self._rejected = rejected

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        outcome = self.outcome
        self.progress.add(entry)
        self.hangs.add(entry)
        if not isinstance(entry, Event):
            self.now = entry.seconds
        match entry:
            case Sent():
                self.records.append(entry)
                record = as_record(entry.topic, entry.partition, -1, entry.offset, -1, 0, entry.key, entry.value, [])
                self._note_input(Item(entry.number, record))
            case Requested():
                self._note_request(entry)
            case FaultArmed():
                self._armed = entry.fault
            case FaultEnded():
                self._armed = None
                outcome.struck += [entry.fault] * entry.has_struck
            case LinesRead():
                self._read(entry)
            case ReadFailed():
                self._note_look(entry.began, has_changed=False)
            case Searched():
                outcome.elsewhere = list(entry.possible)
            case Copies():
                self.copies = entry
            case Measured() | GaveUp():
                self.end = entry

    def _note_input(self, item: Item) -> None:
        self.outcome.sent[item.number] = item
        if self._armed is not None:
            self.outcome.fed[item.number] = self._armed
        if item.number not in self._rejected:
            self._healthy_at[item.number] = self.now
        self.sent_at, self.done_at = self.now, None
        self.progress.moved(self.now)

    def _note_request(self, request: Requested) -> None:
        self._note_input(Item(request.number))
        words = f"request {request.number} is {'' if request.is_accepted else 'not '}accepted"
        self.outcome.requests.append(Event(self.now, "load", "noted" if request.is_accepted else "outage", words))
        if not request.is_accepted:
            self.outcome.refused.add(request.number)
            self._healthy_at.pop(request.number, None)

    def _read(self, read: LinesRead) -> None:
        outcome, progress = self.outcome, self.progress
        lines = read.lines.applied_to(outcome.lines)
        has_changed = lines is not outcome.lines and Counter(lines) != Counter(outcome.lines)
        if has_changed:
            self.changed_at = self.now
        # A query that has the present time in it would never come to rest.
        is_early = self.now - progress.started_at < 2 * progress.settings.timeout_s
        has_moved = has_changed and (len(lines) != len(outcome.lines) or is_early or not progress.is_committed)
        has_moved = has_moved and not self._only_repeats(lines)
        self._note_look(read.began, has_changed=has_moved)
        if has_moved or read.dead_letters.inserted or read.strangers.inserted:
            self.hangs.note_work(self.now)
        self.read_at, self.is_hidden = self.now, read.is_hidden
        outcome.lines, outcome.unnamed = lines, list(read.unnamed)
        outcome.given_up = set(read.dead_letters.applied_to(sorted(outcome.given_up)))
        outcome.strangers = read.strangers.applied_to(outcome.strangers)
        outcome.setbacks = self.hangs.setbacks + self._given_up_after_faults()

    def _only_repeats(self, lines: list[Line]) -> bool:
        """Whether the new results are copies from a loop. If they were progress, that loop would hold the run for ever."""
        view = self.progress.settings.view or View()
        is_in_loop = bool(blocked.possible_loops(self.progress, self.now))
        return is_in_loop and view.of(lines).keys() <= view.of(self.outcome.lines).keys()

    def _given_up_after_faults(self) -> list[Setback]:
        """The inputs between two faults are meant for the second one, so only those after the last fault are healthy."""
        since = max(self.progress.undisturbed_since(self.now), self.progress.may_give_up_until)
        healthy = {number for number, seconds in self._healthy_at.items() if seconds >= since}
        is_given_up = self.progress.struck and healthy and healthy <= self.outcome.given_up
        return [dead_letters_after(self.progress, len(healthy))] if is_given_up else []

    def _note_look(self, began: float, *, has_changed: bool) -> None:
        if has_changed:
            self.progress.moved(self.now)
        self.quiet_s, self.rested_s = (max(0, wait(began)) for wait in (self.progress.quiet_s, self.progress.rested_s))
        if self.done_at is None and self.progress.is_committed:
            self.done_at = self.now


class Runs:
    """The runs of a history that grows."""

    def __init__(self, settings: CheckSettings) -> None:
        self.history = History(settings, [])
        self.runs: list[Run] = []
        self.progress = Progress(settings)
        """How far the service is in the last run."""

    @property
    def hangs(self) -> Hangs:
        """Which partitions wait in the last run."""
        return self.runs[-1].hangs

    @property
    def setbacks(self) -> list[Setback]:
        """The faults from which the service has not recovered."""
        return [setback for run in self.runs for setback in run.outcome.setbacks]

    @property
    def idle_kills(self) -> list[str]:
        """A sentence for each kill for a hang that is not among them."""
        return [f"in {run.started.name}, {text}" for run in self.runs for text in run.hangs.idle_kills]

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        self.history.entries.append(entry)
        if isinstance(entry, Started) or not self.runs:
            self.progress = Progress(self.history.settings, self.progress)
            rejected = {number for run in self.runs if not run.started.faults for number in run.outcome.given_up}
            started = entry if isinstance(entry, Started) else Started(entry.seconds)
            self.runs.append(Run(started, self.progress, rejected))
        self.runs[-1].add(entry)
