"""One run of the program, from a fresh state and in real time. It sends the input, and records the results until `waiting` ends it."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from itertools import groupby
from typing import Final, NamedTuple

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import MOST_REQUESTS, PAIR
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import giving_up
from tautolog.testing.application.check import LATE_START, MISTAKES, RECOVERY, ROUNDS, Interrupted, NotProcessed
from tautolog.testing.application.dead_letters import Unnamed, lines_in
from tautolog.testing.application.driver import Driver, Feed
from tautolog.testing.application.equality.items import Item, Source, long_ids, marks, origins
from tautolog.testing.application.equality.lines import Line, View, lines_of
from tautolog.testing.application.equality.run import Runs
from tautolog.testing.application.equality.task import CHUNK, QUIET_S, RESERVE, STEP_S, TIMER_S, Baseline, Outcome, Task
from tautolog.testing.application.equality.waiting import Waiting
from tautolog.testing.application.history import (
    Change,
    Copies,
    Letter,
    LinesRead,
    ReadFailed,
    Requested,
    Searched,
    Sent,
    Started,
)
from tautolog.testing.application.load import produce
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.application.places import Places
from tautolog.testing.application.real import IDLE, POLL_S
from tautolog.testing.application.schedule import COMMITS, ends_session, needs_a_batch, requests_for
from tautolog.testing.fixtures.last_read import noting_hidden
from tautolog.testing.fixtures.record import Record

DELAY_S: Final = 0.01
LONG_CHUNK: Final = 15
"""The number of records that are sent at once for a fault that needs a batch."""
TAIL: Final = 6
"""The number of records that follow the last fault of a run, because some damage shows only in the next record of a key."""


class Setup(NamedTuple):
    """What all runs share. `restart` gives the program a fresh state, and `partitions` has those of each topic of the input."""

    driver: Driver
    runs: Runs
    restart: Callable[[], None]
    partitions: Mapping[str, int]
    source: Source
    request: Callable[[int], str] | None
    places: Places
    read: Callable[[str], list[Record]]
    dead_letters: Callable[[], list[Record]] | None
    other_places: Callable[[], list[str]]
    """Returns the files and the servers that may have dead letters, although the test does not name them."""
    view: View


class Trial:
    """One run, which begins with the creation of this object. Its methods raise `NotProcessed` if the program does not get to the end."""

    def __init__(self, setup: Setup, baseline: Baseline, task: Task) -> None:
        __tracebackhide__ = True
        self._setup, self._baseline, self._task = setup, baseline, task
        self._waiting = list(task.items)
        driver = self._driver = setup.driver
        driver.check = setup.runs
        driver.deadline.begin(task.name)
        numbers = [item.number for item in task.items]
        driver.record(Started(driver.now(), task.name, numbers, task.faults, task.delays is not None))
        self._run = setup.runs.runs[-1]
        self._outcome, self._progress = self._run.outcome, self._run.progress
        self._rules = Waiting(self._run, task, baseline)
        self._is_up = False
        """Whether the service has accepted a request since the last fault."""
        self._wait_s = 0.0
        """How long the next request waits, so that few meet a service that is down."""
        self._error: Exception | None = None
        """Why the last read has failed."""
        self._read_due = -math.inf

    def run(self) -> Outcome:
        """Run the task."""
        __tracebackhide__ = True
        driver, faults = self._driver, self._task.faults
        with driver.recording_interruptions(), driver.outside_deadline(faults[0]) if faults else nullcontext():
            self._perform()
        return self._outcome

    def _perform(self) -> None:
        __tracebackhide__ = True
        task, outcome = self._task, self._outcome
        if left := self._setup.view.of(self._begin()) & self._baseline.added:
            line = next(iter(left))
            raise Interrupted(
                f"the results of the run before are still there, such as {short_repr(line.text)} in {line.place}. "
                "Give a `reset` that deletes all results and all other state of the program."
            )
        if task.delays is not None:
            self._driver.control("delay", DELAY_S, task.delays)
            self._send_in_another_order()
        if task.faults and LATE_START in self._driver.settings.allow:
            self._until_committed()
        try:
            outcome.left = list(task.faults)
            while outcome.left and self._strike(outcome.left[0]):
                fault = outcome.left.pop(0)
                following = fault._replace(number=fault.number + 1)
                if fault in outcome.struck and self._is_beyond(following) and following.number <= MOST_REQUESTS:
                    outcome.left.insert(0, following)
                if outcome.left and not self._may_follow(outcome.left[0]):
                    break
        except NotProcessed:  # the test may go on to use the program
            self._driver.control("disarm")
            raise
        self._send(len(self._waiting))
        if self._setup.request and not self._is_up:
            raise Interrupted("the service has accepted no request after its last fault: its output may say why")
        self._driver.stopwatch.wait_for("the last results of a run")
        self._settle()
        if task.faults:
            self._driver.control("disarm")
            self._driver.collect_events()
            if self._rules.missing()[0] and (places := self._other_places()):
                self._driver.record(Searched(self._driver.now(), possible=places))

    # steps

    def _begin(self) -> list[Line]:
        """Start the program with a fresh state, and return the results that it has when it is ready."""
        __tracebackhide__ = True
        self._driver.begin(self._setup.partitions, self._setup.restart)
        self._read()
        self._read_due = -math.inf
        return self._outcome.lines

    def _until_committed(self) -> None:
        """Give each partition a record, as long as half of the input is left for the faults, and wait for their commits."""
        __tracebackhide__ = True
        firsts = {_place(item): item for item in reversed(self._waiting)}
        if not self._baseline.batch:
            self._waiting.sort(key=lambda item: item is not firsts[_place(item)])
        self._send(self._baseline.batch or len(firsts))
        while 2 * len(self._waiting) > len(self._task.items):
            self._until_idle()
            if self._baseline.partitions <= {standing[:2] for standing in self._progress.backlog if standing.end}:
                break
            self._send(1)
        self._until_idle()
        self._driver.until_committed(iter(()))

    def _strike(self, fault: Fault) -> bool:
        """Send input until a fault has struck and is over. Return False if the input ends before."""
        __tracebackhide__ = True
        baseline, outcome, request = self._baseline, self._outcome, self._setup.request
        if len(self._waiting) == len(self._task.items) > 1 and (fault.dependency or request):
            self._send(1)  # the first record may open a connection, which needs requests of its own
        while request and self._waiting and not self._is_up:
            self._send(1)
        reserve = self._reserve
        if len(self._waiting) <= reserve or (outcome.struck and len(self._waiting) < reserve + self._needed(fault)):
            return False
        self._until_idle()
        is_beyond = self._is_beyond(fault)
        feed = self._single_input() if is_beyond else self._feed(fault, reserve)

        def send_during_outage() -> None:
            # The new process of a pair may connect only for a request, and the reserve is meant for such a start.
            kept = reserve // 2 if request and fault.is_pair else reserve
            self._send(min(self._chunk(fault), max(0, len(self._waiting) - kept)), during_fault=True)

        if not self._driver.strike(fault, feed, send_during_outage):
            return is_beyond
        if fault.is_pair and not request:
            # A new process that skips records must get later ones. Without a commit, it would be killed as if it hung,
            # and the next process would repair the loss.
            self._until_idle()
        self._is_up = False
        self._wait_s = baseline.start_s if fault.kind in {"kill", "stop", PAIR} else 0
        return True

    @property
    def _reserve(self) -> int:
        """The records of the last two batches need no results, so a fault that meets them could not show a loss."""
        return RESERVE if self._setup.request else min(2 * self._baseline.batch, len(self._task.items) // 2)

    def _may_follow(self, fault: Fault) -> bool:
        """Wait until a fault cannot repair what an error has lost. Return False if it needs a new run for that."""
        __tracebackhide__ = True
        last = self._progress.last_fault
        if last is None or fault[:2] == ("kill", "after_commit"):  # it waits for a commit
            return True
        may_be_refused = ends_session(last) and RECOVERY in self._driver.settings.require
        if not (self._progress.is_after_error or may_be_refused):
            return True
        with self._driver.outside_deadline():
            return self._until_settled()

    def _until_settled(self) -> bool:
        """Some services commit past a failed record only with a later record, so some input comes meanwhile."""
        __tracebackhide__ = True
        now, progress = self._driver.now, self._progress
        self._until_idle()
        limit, sends_at = now() + self._driver.settings.timeout_s, now()
        while not (self._rules.is_settled() or (self._read() and self._rules.is_settled())):
            if now() > limit or len(self._waiting) <= self._reserve:
                return False
            if now() >= sends_at and progress.commits and progress.is_fetched:
                self._send(min(CHUNK, len(self._waiting) - self._reserve))
                sends_at = now() + (TIMER_S if self._baseline.has_timer else 3 * STEP_S)
            self._look()
        return True

    def _is_beyond(self, fault: Fault) -> bool:
        """Whether a fault is for a request that no input had without faults.

        A new connection prepares its statements again, so after a fault the last request, usually the commit, has a higher number.
        """
        if not self._task.explores or self._baseline.batch or fault.moment not in {"before_request", "before_response"}:
            return False
        return fault.number > requests_for(fault, self._baseline.state)

    def _single_input(self) -> Feed:
        __tracebackhide__ = True
        self._send(1)
        yield
        self._until_idle()

    def _chunk(self, fault: Fault) -> int:
        """Return how many inputs are sent at once while a fault waits."""
        if needs_a_batch(fault):
            return max(self._baseline.batch or self._task.chunk, LONG_CHUNK)
        is_single = fault.dependency or fault.is_alone or self._setup.request
        return self._baseline.batch or (1 if is_single else self._task.chunk)

    def _needed(self, fault: Fault) -> int:
        """Return how much input must be left for a further fault. With less, it gets a new run instead of too short a batch."""
        size = len(self._task.items)
        if self._baseline.batch or self._task.chunk > CHUNK or self._is_beyond(fault):
            return 1
        has_tail = self._setup.request or needs_a_batch(fault)  # the reserve, or the end of the batch
        return min(self._chunk(fault), size // 2) + (1 if has_tail else min(TAIL, size // TAIL))

    def _feed(self, fault: Fault, reserve: int) -> Feed:
        __tracebackhide__ = True
        baseline, chunk = self._baseline, self._chunk(fault)
        pause_s = TIMER_S if fault.moment in COMMITS and baseline.has_timer else STEP_S + 2 * chunk * baseline.work_s
        # A buffer that the program empties on a timer must not be empty at the commit, so a part of a long chunk comes slowly.
        slow = chunk // 4 if self._task.chunk > CHUNK and not baseline.batch else 0
        sent_at, unsent = -math.inf, 0
        state = self._driver.state
        while True:
            waited_s = self._driver.now() - sent_at
            is_due = waited_s >= (STEP_S if self._progress.is_committed else pause_s)
            if state.striking or not state.armed:
                pass
            elif not self._progress.is_fetched:
                self._require_progress()
            elif unsent:
                due = unsent - int(slow * max(0, 1 - waited_s / TIMER_S))
                self._offer(fault, min(due, len(self._waiting) - reserve))
                unsent -= due
            elif len(self._waiting) > reserve and is_due:
                self._offer(fault, min(chunk - slow, len(self._waiting) - reserve))
                sent_at, unsent = self._driver.now(), slow
            elif waited_s >= pause_s + baseline.quiet_s:
                return
            state = self._look()
            yield

    def _offer(self, fault: Fault, number: int) -> None:
        """Send input for a fault that waits. Requests go one at a time, so they stop when the fault begins.

        No request may wait for the end of a pair, because the pair may need a later request to end.
        """
        __tracebackhide__ = True
        for size in [1] * number if self._setup.request else [number]:
            self._send(size, during_fault=fault.is_pair)
            if not self._driver.refresh().armed:
                break

    def _until_idle(self) -> None:
        """Wait until the program has fetched everything, and has committed it or pauses. It may have requests without any record."""
        __tracebackhide__ = True
        driver, limit = self._driver, None
        busy_at = self._run.sent_at
        while True:
            has_dependencies = bool(self._look().requests)
            if not self._progress.is_fetched:
                self._require_progress()
                busy_at, limit = self._driver.now(), None
                continue
            limit = limit or driver.now() + 3 * STEP_S
            is_over = self._progress.is_committed and self._progress.backlog
            quiet_s = POLL_S * has_dependencies if is_over else self._baseline.step_s
            if self._driver.now() >= min(limit, max(busy_at, driver.last_event_at) + quiet_s):
                driver.avoid_next_poll(limit - 3 * STEP_S)
                return

    def _send_in_another_order(self) -> None:
        """Kafka keeps no order between partitions, and a restart changes it. So results that depend on it must vary here."""
        __tracebackhide__ = True
        if self._setup.request or self._baseline.batch:
            return
        self._waiting.sort(key=_place, reverse=True)
        for size in [len(list(same)) for _, same in groupby(self._waiting, _place)][: 2 * CHUNK]:
            for part in (size // 2, size - size // 2):
                self._send(part)
                self._driver.pause(POLL_S)

    def _send(self, number: int, *, during_fault: bool = False) -> None:
        __tracebackhide__ = True
        items, self._waiting = self._waiting[:number], self._waiting[number:]
        if self._setup.request is not None:
            for item in items:
                until = self._driver.now() + self._wait_s
                while not during_fault and (self._driver.now() < until or self._driver.refresh().striking):
                    self._look()
                self._request(self._setup.request, item.number)
        else:
            sent = produce(self._driver.ask, [item.record for item in items if item.record])
            now = self._driver.now()
            for item, record in zip(items, sent, strict=True):
                place = record.topic, record.partition, record.offset
                self._driver.record(Sent(now, *place, record.key, record.value, number=item.number))
        self._driver.expect_change()

    def _request(self, send: Callable[[int], str], number: int) -> None:
        """Only the first request of a run is repeated, because a service that has not started can have done nothing with it."""
        __tracebackhide__ = True
        start_s = self._driver.settings.start_timeout_s
        is_first = number == self._task.items[0].number

        def attempt() -> str:
            __tracebackhide__ = True
            with self._driver.stopwatch.blocked_by(f"the load command, with request {number}"):
                return send(number)

        while (why := attempt()) and is_first:
            if reason := giving_up.after_refusal(self._progress, self._driver.now(), number, why):
                raise Interrupted(reason)
            self._look()
        self._driver.record(Requested(self._driver.now(), number, is_accepted=not why))
        if why and not self._progress.backlog:  # otherwise the error may be that of a consumer, which still retries
            self._driver.control("relent")
        self._is_up |= not why
        self._wait_s = min(max(STEP_S, 2 * self._wait_s), start_s / 8) if why else 0

    def _settle(self) -> None:
        __tracebackhide__ = True
        while True:
            self._look()
            if not self._read():
                continue
            if (wait := self._rules.at_end()) is None:
                self._require_progress()
            elif wait[0] >= wait[1]:
                self._outcome.waited_s = wait[1]
                return

    # recording

    def _look(self) -> ProgramState:
        """Wait a little, and ask how far the program is."""
        __tracebackhide__ = True
        driver, task = self._driver, self._task
        driver.pause(self._read_due - self._driver.now())
        struck = len(self._outcome.struck)
        faults = f", {struck} of {max(struck, len(task.faults))} faults" if task.faults else ""
        driver.deadline.note(f"{max(0, len(task.items) - len(self._waiting))} of {len(task.items)} sent{faults}")
        driver.look()
        return driver.state

    def _read(self) -> bool:
        """Record the results and the dead letters. Return False if a place has failed: its table may be locked, or not yet there."""
        __tracebackhide__ = True
        setup, outcome, driver = self._setup, self._outcome, self._driver
        began = driver.now()
        try:
            with noting_hidden() as hidden:
                lines = [line for name, read in setup.places.items() for line in lines_of(name, read())]
            unnamed, letters = self._dead_letters()
            given_up, strangers = self._origins(letters, lines)
        except MISTAKES:
            raise
        except Exception as error:
            self._error = error
            if self._rules.is_unreadable(began):
                raise
            driver.record(ReadFailed(driver.now(), began))
            return False
        finally:
            self._read_due = driver.now() + min(IDLE * (driver.now() - began), QUIET_S)
        self._error = None
        changes = (
            Change.between(outcome.lines, lines),
            Change.between(sorted(outcome.given_up), sorted(given_up)),
            Change.between(outcome.strangers, [Letter(letter.topic, letter.value) for letter in strangers]),
        )
        driver.record(LinesRead(driver.now(), began, *changes, unnamed, bool(hidden)))
        driver.end_hangs()
        return True

    def _dead_letters(self) -> tuple[list[str], list[Record]]:
        """Return the topics that are taken for dead letters although the test does not name them, and the dead letters."""
        setup = self._setup
        if setup.dead_letters is not None:
            return [], setup.dead_letters()
        read = {standing.topic for standing in self._progress.backlog}
        topics = sorted(self._driver.topics_after_error - setup.places.keys() - read)
        return topics, [letter for topic in topics for letter in setup.read(topic)]

    def _origins(self, copies: list[Record], lines: list[Line]) -> tuple[set[int], list[Record]]:
        generated = self._rules.effects.generated_ids(self._setup.view, lines) if copies else {}
        return origins(copies, list(self._outcome.sent.values()), generated)

    def _other_places(self) -> list[str]:
        """Return the files and the servers that may have a dead letter of this run."""
        ids, sent = marks(self._task.items), self._outcome.sent.values()
        generated = self._rules.effects.generated_ids(self._setup.view, self._outcome.lines)
        for text, number in generated.items():
            ids[number].add(text)
        for number, words in long_ids(self._task.items).items():
            ids[number] |= words
        # If not even the results show which request they are for, a dead letter need not show it either.
        is_blind = (
            self._setup.request and not generated and (self._rules.effects.untied or not self._rules.effects.fields)
        )
        places = {place: Unnamed(lines_in(place)) for place in self._setup.other_places()}
        return [
            place
            for place, content in places.items()
            if is_blind or any(content.may_have(item.record, ids[item.number]) for item in sent)
        ]

    def _finds_circling(self) -> bool:
        """Record an input that the program has sent itself many times, and return whether there is one."""
        for topic in dict.fromkeys(standing.topic for standing in self._progress.backlog if not standing.is_done):
            records = self._setup.read(topic)
            for value, copies in Counter(record.value for record in records if record.value).most_common():
                if copies < ROUNDS:
                    break
                first = next(record for record in records if record.value == value)
                numbers, _ = self._origins([first], self._outcome.lines)
                if numbers and copies >= ROUNDS * len(numbers):
                    self._driver.record(Copies(self._driver.now(), topic, copies, number=min(numbers)))
                    return True
        return False

    def _require_progress(self) -> None:
        __tracebackhide__ = True
        if not self._rules.is_stuck(self._driver.now()):
            return
        self._read()  # a slow program commits nothing, but its results move
        if self._rules.failure():
            self._finds_circling()
            self._driver.collect_events()
        if failure := self._rules.failure():
            raise failure


def _place(item: Item) -> tuple[str, int]:
    return ("", 0) if item.record is None else (item.record.topic, item.record.partition)
