"""The runner of `assert_survives`: it waits for the start of a service, follows it, and strikes it, and records all that in a history.

Both checks use it. They only say which input comes while a fault waits, and read the results.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

from tautolog.client.backlog import Place
from tautolog.local.programs.faults import Fault, variable_of
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import blocked
from tautolog.testing.application.check import Interrupted
from tautolog.testing.application.history import Excused, FaultArmed, FaultBegan, FaultEnded, Skipped
from tautolog.testing.application.real import POLL_S, QUICK_POLL_S, Check, Deadline, Monitor

FAILURES: Final = 5
"""The number of ends in a row, none of them caused by a fault, after which the test stops waiting for a program."""
FAILURES_AT_START: Final = 20
"""`FAILURES` for the time in which several commands start, about half a minute. It is higher because one command may
need the tables or the port of another."""
MOMENT_S: Final = 7.0
"""How long the test waits for a moment, unless the timeout is longer. Most clients commit every 5 s."""

Feed = Iterator[None]
"""Each step sends some input, or waits a little. It ends when more input is of no use."""


class BegunTooEarly(Exception):  # noqa: N818  # named after what happened
    """The input has begun before a consumer with `auto.offset.reset=latest`, so that input proves nothing."""


def require_working(state: ProgramState, most: int = FAILURES) -> None:
    """Raise `Interrupted` if a command ends again and again."""
    __tracebackhide__ = True
    for name, command in state.commands.items():
        if command.failures >= most and not state.striking:
            who = name if len(state.commands) > 1 else "the program"
            raise Interrupted(f"{who} has ended {most} times in a row without a fault: its output may say why")


class Driver(Monitor):
    """Drives one program. Its methods raise `Interrupted` if the program does not get on.

    Args:
        ask: calls a method of the supervisor's `Cluster`.
        control: sends a command for this program to the supervisor.
        check: gets the entries of the history.
        actors: how the names of the runs of the service begin.
        deadline: ends a run that moves for ever.

    """

    def __init__(
        self,
        ask: Callable[..., Any],
        control: Callable[..., Any],
        check: Check,
        actors: list[str],
        deadline: Deadline,
    ) -> None:
        super().__init__(ask, check, actors, deadline)
        self.control = control
        self.moment_s = max(MOMENT_S, self.settings.timeout_s)
        self.state = ProgramState()
        self.topics_after_error: set[str] = set()
        """The topics that the service has written only after an error, since a check last emptied this set."""
        self.began = self._armed_at = self.now()
        self._reads = 0
        self._has_begun = self._is_beginning = False
        self._seen_up: set[str] = set()
        """The commands whose start can be seen. A wait for the others would be in vain."""
        self._awaited: set[str] = set()
        """The commands that begin at the ends of their partitions, so that the input must wait for them."""
        self._fetched_at_begin: set[str] = set()
        self._used: set[str] = set()
        """The dependencies that have got a request."""
        self._written: set[str] = set()

    # ready

    def begin(self, partitions: Mapping[str, int], restart: Callable[[], None] | None = None) -> None:
        """Wait until the service reads these partitions, since a new group may begin at their ends. `restart` gives it a fresh state."""
        __tracebackhide__ = True
        if restart is not None:
            restart()
            self.forget_events()
        self.began, self._is_beginning = self.now(), True
        self.control("hurry")
        self.expect_change()
        self.topics_after_error.clear()
        wanted = {(topic, number) for topic, count in partitions.items() for number in range(count)}
        while True:
            self.look()
            unread = wanted - {standing[:2] for standing in self.progress.backlog if standing.is_read}
            is_late = self.now() > self.began + self.settings.start_timeout_s
            if unread and is_late:
                raise Interrupted(self._why_unread(unread, partitions))
            if not unread and (is_late or (not self._is_starting and self._awaited <= self._consumers)):
                break
            self.pause()
        self._has_begun, self._is_beginning, self._fetched_at_begin = True, False, self._consumers
        if len(self.state.commands) > 1:
            self.ask("programs.forget_failures")
        self.record(Excused(self.now(), "the service has started"))

    @property
    def _consumers(self) -> set[str]:
        return {name for name, command in self.state.commands.items() if command.has_fetched}

    def require_early_consumers(self) -> None:
        """Raise `BegunTooEarly` if a command may have missed the first input. From now on, `begin` waits for that command.

        Once a fault has been armed, it may be the reason for a late start, so the input counts.
        """
        if not self.progress.is_calm:
            return
        at_end = {name for name in self._consumers if self.state.commands[name].starts_at_end}
        late = at_end - self._awaited - self._fetched_at_begin
        self._awaited |= at_end
        if late:
            self._until_whole_topics()
            raise BegunTooEarly

    def _until_whole_topics(self) -> None:
        """A consumer may fetch from one partition before it has asked for the end of the next."""
        limit = self.now() + MOMENT_S
        while self.now() < limit:
            read = {standing.topic for standing in self.progress.backlog if standing.is_read}
            if all(standing.is_read for standing in self.progress.backlog if standing.topic in read):
                break
            self.pause()
            self.look()
        self.record(Excused(self.now(), "a consumer has begun late"))

    @property
    def _is_starting(self) -> bool:
        """At the first start of several commands, nothing is known of them, so each of them may be a consumer."""
        starting = {name for name, command in self.state.commands.items() if command.is_starting}
        return bool(starting if len(self.state.commands) > 1 and not self._has_begun else starting & self._seen_up)

    def _why_unread(self, unread: Collection[Place], partitions: Mapping[str, int]) -> str:
        topic = min(unread)[0]
        count = partitions[topic] - sum(other == topic for other, _ in unread)
        what = f"only {count} of the {partitions[topic]} partitions of" if count else "nothing from"
        if self.state.failures:
            advice = "It has ended by itself: its output may say why."
        elif count:
            advice = f"If it is written for a fixed set of partitions, use --partitions {count}."
        elif any(standing.topic == topic for standing in self.progress.backlog):
            advice = "It knows this topic, so it may only be slow: raise --start-timeout."
        elif others := sorted({other for other, *_ in self.state.reads} - {topic}):
            advice = f"It reads {', '.join(others)}."
        elif "in_rebalance" in self.state.seen:
            advice = "It has joined a group. Does it subscribe to a topic with exactly this name?"
        else:
            advice = "Does it use the address in KAFKA_BOOTSTRAP_SERVERS, without TLS? If it is only slow, raise --start-timeout."
        return f"the program has fetched {what} {topic} in {self.settings.start_timeout_s:g} s. {advice}"

    def until_committed(self, feed: Feed) -> None:
        """Wait until each partition that has records has a commit, so that no later run begins at its end."""
        __tracebackhide__ = True
        limit = self.now() + 2 * self.moment_s
        while True:
            self.look()
            places = {place for command in self.state.commands.values() for place in command.uncommitted}
            lacking = [standing for standing in self.progress.backlog if standing.end and standing[:2] in places]
            if not lacking:
                return
            if self.now() > limit and "before_commit" not in self.state.seen:
                raise Interrupted(
                    f"--allow late-start waits for the first commit, but the program has sent none in {2 * self.moment_s:g} s. If it "
                    "never commits, it forgets its position at every restart: leave out that option to see what this causes. If it "
                    "only commits rarely, raise --timeout."
                )
            if self.now() > limit:
                raise Interrupted(
                    f"with --allow late-start, the faults begin when each partition has a commit. But partition "
                    f"{lacking[0].partition} of {lacking[0].topic} has got none in {2 * self.moment_s:g} s: raise --timeout."
                )
            if next(feed, StopIteration) is StopIteration:
                self.pause()

    # facts

    def refresh(self) -> ProgramState:
        """Ask the supervisor for the state of the program."""
        __tracebackhide__ = True
        state = self.state = ProgramState.from_json(self.control("state"))
        self._seen_up |= {name for name, command in state.commands.items() if not command.is_starting}
        self._used |= {name for name, count in state.requests.items() if count}
        self._written.update(state.usual_topics, state.topics_after_error)
        self.topics_after_error.update(state.topics_after_error)
        for skip in state.skips[len(self.progress.skips) :]:
            self.record(Skipped(self.now(), skip))
        if not (state.failures and blocked.is_in_crash_loop(self.progress, self.now())):
            require_working(state, FAILURES_AT_START if self._is_beginning and len(state.commands) > 1 else FAILURES)
        return state

    def look(self) -> None:
        """Record how far the service is, and its new events."""
        __tracebackhide__ = True
        backlog = self.backlog()
        self.refresh()
        self.collect_events()
        if self._reads != (reads := sum(standing.is_read for standing in backlog)):
            self._reads = reads
            self.expect_change()
        self.record_position(backlog, is_starting=self._is_starting, written=sorted(self._written))

    # faults

    def count_requests(self) -> None:
        """Count the requests to the dependencies from 0."""
        self._arm([])

    def avoid_next_poll(self, idle_since: float) -> None:
        """Let an imminent background request pass, because it would take the fault that is meant for the next input."""
        if self.last_event_at <= idle_since or self.progress.events[-1].kind != "requested":
            return
        limit, before = self.now() + 2 * POLL_S, len(self.progress.events)
        while self.now() < limit:
            known = len(self.progress.events)
            self.sleep(QUICK_POLL_S)
            self.collect_events()
            if before < known == len(self.progress.events):
                return

    def _arm(self, faults: list[str]) -> None:
        self.refresh()  # for the counts that end now
        topics = list(self.settings.topics)
        self.control("arm", topics[0] if len(topics) == 1 else "", faults, self.progress.health_check_s)

    @property
    def waited_s(self) -> float:
        """For how long the present fault has waited for its moment."""
        return self.now() - self._armed_at

    def strike(self, fault: Fault, feed: Feed, send: Callable[[], object] = lambda: None) -> bool:
        """Feed the service until a fault has struck and is over. Return False if the feed ends before the moment comes.

        During the fault, the test sends nothing, and reads no results, because a paused program may hold their lock. But a background
        request can begin an outage at once, so `send` gives the service some input for that time.
        """
        __tracebackhide__ = True
        self._arm([str(fault)])
        self._armed_at = self.now()
        self.record(FaultArmed(self._armed_at, fault))
        if fault.lasts_s:
            self.deadline.extend(2 * fault.lasts_s)  # the service may back off for the same time again
            send()
        self.expect_change()
        while self.refresh().armed or self.state.striking:
            if self.state.striking:
                self._outlast()
                if self.state.armed:
                    self.record(FaultEnded(self.now(), fault, has_struck=False))
            elif next(feed, StopIteration) is StopIteration:
                self.control("stop_waiting")
        self.collect_events()
        self.record(FaultEnded(self.now(), fault, has_struck=bool(self.state.struck)))
        self.expect_change()
        self.look()
        return bool(self.state.struck)

    def _outlast(self) -> None:
        __tracebackhide__ = True
        self.collect_events()
        self.record(FaultBegan(self.now()))
        while self.state.striking:
            self.pause()
            self.refresh()
        self._armed_at = self.now()

    # what makes a verdict unknown

    def require_dependencies(self) -> None:
        """Raise if the service has gone past the proxy of a dependency."""
        __tracebackhide__ = True
        if unused := sorted(self.refresh().requests.keys() - self._used):
            raise Interrupted(
                f"the program has sent nothing to the proxy of {unused[0]}. It must take that address from its arguments "
                f"or its environment, such as {variable_of(unused[0])}_ADDRESS. If it reads the address from a file, give the "
                "proxy a fixed port (NAME=LOCAL_PORT:HOST:PORT), and write 127.0.0.1:LOCAL_PORT in that file."
            )

    def require_own_results(self, results_topics: Collection[str]) -> None:
        """Raise if the test takes what it has sent for results."""
        __tracebackhide__ = True
        for topic in self.settings.topics:
            if topic in results_topics and topic not in self._written:
                raise Interrupted(
                    f"the test cannot fail: its results in {topic} are its own input, and the program has written nothing there"
                )
