"""Builds short histories of `tautolog test`, so that a test of a verdict needs no process and no clock."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tautolog.client.backlog import Standing
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.testing.application import history as entries
from tautolog.testing.application import history_file
from tautolog.testing.application.equality.lines import View, of_text
from tautolog.testing.application.equality.run import Runs
from tautolog.testing.application.history import Change, CheckSettings, FoundId
from tautolog.testing.application.ids.rules import IdCheck
from tautolog.testing.application.passwords import Passwords
from tautolog.testing.application.verdicts import verdict

TIMEOUT, SETTLE = 30, 2


def standing(name="orders", end=3, reached="done", committed=-1):
    level = ["dead", "read", "fetched", "done"].index(reached)
    return Standing(name, 0, end, level > 0, level > 1, level > 2, committed)


def stored(history, *passwords):
    """Return the failure that a history has after a way through its file."""
    with TemporaryDirectory() as folder:
        path = Path(folder, "history.jsonl")
        history_file.write(path, history, Passwords([f"password={password}" for password in passwords]))
        return verdict(history_file.read(path))


class Script:
    """The history of a service with one partition, step by step. The records are numbered from 1, and record N has the offset N - 1."""

    def __init__(self, check):
        self.check, self.now = check, 0.0
        self._begin()

    def _begin(self):
        self.sent = self.fetched = self.committed = 0
        self.run, self.results, self.dead_letters = 1, [], []
        self.is_read = True
        """Whether a living process has fetched from the partition."""
        self.others = []
        """The standings in other partitions."""

    def add(self, kind, *fields, **named):
        self.now += 0.01
        self.check.add(kind(self.now, *fields, **named))
        return self

    def event(self, kind, text="", *place):
        return self.add(Event, f"billing #{self.run}", kind, text, *place)

    def send(self, count=1):
        for number in range(self.sent + 1, self.sent + count + 1):
            self.add(entries.Sent, "orders", 0, number - 1, b"key", b"%d" % number, **self._identity(number))
        self.sent += count
        return self

    def fetch(self):
        """Get all records from the committed offset on."""
        self.fetched = self.sent
        return self.event("delivered", "", "orders", 0, self.committed, self.sent)

    def repeat(self, first):
        """Get and process all records from the offset `first` on, but do not ask for the offset after them."""
        self.results += range(first + 1, self.sent + 1)
        return self.event("delivered", "", "orders", 0, first, self.sent)

    def commit(self):
        self.committed = self.fetched
        return self.event("committed", "billing", "orders", 0, -1, self.committed)

    def process(self, count=0, *, skip=(), into=None):
        """Send records, and let the service do all that is not committed. It writes them `into` its results, but for those to `skip`."""
        self.send(count).fetch()
        numbers = range(self.committed + 1, self.sent + 1)
        (self.results if into is None else into).extend(number for number in numbers if number not in skip)
        return self.commit().look()

    def fault(self, text, meanwhile=lambda: None):
        """Let a fault such as `kill@after_commit` strike after the steps of `meanwhile`."""
        fault = Fault.parse(text)
        self.add(entries.FaultArmed, fault)
        meanwhile()
        self.add(entries.FaultBegan).event("fault", fault.words)
        self.now += fault.lasts_s
        if fault.kind in {"kill", "stop"}:
            self.restart()
        return self.add(entries.FaultEnded, fault)

    def restart(self):
        self.event("ended")
        self.run, self.fetched = self.run + 1, self.committed
        return self

    def look(self):
        reached = "read" if self.fetched < self.sent else "fetched" if self.committed < self.sent else "done"
        backlog = [standing("orders", self.sent, reached if self.is_read else "dead", self.committed), *self.others]
        self.add(entries.Position, backlog, written=[other.topic for other in self.others])
        return self._read()

    def wait(self, seconds, each=lambda: None):
        """Look once a second, after the steps of `each`."""
        for _ in range(seconds):
            self.now += 1
            each()
            self.look()
        return self

    def failure(self):
        """Return the failure of the whole history, which its file must give too."""
        failure = verdict(self.check.history)
        assert repr(stored(self.check.history)) == repr(failure)
        return failure


class ById(Script):
    """A history of the check by ids, which begins with two records that get their results."""

    def __init__(self, more_places=(), **settings):
        super().__init__(IdCheck(CheckSettings(topics=["orders"], timeout_s=TIMEOUT, injects_faults=True, **settings)))
        self.places = [self.results, *more_places]
        self.process(2)

    def _identity(self, number):
        return {"id": str(number)}

    def _read(self):
        facts = self.check.facts
        pairs = zip(facts.results or [[]] * len(self.places), self.places, strict=True)
        changes = [Change.between(old, [FoundId(str(number)) for number in new]) for old, new in pairs]
        return self.add(entries.IdsRead, changes, Change.between(facts.dead_letters, list(map(str, self.dead_letters))))


class Compared(Script):
    """A history of the comparison. After its runs without faults, one with these `faults` has begun, and has done two of 8 records.

    `line` gives the result of a record.
    """

    def __init__(self, *faults, line=str, rejected=(), **settings):
        settings = {"view": View(), "places": ["out"]} | settings
        super().__init__(Runs(CheckSettings(topics=["orders"], timeout_s=TIMEOUT, injects_faults=True, **settings)))
        self._line = line
        for first, has_delays in ((1, False), (1, True), (5, False)):
            self.start(first, has_delays=has_delays)
            self.dead_letters += [number for number in rejected if number >= first]
            self.process(9 - first, skip=rejected).wait(2)
            if len(self.check.runs) == 1:
                self.add(entries.Measured, quiet_s=1, partitions=[("orders", 0)])
        self.start(faults=list(map(Fault.parse, faults))).process(2)

    def start(self, first=1, **fields):
        self._begin()
        self.sent = self.fetched = self.committed = first - 1
        return self.add(entries.Started, "a run", list(range(first, 9)), **fields)

    def confirm(self):
        """Add the run without faults that must confirm a difference."""
        return self.start(has_delays=True).process(8).wait(TIMEOUT // 2)

    def _identity(self, number):
        return {"number": number}

    def _read(self):
        outcome, lines = self.check.runs[-1].outcome, [of_text("out", self._line(number)) for number in self.results]
        letters = Change.between(sorted(outcome.given_up), sorted(self.dead_letters))
        return self.add(entries.LinesRead, self.now, Change.between(outcome.lines, lines), letters)


@pytest.fixture(autouse=True)
def same_verdict_from_the_file(monkeypatch):
    """In a module that imports this, each saved history must give the failure of its test again, word for word."""
    add_files, pairs = history_file.add_files, []

    def add(error, *arguments):
        text = str(error)
        add_files(error, *arguments)
        pairs.append((text, str(verdict(history_file.read(error.history_path)))))

    monkeypatch.setattr(history_file, "add_files", add)
    yield
    for live, from_file in pairs:
        assert from_file == live
