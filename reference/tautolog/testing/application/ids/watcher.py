"""Reads the results of the check by ids with real brokers, and raises its failure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from tautolog.testing.application import history_file
from tautolog.testing.application.check import Lost, NotProcessed, Unfinished
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.history import SETTLE_S, Excused
from tautolog.testing.application.ids.reading import Reading, check_of
from tautolog.testing.application.passwords import Passwords
from tautolog.testing.application.places import Results, reader
from tautolog.testing.application.real import IDLE, POLL_S, Monitor
from tautolog.testing.fixtures.last_read import Hidden, noting_hidden, read_all, until_visible
from tautolog.testing.fixtures.record import Record


class Watcher:
    """Records the `results`. `records` reads the topic, unless the test sends the records itself."""

    def __init__(
        self,
        monitor: Monitor,
        reading: Reading,
        results: Results,
        records: Callable[[], Iterable[Record]] | None = None,
    ) -> None:
        __tracebackhide__ = True
        self.reading = reading
        self.check = reading.check
        self.results = reader(results)
        self.has_read = False
        """Whether the last look could read the results."""
        self._monitor = monitor
        self._records = records
        self._look_s = 0.0
        self._hidden: Hidden = {}
        self._waited_at = -1
        """How many records had a result at the last wait for a transaction. A program that aborts for ever must not hold the check."""

    def look(self) -> NotProcessed | None:
        """Record the traffic and then the results. Return the failure that the history then shows.

        The open transaction of one instance hides what others have committed after it. So a missing result counts only when that
        transaction has ended.
        """
        __tracebackhide__ = True
        monitor, facts = self._monitor, self.check.facts
        monitor.deadline.note(f"{facts.comparison.processed} of {len(facts.comparison.records)} records have a result")
        monitor.look()
        failure = self._read()
        if isinstance(failure, Lost | Unfinished) and self._hidden and self._waited_at != facts.comparison.processed:
            self._waited_at = facts.comparison.processed
            until_visible(monitor.ask, self._hidden)
            monitor.record(Excused(monitor.now(), "an open transaction has hidden results"))
            failure = self._read()
        if failure is None:
            return None
        self.reading.count_copies(monitor.now(), self.read_topic)
        return self.check.failure()

    @property
    def is_done(self) -> bool:
        """Whether the records have passed at the last look."""
        return self.has_read and self.check.is_done

    def _read(self) -> NotProcessed | None:
        __tracebackhide__ = True
        now = self._monitor.now
        began, self.has_read = now(), False
        try:
            with noting_hidden() as self._hidden:
                results = self.results()
        except Exception as error:  # noqa: BLE001  # it is raised, now or after the timeout
            self.reading.failed(now(), error)
            return None
        if self._records is not None:
            self.reading.topic_has(now(), self._records())
        self.reading.results_are(now(), results)
        self._look_s, self.has_read = now() - began, True
        return self.check.failure()

    def read_topic(self, topic: str) -> list[Record]:
        """Return all records of a topic."""
        ask = self._monitor.ask
        return read_all(ask, [(topic, number) for number in range(ask("partitions", topic))])

    @property
    def wait_s(self) -> float:
        """The time between two looks while nothing is about to change."""
        return min(max(POLL_S, IDLE * self._look_s), SETTLE_S)

    def wait(self) -> None:
        """Wait for the time of the next look. A line that is half written needs the whole time."""
        self._monitor.pause(self.wait_s if self.check.has_suspicion else min(IDLE * self._look_s, SETTLE_S))


def assert_processed(
    ask: Callable[..., Any],
    topic: str,
    records: Callable[[], Iterable[Record]],
    results: Results,
    how: Id,
    allow: str | Iterable[str],
    timeout_s: float,
    require_working: Callable[[], None],
    folder: Path | None,
    passwords: Passwords,
) -> None:
    """Follow all clients until there is a verdict on the `records` of a topic. A failure leaves its files in `folder`."""
    __tracebackhide__ = True
    check = check_of(topic, allow, timeout_s, SETTLE_S)
    monitor = Monitor(ask, check)
    watcher = Watcher(monitor, Reading(check, how), results, records)
    try:
        with monitor.recording_interruptions():
            while not (failure := watcher.look()):
                if watcher.is_done:
                    return
                require_working()
                watcher.wait()
    except NotProcessed as error:
        failure = error
    history_file.add_files(failure, check.history, passwords, folder)
    raise failure
