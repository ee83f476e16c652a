"""The check by ids: one long run, with a load that never ends, and a verdict on each record.

The load follows the results. It keeps a few records waiting, so a fast program is busy when a fault strikes, and a slow one gets no
backlog. A seed has up to four parts, each of which ends with a verdict; `schedule` says why.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.check import Lost, Unfinished
from tautolog.testing.application.comparison import id_of, ids_of
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.dead_letters import Unnamed, doubt_about, lines_in
from tautolog.testing.application.driver import BegunTooEarly, Driver, Feed, late_start
from tautolog.testing.application.forecast import Speed
from tautolog.testing.application.load import Load
from tautolog.testing.application.real import POLL_S, SETTLE_S, Watcher
from tautolog.testing.application.schedule import COMMITS, MOST_REQUESTS, Plan, command_of, needs_a_batch, plan
from tautolog.testing.fixtures.last_read import Record

MOST_AT_ONCE: Final = 24
"""The most records between two looks, unless the topic has more partitions."""
BUSY_RATE: Final = 600
"""The highest rate, in records per second, at which the load keeps a program busy while a fault waits for a commit."""
TRICKLE_S: Final = 0.02
"""A faster program gets single records at this interval, so a buffer that it empties on a timer of its own is never empty for long."""
BURST_LOOKS: Final = 10
"""A fault that needs a batch comes with this multiple of the records that the program processes between two looks."""
TIMER_S: Final = 0.5
TIMER_REPEATS: Final = 2
"""A program that commits so seldom gets more faults `after_commit`, because a timer can fire in the last instant of a handler."""
LAST_REQUEST_S: Final = 0.3
"""How long after the result of a record a request may still belong to that record."""
SINGLE_ROUNDS: Final = 2
"""The number of rounds of the load for which a fault that strikes a single record waits."""
FIRST_ROUNDS: Final = 4
"""If the faults wait for a commit in each partition, this number of rounds may come first to give each partition a record."""
MOST_DEAD_LETTERS: Final = 0.9
"""The share of records in dead letters from which a test gets no verdict. The errors of a seed send a far smaller share
of its records there."""


def _may_have(places: dict[str, Unnamed], record: Record, name: str) -> list[str]:
    return [place for place, content in places.items() if content.may_have(record, [name])]


class Survival:
    """The seeds of one program. `places` has the names of the places of its results."""

    def __init__(self, driver: Driver, watcher: Watcher, load: Load, places: Sequence[str] = ()) -> None:
        self.coverage = Coverage()
        self.other_places: Callable[[], list[str]] | None = None
        """Returns the files and the servers that may have dead letters. None if the test has named their places."""
        self.has_chosen_faults = False
        self.announce: Callable[[ProgramState, Speed], None] | None = None
        """Gets what the first records have shown of the program."""
        self._driver = driver
        self._watcher = watcher
        self._check = watcher.check
        self._load = load
        self._places = places
        self._sent: list[Record] = []
        self._compared = 0
        """The number of sent records at the last comparison. While the results cannot be read, no more records are sent."""
        self._missed: set[tuple[str, str, str]] = set()
        """The commands, moments and topics for which a fault has waited in vain. No other fault waits for them."""
        self._requests: dict[Fault, int] = {}
        """How many requests of a record each fault at a dependency has struck."""
        self._start_s = time.monotonic() - driver.began
        self._moved_at = self._topped_up_at = 0.0
        self._done = 0
        """The number of new results since the load was last topped up."""
        self._backlog = 0
        """How many waiting records keep the program busy from one look to the next."""
        self._most_done = 1
        """The most new results in one look."""
        self._is_too_fast = False
        self._is_unordered = self._has_errors = False
        self._may_give_up = False
        """Whether this part of the seed has errors, and the test does not know where the program puts its dead letters."""
        self._retries_later = False
        """Whether a skipped record has got its result much later. Then the waits for further retries can overlap."""
        self._dead_letters = 0
        """How many records of all seeds are among the dead letters that the test has named."""
        self._given_up: dict[str, list[str]] = {}
        """For each record without a result that is in topics which the test has not named, the names of these topics."""
        self._undecided: dict[str, list[str]] = {}
        """The records without a result that may be in other places than topics, and these places."""

    def begin(self, earlier: Callable[[], list[Record]]) -> None:
        """Note which ids are from earlier, when the program is ready."""
        __tracebackhide__ = True
        check = self._check
        in_topic = {name for record in earlier() if (name := id_of(record, check.how)) is not None}
        check.ignored |= in_topic | set(ids_of(self._first_results(), check.how))
        check.earlier_results = len(check.ignored - in_topic)

    def _starts(self) -> dict[int, int]:
        """Where the present reader of each partition has begun."""
        return {number: offset for topic, number, offset in self._driver.state.reads if topic == self._check.topic}

    def _first_results(self) -> Any:
        """A program may create its table with the first result, so an error that lasts means that there are none."""
        __tracebackhide__ = True
        deadline = time.monotonic() + SETTLE_S
        while time.monotonic() < deadline:
            try:
                return self._watcher.results()
            except FileNotFoundError:
                break
            except Exception as error:  # noqa: BLE001  # the check raises it, now or after the timeout
                self._check.failed_to_read(time.monotonic(), error)
                time.sleep(POLL_S)
        return []

    def run(self, seed: int, kinds: Sequence[str], moments: Sequence[str]) -> None:
        __tracebackhide__ = True
        self._check.excuse(time.monotonic())
        before = len(self.coverage.faults)
        try:
            self._until_progress()
            if self.announce and not before:
                self.announce(*self._measure())
            if self._driver.allows_late_start and not before:
                self._until_committed()
            self._strike_parts(seed, lambda: plan(seed, kinds, moments, self._state()))
            self._finish()
        except Lost as error:
            raise self._explained(error) from None
        finally:
            self._driver.control("disarm")
        self._driver.require_dependencies()
        self.coverage.require_faults(before, kinds, moments)
        if self._dead_letters >= MOST_DEAD_LETTERS * self.coverage.records:
            raise Unfinished(
                f"the test cannot fail: {self._dead_letters} of the {self.coverage.records} records are among the dead letters, "
                "so they need no result. Does the program reject the value of the load, or does it write all records there?"
            )

    def conclude(self) -> None:
        self.coverage.note_dead_letters(sorted({topic for topics in self._given_up.values() for topic in topics}))
        if self._undecided:
            name, places = next(iter(self._undecided.items()))
            self.coverage.undecided.append("whether the errors of Kafka lose records: --dead-letters")
            self.coverage.warn(
                f"the errors of Kafka have no verdict: {len(self._undecided)} of the records, such as {name!r:.40}, have no result "
                f"after them. {doubt_about(places)}"
            )

    def _explained(self, error: Lost) -> Lost | Unfinished:
        """Add what only the driver knows to a loss. It may turn out to be none."""
        name, driver = error.record_id, self._driver
        record = self._check.comparison.records[name][-1]
        for skip in driver.state.skips:
            has_it = skip.partition == record.partition and skip.first <= record.offset < skip.end
            if has_it or skip.topic != record.topic:
                advice = late_start(skip, is_allowed=driver.allows_late_start)
                if driver.allows_late_start and skip.has_group:
                    return self._check.undecided(name, "has no result", advice)
                error.args = (f"{error}\n{advice}",)
                return error
        if self._may_give_up:
            topics = {f"the topic {topic}": content for topic, content in self._topics().items()}
            if places := _may_have(topics | self._elsewhere(), record, name):
                return self._check.undecided(name, "has no result after an error", doubt_about(places))
            error.args = (f"{error}\nThe test names no dead letters, so a record that is one counts as lost.",)
        return error

    def _until_committed(self) -> None:
        __tracebackhide__ = True
        for _ in range(FIRST_ROUNDS):
            if any(not standing.end for standing in self._driver.progress.backlog):
                self._until_progress()
        self._driver.until_committed(iter(self._work, StopIteration))

    def _measure(self) -> tuple[ProgramState, Speed]:
        """Give the idle program one record, to count its requests and to see whether its commit follows at once."""
        __tracebackhide__ = True
        self._until_idle()
        self._driver.count_requests()
        began = time.monotonic()
        for _ in self._single_records(1):
            pass
        has_timer = not self._driver.progress.is_committed
        ended = self._moved_at - 2 * self._watcher.wait_s if has_timer else self._driver.last_event_at
        work_s = max(0, ended - began) / 2  # a part of it is a wait that the records of a batch share
        return self._state(), Speed(self._start_s, work_s, has_timer)

    def _state(self) -> ProgramState:
        """A member of a group may commit only every few seconds. The other moments have come with the first results, or never will."""
        state = self._driver.refresh()
        commands = {
            name: attrs.evolve(command, seen=[*command.seen, *COMMITS]) if "in_rebalance" in command.seen else command
            for name, command in state.commands.items()
        }
        return attrs.evolve(state, commands=commands)

    def _strike_parts(self, seed: int, planned: Callable[[], Plan]) -> None:
        """Each part is planned when it begins, because the parts before it may have shown more moments and topics."""
        __tracebackhide__ = True
        self._strike_requests(seed, planned().at_responses)
        first = planned().first_kind
        known = self._driver.state.usual_topics
        self._strike_each(first)
        # The first few records may not have reached a topic that is seldom written.
        self._strike_each([fault for fault in planned().first_kind if fault.topic and fault.topic not in known])
        state = self._driver.state
        by_timer = [fault for fault in first if command_of(fault, state).commit_interval_s >= TIMER_S]
        self._strike_each([fault for fault in by_timer if fault.moment == "after_commit"] * TIMER_REPEATS)
        if faults := planned().dependency_errors:
            self._next_part(has_errors=True)
            self._strike_requests(seed, faults)
        if faults := planned().kafka_errors:
            self._next_part(has_errors=True)
            self._is_unordered = True  # a client sends the records behind a failed one, before its program hears of it
            self._strike_each(faults)
        if faults := planned().other_kinds:
            self._next_part(has_errors=False)
            self._strike_each(faults)

    def _next_part(self, *, has_errors: bool) -> None:
        __tracebackhide__ = True
        self._finish()
        self._has_errors = has_errors
        self._may_give_up = has_errors and self.other_places is not None

    def _topics(self) -> dict[str, Unnamed]:
        def entries(topic: str) -> list[bytes]:
            records = self._check.read(topic)
            return [data for one in records for data in (one.value, *(data for _, data in one.headers)) if data]

        return {topic: Unnamed(entries(topic)) for topic in sorted(self._driver.topics_after_error)}

    def _elsewhere(self) -> dict[str, Unnamed]:
        return {place: Unnamed(lines_in(place)) for place in (self.other_places or list)()}

    def _finish(self) -> None:
        """Wait for the verdict on all records until now."""
        __tracebackhide__ = True
        if not self._sent:
            return
        self._send(self._load.round)  # a later record of each key shows a loss at once
        self._driver.expect_change()
        while not self._look():
            self._watcher.wait()
        self._require_each_place()
        self._dead_letters += len(self._check.given_up)
        if self._given_up or self._undecided:
            for name in ids_of(self._watcher.results(), self._check.how):  # it was only late
                self._given_up.pop(name, None)
                self._undecided.pop(name, None)
        self._check.ignored |= self._check.comparison.records.keys()
        self._sent, self._compared = [], 0
        self._may_give_up = self._is_unordered = self._has_errors = False
        self._driver.topics_after_error.clear()

    def _require_each_place(self) -> None:
        """The places count together. So if a program writes its records to several of them, one would hide a loss in another."""
        __tracebackhide__ = True
        while lacking := self._lacking_in_one_place():
            if self._check.quiet_s(time.monotonic()) >= self._driver.progress.timeout_s:
                name, place = lacking
                raise self._check.undecided(
                    name,
                    f"has a result, but none in {place}",
                    "Most records have a result there and in another place, so this may be a loss. But the check by ids needs only "
                    "one result for each record. To check each place by itself, use --compare.",
                )
            self._watcher.wait()
            self._look()

    def _lacking_in_one_place(self) -> tuple[str, str] | None:
        check = self._check
        excused = check.optional | check.given_up
        needed = [name for name in check.comparison.records if name not in excused]
        counts = Counter(name for ids in check.places for name in set(ids))
        if 2 * sum(counts[name] > 1 for name in needed) <= len(needed):
            return None
        for place, ids in zip(self._places, map(set, check.places), strict=False):
            lacking = [name for name in needed if name not in ids and counts[name]]
            if lacking and 2 * len(lacking) < len(needed):
                return lacking[0], place
        return None

    def _strike_requests(self, seed: int, faults: Sequence[Fault]) -> None:
        """Strike each request of a record to a dependency. Later seeds strike one request, among those of several records."""
        __tracebackhide__ = True
        for fault in faults:
            if fault not in self._requests:
                count = 0
                while count < MOST_REQUESTS and self._strike_request(fault._replace(number=count + 1)):
                    count += 1
                self._requests[fault] = count
                self.coverage.note_requests(fault.dependency, count)
            elif count := self._requests[fault]:
                number = random.Random(f"{seed} {fault}").randint(1, 2 * count)  # noqa: S311  # no secret
                self._strike(fault._replace(number=number), self._steady_load(fault))

    def _strike_request(self, fault: Fault) -> bool:
        """Give an idle program one record, so that the number of a request says which it is. Return False if there is no such request."""
        __tracebackhide__ = True
        self._until_idle()
        return self._strike(fault, self._single_records(1))

    def _until_idle(self) -> None:
        """A program may also send requests without a record, so the wait for its last one has a limit."""
        __tracebackhide__ = True
        while self._is_busy():
            self._watcher.wait()
            self._look()
        driver, deadline = self._driver, time.monotonic() + LAST_REQUEST_S
        driver.collect_events()
        while (wait_s := min(deadline, driver.last_event_at + POLL_S) - time.monotonic()) > 0:
            time.sleep(wait_s)
            driver.collect_events()
        driver.avoid_next_poll(deadline - LAST_REQUEST_S)

    def _strike_each(self, faults: Sequence[Fault]) -> None:
        __tracebackhide__ = True
        for fault in faults:
            if {(fault.command, fault.moment, topic) for topic in ("", fault.topic)} & self._missed:
                continue
            if fault.is_alone or needs_a_batch(fault):
                self._until_idle()
            if fault.is_alone:
                self._strike(fault, self._single_records(SINGLE_ROUNDS * self._load.round))
            elif not self._strike(fault, self._steady_load(fault)):
                for moment in COMMITS if fault.moment in COMMITS else [fault.moment]:
                    self._missed.add((fault.command, moment, fault.topic))
                    self.coverage.miss(fault._replace(moment=moment), f"within {self._driver.moment_s:g} s")

    def _strike(self, fault: Fault, feed: Feed) -> bool:
        """Return whether the fault has struck. Then the program works again, too."""
        __tracebackhide__ = True
        if not self._driver.strike(fault, feed):
            return False
        self.coverage.faults.append(fault)
        self._until_progress()
        # Each further fault would begin the timeout again, and may need a slow start.
        check, began = self._check, time.monotonic()
        while (check.has_abandoned_record and not self._may_give_up) or (
            check.awaits_retry and not self._retries_later
        ):
            self._watcher.wait()
            self._look()
        self._retries_later |= time.monotonic() > began + SETTLE_S
        return True

    def _single_records(self, number: int) -> Feed:
        """Send each record when the work on the one before is over."""
        __tracebackhide__ = True
        for _ in range(number):
            self._send(1)
            busy_at = time.monotonic()
            while time.monotonic() < busy_at + LAST_REQUEST_S:
                self._watcher.wait()
                yield
                self._look()
                if self._is_busy():
                    busy_at = time.monotonic()

    def _steady_load(self, fault: Fault) -> Feed:
        """Keep the program busy, until it is clear that the moment of a fault does not come."""
        __tracebackhide__ = True
        driver, enough = self._driver, self._check.comparison.processed * bool(self._sent) + self._load.round
        if needs_a_batch(fault):
            self._send(max(self._load.round, BURST_LOOKS * min(self._most_done, MOST_AT_ONCE)))
            yield
        self._topped_up_at = min(self._topped_up_at, time.monotonic() - self._watcher.wait_s)
        while driver.waited_s <= driver.moment_s or self._check.comparison.processed <= enough:
            self._work(keep_busy=fault.moment == "after_commit")
            yield

    def _until_progress(self) -> None:
        """Wait for the result of a new record. It is sent in any case, because all records that wait may be lost."""
        __tracebackhide__ = True
        first = len(self._sent)
        self._send(self._load.round)
        while all(id_of(one, self._check.how) not in self._check.comparison.counts for one in self._sent[first:]):
            self._work()

    def _waiting(self) -> int:
        """How many records the program has not yet reached."""
        found, starts = self._check.comparison, self._starts()
        missing = (found.records[name][-1] for name in found.missing)
        return sum(one.offset >= starts[one.partition] and not found.later_of_partition(one) for one in missing)

    def _is_busy(self) -> bool:
        """A program that has nothing but dropped records left would never be idle, so a committed record does not count for long."""
        found = self._check.comparison
        if len(self._sent) > self._compared:
            return True
        is_committed = all(self._check.is_committed(found.records[name][-1]) for name in found.missing)
        return bool(self._waiting()) and not (is_committed and time.monotonic() > self._moved_at + SETTLE_S)

    def _work(self, *, keep_busy: bool = False) -> None:
        """Send more records, and look. With `keep_busy`, the program must be in a handler whenever its timer commits."""
        __tracebackhide__ = True
        may_send = len(self._sent) == self._compared
        if may_send and time.monotonic() >= self._topped_up_at + self._watcher.wait_s:
            self._top_up(keep_busy=keep_busy)
        if keep_busy and self._is_too_fast and may_send:
            self._trickle()
        else:
            self._watcher.wait()
        self._look()

    def _top_up(self, *, keep_busy: bool) -> None:
        __tracebackhide__ = True
        done, waiting, elapsed_s = self._done, self._waiting(), time.monotonic() - self._topped_up_at
        self._done, self._topped_up_at = 0, time.monotonic()
        wanted, self._most_done = min(3 * done, MOST_AT_ONCE), max(self._most_done, done)
        if keep_busy and not self._is_too_fast:
            self._is_too_fast = not waiting and done > max(MOST_AT_ONCE, BUSY_RATE * elapsed_s)
            for_four_looks = round(4 * done * min(1, 2 * self._watcher.wait_s / elapsed_s))
            wanted = self._backlog = max(for_four_looks, self._backlog)
        if (lacking := max(self._load.round, wanted) - waiting) > 0:
            self._send(lacking)

    def _trickle(self) -> None:
        """Send records until the next look, whatever the results are."""
        __tracebackhide__ = True
        until = time.monotonic() + self._watcher.wait_s
        while time.monotonic() < until:
            time.sleep(TRICKLE_S)
            self._send(1)

    def _look(self) -> bool:
        __tracebackhide__ = True
        self._excuse_dead_letters()
        before = self._check.comparison.processed
        is_done = self._watcher.look(self._hand_over)
        if self._check.comparison.processed != before:
            self._done += max(0, self._check.comparison.processed - before)
            self._moved_at = time.monotonic()
        try:
            self._driver.require_early_consumers()
        except BegunTooEarly:
            self._begin_again()
            return False
        return is_done

    def _begin_again(self) -> None:
        """Replace the records that the test has sent before a later stage could get them."""
        __tracebackhide__ = True
        fillers = self._watcher.filler.records if self._watcher.filler else []
        self._check.ignored.update(filter(None, (id_of(record, self._check.how) for record in (*self._sent, *fillers))))
        self._send(self._load.round)

    def _excuse_dead_letters(self) -> None:
        """Go on without the records that a topic has as dead letters.

        If only another place may have one, `run` calls its loss unknown. But a test that has neither chosen faults nor dependencies may
        have been written for 0.4, which had no errors. It must still pass for a correct program, so its errors stay undecided.
        """
        found = self._check.comparison
        last = {name: found.records[name][-1] for name in found.missing if name not in self._check.ignored}
        passed = [name for name, one in last.items() if self._check.is_committed(one) and found.later_of_partition(one)]
        if not passed or not self._may_give_up:
            return
        topics = self._topics()
        others = {f"the topic {topic}": content for topic, content in topics.items()}
        others = {} if self.has_chosen_faults or self._driver.state.requests else others | self._elsewhere()
        for name in passed:
            if places := [place for place, content in topics.items() if content.has(last[name], [name])]:
                self._given_up[name] = places
            elif places := _may_have(others, last[name], name):
                self._undecided[name] = places
            if places:
                self._check.ignored.add(name)

    def _hand_over(self) -> list[Record]:
        self._compared = len(self._sent)
        return self._sent

    def _send(self, number: int) -> list[Record]:
        __tracebackhide__ = True
        sent = self._load.send(number, self._check)
        self._sent += sent
        self.coverage.records += number
        self._moved_at = time.monotonic()
        ids = {name for record in sent if (name := id_of(record, self._check.how))}
        if self._has_errors:
            self._check.retried |= ids
        if self._is_unordered:
            self._check.unordered |= ids
        return sent
