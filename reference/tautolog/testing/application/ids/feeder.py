"""Paces the load of the check by ids, and looks at the results in between.

The load follows the results. It keeps a few records waiting, so a fast program is busy when a fault strikes, and a slow one gets no
backlog.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final

from tautolog.local.programs.faults import Fault
from tautolog.testing.application.dead_letters import Unnamed, lines_in
from tautolog.testing.application.driver import BegunTooEarly, Driver, Feed
from tautolog.testing.application.history import SETTLE_S, Searched, Sent, Withdrawn
from tautolog.testing.application.ids.facts import Facts
from tautolog.testing.application.ids.watcher import Watcher
from tautolog.testing.application.load import MOST_FILLERS, Load
from tautolog.testing.application.real import POLL_S
from tautolog.testing.application.schedule import needs_a_batch

MOST_AT_ONCE: Final = 24
"""The most records that the load sends between two reads of the results, unless the topic has more partitions."""
BUSY_RATE: Final = 600
"""The highest rate, in records per second, at which the load keeps a program busy while a fault waits for a commit."""
TRICKLE_S: Final = 0.02
"""A faster program gets single records at this interval, so a buffer that it empties on a timer of its own is never empty for long."""
BURST_LOOKS: Final = 10
"""A fault that needs a batch comes with this multiple of the records that the program processes between two reads."""
LAST_REQUEST_S: Final = 0.3
"""How long after the result of a record a request may still belong to that record."""


class Filler:
    """Decides on more records if a program has fetched all, and waits for a full batch. The check does not wait for their results.

    A slow program looks the same at first, and must not get a backlog. So the first wait is long, and only a program that has never
    had a result gets many. `least` is the smallest number of records that it asks for.
    """

    def __init__(self, least: int) -> None:
        self._least = least
        self._batch = 0
        """The largest number of fillers after which results have come."""
        self._filled = 0
        self._sent_at = -math.inf
        self._starved: set[str] = set()
        self._processed = 0
        self._has_results = False

    def due(self, now: float, facts: Facts) -> int:
        """Return how many fillers must be sent after a read of the results."""
        starved, processed, progress = facts.starved(), facts.comparison.processed, facts.progress
        if self._starved - starved:
            if self._filled and processed > self._processed + 1 and now < self._sent_at + 2:
                self._batch = max(self._batch, self._filled)
            self._filled = 0
        self._starved, self._processed = starved, processed
        self._has_results |= bool(processed)
        step = max(self._least, self._batch // 2 or self._filled)
        most = 4 * max(self._batch, self._least) if self._has_results else MOST_FILLERS
        wait_s = 0.3 if self._batch else 1 if self._filled else facts.settings.timeout_s / 3
        is_due = now >= self._sent_at + wait_s and progress.quiet_s(now) >= wait_s
        if not (starved and is_due and progress.backlog and progress.is_fetched and self._filled < most):
            return 0
        self._filled, self._sent_at = self._filled + step, now
        return step


class Rate:
    """Decides how many records must wait for a program, from the number of its results."""

    def __init__(self) -> None:
        self.topped_up_at = -math.inf
        self.done = 0
        """The number of new results since the load was last topped up."""
        self.most_done = 1
        """The most new results between two top-ups."""
        self.is_too_fast = False
        """Whether no backlog keeps the program busy."""
        self._backlog = 0
        """How many waiting records keep the program busy from one read to the next."""

    def wanted(self, now: float, waiting: int, wait_s: float, *, keep_busy: bool) -> int:
        """Return the backlog for the next top-up. The results are read every `wait_s`."""
        done, elapsed_s = self.done, now - self.topped_up_at
        self.done, self.topped_up_at, self.most_done = 0, now, max(self.most_done, done)
        if not keep_busy or self.is_too_fast:
            return min(3 * done, MOST_AT_ONCE)
        self.is_too_fast = not waiting and done > max(MOST_AT_ONCE, BUSY_RATE * elapsed_s)
        for_four_reads = round(4 * done * min(1, 2 * wait_s / elapsed_s))
        self._backlog = max(for_four_reads, self._backlog)
        return self._backlog


class Feeder:
    """Sends the `load`. `other_places` returns the files and the servers that may have dead letters."""

    def __init__(self, driver: Driver, watcher: Watcher, load: Load, other_places: Callable[[], list[str]]) -> None:
        self.round = load.round
        self.records = 0
        """The number of records that were sent, without the fillers."""
        self.moved_at = -math.inf
        """When a record was last sent, or has last got a result."""
        self._driver, self._watcher, self._load, self._other_places = driver, watcher, load, other_places
        self._facts = watcher.check.facts
        self._rate, self._filler = Rate(), Filler(load.round)
        self._is_unread = False
        """Whether records were sent after the last read. While the results cannot be read, no more records are sent."""

    def send(self, number: int) -> None:
        """Send new records."""
        __tracebackhide__ = True
        self._send(number)
        self.records += number
        self.moved_at, self._is_unread = self._driver.now(), True

    def _send(self, number: int, *, are_fillers: bool = False) -> None:
        __tracebackhide__ = True
        reading = self._watcher.reading
        records = self._load.send(number, reading.how, self._facts.ignored)
        reading.sent(self._driver.now(), records, are_fillers=are_fillers)

    # reading

    def look(self) -> bool:
        """Return whether all records have passed, or raise `NotProcessed`."""
        __tracebackhide__ = True
        driver, watcher, facts = self._driver, self._watcher, self._facts
        before = facts.comparison.processed
        failure = watcher.look()
        if watcher.has_read and driver.end_hangs():  # the next read decides again
            return False
        if failure:
            if facts.may_give_up and watcher.check.lost_ids:
                self._search(watcher.check.lost_ids)
            raise watcher.check.failure() or failure
        if watcher.has_read:
            self._is_unread = False
            if number := self._filler.due(driver.now(), facts):
                self._send(number, are_fillers=True)
        if facts.comparison.processed != before:
            self._rate.done += max(0, facts.comparison.processed - before)
            self.moved_at = driver.now()
        try:
            driver.require_early_consumers()
        except BegunTooEarly:
            driver.record(Withdrawn(driver.now()))
            self.send(self.round)
            return False
        return watcher.is_done

    def wait_and_look(self) -> bool:
        """Look at the time of the next look."""
        __tracebackhide__ = True
        self._watcher.wait()
        return self.look()

    def _search(self, names: Sequence[str]) -> None:
        """Look for dead letters in the topics, files and servers that the service has written only after an error."""
        topics = {topic: self._content_of(topic) for topic in sorted(self._driver.topics_after_error)}
        others = {f"the topic {topic}": content for topic, content in topics.items()}
        others |= {place: Unnamed(lines_in(place)) for place in self._other_places()}
        for name in names:
            record = self._watcher.reading.records[name]
            certain = [topic for topic, content in topics.items() if content.has(record, [name])]
            possible = [place for place, content in others.items() if content.may_have(record, [name])]
            if certain or possible:
                self._driver.record(Searched(self._driver.now(), name, certain, possible))

    def _content_of(self, topic: str) -> Unnamed:
        records = self._watcher.read_topic(topic)
        return Unnamed(
            data for record in records for data in (record.value, *(data for _, data in record.headers)) if data
        )

    # waiting for the program

    def _waiting(self) -> int:
        """How many records the program has not yet reached."""
        facts, topic = self._facts, self._facts.settings.topics[0]
        starts = {number: offset for other, number, offset in self._driver.state.reads if other == topic}
        records = map(facts.last_record, facts.starved())
        return sum(record.offset >= starts.get(record.partition, 0) for record in records)

    def _is_busy(self) -> bool:
        """A program that has nothing but dropped records left would never be idle, so a committed record does not count for long."""
        facts = self._facts
        if self._is_unread:
            return True
        is_committed = all(facts.traffic.is_committed(facts.last_record(name)) for name in facts.comparison.missing)
        return bool(self._waiting()) and not (is_committed and self._driver.now() > self.moved_at + SETTLE_S)

    def until_idle(self) -> None:
        """A program may also send requests without a record, so the wait for its last one has a limit."""
        __tracebackhide__ = True
        while self._is_busy():
            self.wait_and_look()
        driver = self._driver
        deadline = driver.now() + LAST_REQUEST_S
        driver.collect_events()
        while (wait_s := min(deadline, driver.last_event_at + POLL_S) - driver.now()) > 0:
            driver.sleep(wait_s)
            driver.collect_events()
        driver.avoid_next_poll(deadline - LAST_REQUEST_S)

    def until_progress(self) -> None:
        """Wait for the result of a new record. It is sent in any case, because all records that wait may be lost."""
        __tracebackhide__ = True
        facts, began = self._facts, self._driver.now()
        self.send(self.round)
        while not facts.outcomes_since(began):
            self.work()
        check, now = self._watcher.check, self._driver.now
        while check.awaits_recovery and not facts.progress.has_timed_out(now()):  # it has only dead letters until now
            if now() < facts.progress.may_give_up_until:
                for _ in self.single_records(1):
                    pass
            else:
                self.work()

    def until_settled(self) -> None:
        """Wait until no crash can repair what the last error has lost, or until the timeout.

        Some services commit past a failed record only with a later record of its partition, so more records come first.
        """
        __tracebackhide__ = True
        facts, now = self._facts, self._driver.now
        sends_until = now() + SETTLE_S
        while (names := self._watcher.check.unsettled_ids) and not facts.progress.has_timed_out(now()):
            if now() < sends_until and any(self._is_last(facts.sent[name]) for name in names):
                self.work()
            else:
                self.wait_and_look()
        if names:  # their partition may hang
            self.look()

    def _is_last(self, record: Sent) -> bool:
        return record.offset + 1 == self._facts.progress.ends[record.topic, record.partition]

    # the load during a fault

    def single_records(self, number: int) -> Feed:
        """Send each record when the work on the one before is over."""
        __tracebackhide__ = True
        now = self._driver.now
        for _ in range(number):
            self.send(1)
            busy_at = now()
            while now() < busy_at + LAST_REQUEST_S:
                self._watcher.wait()
                yield
                self.look()
                if self._is_busy():
                    busy_at = now()

    def steady_load(self, fault: Fault) -> Feed:
        """Keep the program busy, until it is clear that the moment of a fault does not come."""
        __tracebackhide__ = True
        driver, facts, rate = self._driver, self._facts, self._rate
        enough = facts.comparison.processed * facts.has_records + self.round
        if needs_a_batch(fault):
            self.send(max(self.round, BURST_LOOKS * min(rate.most_done, MOST_AT_ONCE)))
            yield
        rate.topped_up_at = min(rate.topped_up_at, driver.now() - self._watcher.wait_s)
        while driver.waited_s <= driver.moment_s or facts.comparison.processed <= enough:
            self.work(keep_busy=fault.moment == "after_commit")
            yield

    def work(self, *, keep_busy: bool = False) -> None:
        """Send more records, and look. With `keep_busy`, the program must be in a handler whenever its timer commits."""
        __tracebackhide__ = True
        now, wait_s, may_send = self._driver.now(), self._watcher.wait_s, not self._is_unread
        if may_send and now >= self._rate.topped_up_at + wait_s:
            waiting = self._waiting()
            if (lacking := max(self.round, self._rate.wanted(now, waiting, wait_s, keep_busy=keep_busy)) - waiting) > 0:
                self.send(lacking)
        if keep_busy and self._rate.is_too_fast and may_send:
            self._trickle()
        else:
            self._watcher.wait()
        self.look()

    def _trickle(self) -> None:
        """Send records until the next look, whatever the results are."""
        __tracebackhide__ = True
        until = self._driver.now() + self._watcher.wait_s
        while self._driver.now() < until:
            self._driver.sleep(TRICKLE_S)
            self.send(1)
