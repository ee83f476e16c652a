"""One run of the program, from a fresh state and in real time.

A run is over when the program is done, as `progress` defines it, and its results have stopped changing. If results are missing
that the run without faults had, it waits for them as long as its `Task` says.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping
from itertools import groupby
from typing import Final, NamedTuple

from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.check import MISTAKES, ROUNDS, Circling, Unfinished
from tautolog.testing.application.comparison import as_text
from tautolog.testing.application.dead_letters import Unnamed, lines_in
from tautolog.testing.application.driver import Driver, Feed
from tautolog.testing.application.equality.inputs import Item, Source, marks, origins
from tautolog.testing.application.equality.lines import Line, Lines, View, lines_of
from tautolog.testing.application.equality.task import CHUNK, QUIET_S, RESERVE, STEP_S, TIMER_S, Baseline, Outcome, Task
from tautolog.testing.application.load import produce
from tautolog.testing.application.places import Places
from tautolog.testing.application.progress import since_last_commit
from tautolog.testing.application.real import IDLE, POLL_S
from tautolog.testing.application.schedule import COMMITS, MOST_REQUESTS, command_of, needs_a_batch
from tautolog.testing.application.story import tell
from tautolog.testing.fixtures.last_read import Record, noting_hidden

DELAY_S: Final = 0.01
LONG_CHUNK: Final = 15
"""The number of records that are sent at once for a fault that needs a batch."""
TAIL: Final = 6
"""The number of records that follow the last fault of a run, because some damage shows only in the next record of a key."""


class Setup(NamedTuple):
    """What all runs share. `restart` gives the program a fresh state, and `partitions` has those of each topic of the input."""

    driver: Driver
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
    """One run. Its methods raise `Unfinished` if the program does not get to the end."""

    def __init__(self, setup: Setup, baseline: Baseline, task: Task) -> None:
        self._setup, self._baseline, self._task = setup, baseline, task
        self._outcome = Outcome()
        self._waiting = list(task.items)
        self._driver, self._progress = setup.driver, setup.driver.progress
        self._timeout_s = self._progress.timeout_s
        self._is_up = False
        """Whether the service has accepted a request since the last fault."""
        self._wait_s = 0.0
        """How long the next request waits, so that few meet a service that is down."""
        self._is_hidden = False
        self._error: Exception | None = None
        self._effects = task.effects.of(task.items)
        self._changed_at = self._sent_at = self._read_at = self._read_due = time.monotonic()

    def run(self) -> Outcome:
        """Run the task."""
        __tracebackhide__ = True
        task, outcome = self._task, self._outcome
        if left := self._setup.view.of(self._begin()) & self._baseline.added:
            line = next(iter(left))
            raise Unfinished(
                f"the results of the run before are still there, such as {line.text!r:.80} in {line.place}. "
                "Give a `reset` that deletes all results and all other state of the program."
            )
        if task.delays is not None:
            self._driver.control("delay", DELAY_S, task.delays)
            self._send_in_another_order()
        if task.faults and self._driver.allows_late_start:
            self._until_committed()
        try:
            outcome.left = list(task.faults)
            while outcome.left and self._strike(outcome.left[0]):
                fault = outcome.left.pop(0)
                following = fault._replace(number=fault.number + 1)
                if fault in outcome.struck and self._is_beyond(following) and following.number <= MOST_REQUESTS:
                    outcome.left.insert(0, following)
        except Unfinished:  # the test may go on to use the program
            self._driver.control("disarm")
            raise
        self._send(len(self._waiting))
        if self._setup.request and not self._is_up:
            raise Unfinished("the service has accepted no request after its last fault: its output may say why")
        self._settle()
        if task.faults:
            self._driver.control("disarm")
            outcome.elsewhere = self._other_places() if self._missing()[0] else []
            outcome.events, outcome.skips = self._events(), self._driver.state.skips
        return outcome

    # steps

    def _begin(self) -> list[Line]:
        """Start the program with a fresh state, and return the results that it has when it is ready."""
        __tracebackhide__ = True
        self._driver.deadline.begin(self._task.name)
        self._driver.begin(self._setup.partitions, self._setup.restart)
        self._read()
        self._read_due = 0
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
        # The records of the last two batches need no results, so a fault that meets them could not show a loss.
        reserve = RESERVE if request else min(2 * baseline.batch, len(self._task.items) // 2)
        if len(self._waiting) <= reserve or (outcome.struck and len(self._waiting) < reserve + self._needed(fault)):
            return False
        self._until_idle()
        is_beyond = self._is_beyond(fault)
        if not self._driver.strike(fault, self._single_input(fault) if is_beyond else self._feed(fault, reserve)):
            return is_beyond
        outcome.struck.append(fault)
        self._is_up = False
        self._wait_s = baseline.start_s * (fault.kind in {"kill", "stop"})
        return True

    def _is_beyond(self, fault: Fault) -> bool:
        """Whether a fault is for a request that no input had without faults.

        A new connection prepares its statements again, so after a fault the last request, usually the commit, has a higher number.
        """
        if not self._task.explores or self._baseline.batch or fault.moment not in {"before_request", "before_response"}:
            return False
        return fault.number > command_of(fault, self._baseline.state).requests[fault.dependency]

    def _single_input(self, fault: Fault) -> Feed:
        __tracebackhide__ = True
        self._outcome.fed[self._waiting[0].number] = fault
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
            waited_s = time.monotonic() - sent_at
            is_due = waited_s >= (STEP_S if self._progress.is_committed else pause_s)
            if state.striking or not state.armed:
                pass
            elif not self._progress.is_fetched:
                self._require_progress()
            elif unsent:
                due = unsent - int(slow * max(0, 1 - waited_s / TIMER_S))
                self._offer(min(due, len(self._waiting) - reserve))
                unsent -= due
            elif len(self._waiting) > reserve and is_due:
                self._outcome.fed |= {item.number: fault for item in self._waiting[:chunk]}
                self._offer(min(chunk - slow, len(self._waiting) - reserve))
                sent_at, unsent = time.monotonic(), slow
            elif waited_s >= pause_s + baseline.quiet_s:
                return
            state = self._look()
            yield

    def _offer(self, number: int) -> None:
        """Send input for a fault that waits. Requests go one at a time, so they stop when the fault begins."""
        __tracebackhide__ = True
        for size in [1] * number if self._setup.request else [number]:
            self._send(size)
            if not self._driver.refresh().armed:
                break

    def _until_idle(self) -> None:
        """Wait until the program has fetched everything, and has committed it or pauses. It may have requests without any record."""
        __tracebackhide__ = True
        driver, limit = self._driver, None
        busy_at = self._sent_at
        while True:
            has_dependencies = bool(self._look().requests)
            if not self._progress.is_fetched:
                self._require_progress()
                busy_at, limit = time.monotonic(), None
                continue
            limit = limit or time.monotonic() + 3 * STEP_S
            is_over = self._progress.is_committed and self._progress.backlog
            quiet_s = POLL_S * has_dependencies if is_over else self._baseline.step_s
            if time.monotonic() >= min(limit, max(busy_at, driver.last_event_at) + quiet_s):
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

    def _send(self, number: int) -> None:
        __tracebackhide__ = True
        items, self._waiting = self._waiting[:number], self._waiting[number:]
        if self._setup.request is not None:
            for item in items:
                self._request(self._setup.request, item.number)
        else:
            sent = produce(self._driver.ask, [item.record for item in items if item.record])
            items = [Item(item.number, record) for item, record in zip(items, sent, strict=True)]
            self._progress.note_input(time.monotonic(), sent)
        self._outcome.sent |= {item.number: item for item in items}
        self._sent_at = time.monotonic()
        self._progress.moved(self._sent_at)
        self._driver.expect_change()

    def _request(self, send: Callable[[int], str], number: int) -> None:
        """Only the first request of a run is repeated, because a service that has not started can have done nothing with it."""
        __tracebackhide__ = True
        start_s = self._progress.start_timeout_s
        is_first, until = number == self._task.items[0].number, time.monotonic() + self._wait_s
        while time.monotonic() < until or self._driver.refresh().striking:
            self._look()
        while (why := send(number)) and is_first:
            if time.monotonic() > self._driver.began + start_s:
                has_ended = any(event.kind == "ended" for event in self._driver.events)
                raise Unfinished(
                    f"the service has not accepted request {number} in {start_s:g} s: {why}\n"
                    + (
                        "It has exited: its output may say why."
                        if has_ended
                        else "If it only starts slowly, raise --start-timeout."
                    )
                )
            self._look()
        words = f"request {number} is not accepted" if why else f"request {number} is accepted"
        self._outcome.events.append(Event(time.monotonic(), "load", "outage" if why else "noted", words))
        if why:
            self._outcome.refused.add(number)
            if not self._progress.backlog:  # otherwise the error may be that of a consumer, which still retries
                self._driver.control("relent")
        self._is_up |= not why
        self._wait_s = min(max(STEP_S, 2 * self._wait_s), start_s / 8) if why else 0

    def _settle(self) -> None:
        __tracebackhide__ = True
        baseline, task = self._baseline, self._task
        while True:
            self._look()
            # Take these times before the read, which must see all that the program had done by then.
            quiet_s, rested_s = self._quiet_s, self._progress.rested_s(time.monotonic())
            if not self._read():
                continue
            is_fetched, is_over = self._progress.is_fetched, self._progress.is_done and not self._is_hidden
            if task.expected is None and not is_over:  # a filter may not commit the records that it drops
                needed_s = self._patience_s if is_fetched and not self._is_hidden else None
            elif task.expected is None:
                needed_s = baseline.quiet_s
            elif self._missing()[1]:
                needed_s, quiet_s = max(task.patience_s, baseline.quiet_s) if is_over else None, rested_s
            else:  # the last commit may have failed, or may wait for its timer
                needed_s = QUIET_S * (1 if is_over else 2) + 2 * baseline.work_s if is_fetched else None
            if needed_s is None:
                self._require_progress()
            elif min(quiet_s, self._quiet_s) >= needed_s:
                self._outcome.waited_s = needed_s
                return

    def _missing(self) -> tuple[Lines, list[Line]]:
        """Return the missing results, and those of them that are worth the wait."""
        outcome, expected = self._outcome, self._task.expected or Counter()
        view, usual = self._setup.view, self._task.usual
        actual = view.of(self._effects.links.distinct(view, outcome.lines))
        if not (missing := expected - actual):
            return missing, []
        fates = self._effects.fates(expected, actual, outcome.refused - usual, outcome.given_up - usual)
        return missing, self._effects.awaited(missing, fates)

    # facts

    @property
    def _patience_s(self) -> float:
        """How long a run without faults waits for a commit or a result that may never come."""
        return max(self._timeout_s / 3, min(TIMER_S, self._timeout_s / 2))

    @property
    def _quiet_s(self) -> float:
        return self._progress.quiet_s(time.monotonic())

    def _look(self) -> ProgramState:
        """Wait a little, and ask how far the program is."""
        __tracebackhide__ = True
        driver, task = self._driver, self._task
        driver.pause(self._read_due - time.monotonic())
        faults = f", {len(self._outcome.struck)} of {len(task.faults)} faults" * bool(task.faults)
        driver.deadline.note(f"{max(0, len(task.items) - len(self._waiting))} of {len(task.items)} sent{faults}")
        driver.look()
        return driver.state

    def _read(self) -> bool:
        """Read the results and the dead letters. Return False if a place has failed: its table may be locked, or not yet there."""
        __tracebackhide__ = True
        setup, outcome, began = self._setup, self._outcome, time.monotonic()
        try:
            with noting_hidden() as hidden:
                lines = [line for name, read in setup.places.items() for line in lines_of(name, read())]
            self._read_dead_letters(lines)
        except MISTAKES:
            raise
        except Exception as error:
            self._error = error
            if min(began - self._read_at, self._progress.quiet_s(began)) >= self._timeout_s:
                raise
            return False
        finally:
            self._read_due = time.monotonic() + min(IDLE * (time.monotonic() - began), QUIET_S)
        self._read_at, self._is_hidden, self._error = time.monotonic(), bool(hidden), None
        if Counter(lines) != Counter(outcome.lines):
            self._changed_at = self._read_at
            has_moved = len(lines) != len(outcome.lines) or self._read_at - self._driver.began < 2 * self._timeout_s
            if (
                has_moved or not self._progress.is_committed
            ):  # a query that has the present time in it would never come to rest
                self._progress.moved(self._read_at)
        outcome.lines = lines
        return True

    def _read_dead_letters(self, lines: list[Line]) -> None:
        setup, outcome = self._setup, self._outcome
        if setup.dead_letters is None:
            outcome.unnamed = sorted(
                self._driver.topics_after_error - setup.places.keys() - {one.topic for one in self._progress.backlog}
            )
        letters = (
            setup.dead_letters()
            if setup.dead_letters
            else [one for topic in outcome.unnamed for one in setup.read(topic)]
        )
        outcome.given_up, outcome.strangers = self._origins(letters, lines)

    def _origins(self, copies: list[Record], lines: list[Line]) -> tuple[set[int], list[Record]]:
        generated = self._effects.generated_ids(self._setup.view, lines) if copies else {}
        return origins(copies, list(self._outcome.sent.values()), generated)

    def _other_places(self) -> list[str]:
        """Return the files and the servers that may have a dead letter of this run."""
        ids, sent = marks(self._task.items), self._outcome.sent.values()
        generated = self._effects.generated_ids(self._setup.view, self._outcome.lines)
        for text, number in generated.items():
            ids[number].add(text)
        # If not even the results show which request they are for, a dead letter need not show it either.
        is_blind = self._setup.request and not generated and (self._effects.untied or not self._effects.fields)
        places = {place: Unnamed(lines_in(place)) for place in self._setup.other_places()}
        return [
            place
            for place, content in places.items()
            if is_blind or any(content.may_have(item.record, ids[item.number]) for item in sent)
        ]

    def _events(self) -> list[Event]:
        """Return the events of the program, and the requests of the load between them."""
        self._driver.collect_events()
        return sorted([*self._outcome.events, *self._driver.events], key=lambda event: event.seconds)

    def _circling(self) -> tuple[Record, str, int] | None:
        """Return the record of an input that the program has sent itself many times, with the topic and the number of copies."""
        for topic in dict.fromkeys(standing.topic for standing in self._progress.backlog if not standing.is_done):
            records = self._setup.read(topic)
            for value, copies in Counter(record.value for record in records if record.value).most_common():
                if copies < ROUNDS:
                    break
                first = next(record for record in records if record.value == value)
                numbers, _ = self._origins([first], self._outcome.lines)
                if numbers and copies >= ROUNDS * len(numbers):
                    return self._outcome.sent[min(numbers)].record or first, topic, copies
        return None

    def _require_progress(self) -> None:
        __tracebackhide__ = True
        if not self._progress.is_stuck(time.monotonic()):
            return
        if self._read() and self._quiet_s < self._timeout_s:  # a slow program commits nothing, but its results move
            return
        if circling := self._circling():
            record, topic, copies = circling
            events = [one for one in self._events() if one.topic in {"", record.topic}]
            story = tell(f"record {as_text(record.value)!r:.80} circles without a result", [record], events)
            raise (Circling if self._outcome.lines else Unfinished)(  # without any result, all may wait for a server
                f"{story}\nThe topic {topic} has it {copies} times, and no result has come for {self._timeout_s:g} s. "
                "Limit the attempts, and then write a dead letter.",
                story,
            )
        last = f" The last fault was {self._outcome.struck[-1]}." if self._outcome.struck else ""
        if missing := self._missing()[1]:
            last += (
                f" It still lacks {len(missing)} of its results, such as {missing[0].text!r:.80} in {missing[0].place}."
            )
        last += since_last_commit(self._events())
        why = "An open transaction hides some results." if self._is_hidden else self._progress.work_left()
        raise Unfinished(f"in {self._task.name}, the program has done nothing for {self._timeout_s:g} s. {why}{last}")


def _place(item: Item) -> tuple[str, int]:
    return ("", 0) if item.record is None else (item.record.topic, item.record.partition)
