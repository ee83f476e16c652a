"""The runner of `assert_survives`: it waits for the start of a service, follows it, and strikes it, and records all that in a history.

Both checks use it. They only say which input comes while a fault waits, and read the results. `giving_up` says when it must stop.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from itertools import count
from typing import Any, Final

import attrs

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import GRACE_S, NAMES
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import giving_up
from tautolog.testing.application.check import Interrupted
from tautolog.testing.application.history import (
    Awaited,
    Excused,
    FaultArmed,
    FaultBegan,
    FaultEnded,
    History,
    Skipped,
    Supervised,
)
from tautolog.testing.application.real import DIGITS, POLL_S, QUICK_POLL_S, Check, Deadline, Monitor
from tautolog.testing.application.repeats import Repeats
from tautolog.testing.application.shell import CommandFailed
from tautolog.testing.application.starts import Starts
from tautolog.testing.application.stopwatch import SILENT_S
from tautolog.testing.application.story import named

FIRST_RETRY_S: Final = 2.0
"""The time until a failed reset, or the input for a new process, comes again. It doubles."""
POLLED_S: Final = 5.0
"""How long a program must only ask for the ends of its partitions, until it is taken for a batch reader."""
START: Final = "each command of the program to start and open a socket"
Feed = Iterator[None]
"""Each step sends some input, or waits a little. It ends when more input is of no use."""


class BegunTooEarly(Exception):  # noqa: N818  # named after what happened
    """The input has begun before a consumer with `auto.offset.reset=latest`, so that input proves nothing.

    The offset of a consumer's first fetch shows that setting. The input then waits until this consumer is ready.
    """


def _goal_during(fault: Fault, state: ProgramState) -> str:
    if state.pair_step == "stopping":
        return f"SIGTERM and the end of the program, while {fault.party} is away"
    if state.pair_step == "starting":
        return f"the new process to try to reach {fault.party}"
    return f"the end of {named(fault)}"


def _supervised(now: float, state: ProgramState, used: set[str], origin: float) -> Supervised:
    """`origin` is the begin of the test on the clock of the supervisor."""
    return Supervised(
        now,
        exits=state.exits,
        is_striking=state.striking,
        topics=sorted({topic for topic, *_ in state.reads}),
        moments=sorted(state.seen),
        uncommitted=sorted({place for command in state.commands.values() for place in command.uncommitted}),
        unused=sorted(state.requests.keys() - used),
        consumers=state.consumers,
        abandoned=[
            attrs.evolve(member, heard_at=round(member.heard_at - origin, DIGITS)) for member in state.abandoned
        ],
    )


class Driver(Monitor):
    """Drives one program. Its methods raise `Interrupted` if the program does not get on.

    Args:
        ask: calls a method of the supervisor's `Cluster`.
        control: sends a command for this program to the supervisor.
        check: gets the entries of the history.
        actors: how the names of the runs of the service begin.
        deadline: ends a run that moves for ever.
        repeats: learns which errors cause dead letters.

    """

    def __init__(
        self,
        ask: Callable[..., Any],
        control: Callable[..., Any],
        check: Check,
        actors: list[str],
        deadline: Deadline,
        repeats: Repeats | None = None,
    ) -> None:
        super().__init__(ask, check, actors, deadline)
        self.control = control
        self.stopwatch = deadline.stopwatch
        self.repeats = repeats or Repeats()
        self.moment_s = giving_up.moment_s(self.settings)
        self.state = ProgramState()
        self.topics_after_error: set[str] = set()
        """The topics that the service has written only after an error, since a check last emptied this set."""
        self.began = self._armed_at = self._refreshed_at = self.now()
        self._explained_groups: set[str] = set()
        self._reads = 0
        self._has_begun = False
        self._starts = Starts()
        self._awaited: set[str] = set()
        """The commands that begin at the ends of their partitions, so that the input must wait for them."""
        self._may_start_at_end: set[str] = set()
        """The commands whose fetches leave that open. The input waits for them too, unless that was once in vain."""
        self._fetched_at_begin: set[str] = set()
        """The commands whose fetches show that they have missed no input."""
        self._polled_at_begin: set[str] = set()
        """The topics with a partition whose input has not waited for a fetch."""
        self._is_batch_reader = False
        """Whether the program fetches only if records wait, so that the input cannot wait for its fetches."""
        self._used: set[str] = set()
        """The dependencies that have got a request."""
        self._written: set[str] = set()

    # ready

    def begin(self, partitions: Mapping[str, int], restart: Callable[[], None] | None = None) -> None:
        """Wait until the service reads these partitions, since a new group may begin at their ends. `restart` gives it a fresh state."""
        __tracebackhide__ = True
        if restart is not None:
            self._restart(restart)
            self.forget_events()
        self.began = self.now()
        self._starts.restart()
        self.stopwatch.wait_for(f"the program to start and read {', '.join(partitions)}" if partitions else START)
        wanted = [(topic, number) for topic, count in partitions.items() for number in range(count)]
        self.record(Awaited(self.began, "fetches", wanted))
        self.control("hurry")
        self.expect_change()
        self.topics_after_error.clear()
        self._until_ready()
        self._has_begun = True
        self._polled_at_begin = {standing.topic for standing in self.progress.backlog if standing.is_only_polled}
        self._fetched_at_begin = set() if self._polled_at_begin else self._consumers
        self._may_start_at_end &= self._consumers
        self._starts.begin()
        if len(self.state.commands) > 1:
            self.ask("programs.forget_failures")
        self.record(Awaited(self.now()))
        self.record(Excused(self.now(), "the service has started"))
        self.stopwatch.wait_for("results without a fault")

    def _until_ready(self) -> None:
        """A program that only asks for the ends may also be a slow consumer whose other thread measures its lag.

        So it first gets some time to fetch, and all of the start timeout if it has once begun at an end.
        """
        __tracebackhide__ = True
        read_since = math.inf
        while True:
            self.look()
            now = self.now()
            read_since = math.inf if giving_up.unread(self.progress) else min(now, read_since)
            has_consumers = self._awaited | self._may_start_at_end <= self._consumers
            is_up = has_consumers and self._starts.may_begin(now - self.began)
            if any(standing.is_only_polled for standing in self.progress.backlog):
                self._is_batch_reader |= now >= read_since + POLLED_S
                is_up &= self._is_batch_reader and not (self._awaited or self._may_start_at_end)
            if read_since <= now and (is_up or giving_up.is_start_overdue(self.progress, now)):
                return
            self.pause()

    def _restart(self, restart: Callable[[], None]) -> None:
        """The first reset may need tables that the program creates. So it comes again after the program has run.

        Each attempt kills the program, perhaps in a migration. So a consumer runs until its first fetch. No sign shows
        that another program has its tables, so that one runs for ever longer times.
        """
        __tracebackhide__ = True
        limit = self.now() + self.settings.start_timeout_s
        wait_s = self.settings.start_timeout_s if self.settings.topics else FIRST_RETRY_S
        is_last = self._has_begun
        for attempt in count():
            self.stopwatch.wait_for("the reset")
            try:
                restart()
            except CommandFailed as error:
                if is_last:
                    raise
                if attempt == 0:
                    self.deadline.say(f"{error}. It may need tables that the program creates, so it will run again.")
            else:
                return
            self.stopwatch.wait_for("the program to create what the reset needs")
            is_last = self._fetches_by(min(limit, self.now() + wait_s * 2**attempt)) or self.now() >= limit

    def _fetches_by(self, limit: float) -> bool:
        """No run has begun, so this records nothing."""
        while self.now() < limit:
            if ProgramState.from_json(self.control("state")).reads:
                return True
            self.pause()
        return False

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
        self._may_start_at_end = {name for name in self._consumers if self.state.commands[name].may_start_at_end}
        late = at_end - self._awaited - self._fetched_at_begin
        self._awaited |= at_end
        if late:
            self._until_whole_topics()
            raise BegunTooEarly

    def _until_whole_topics(self) -> None:
        """A consumer may fetch from one partition before it has asked for the end of the next.

        One that was taken for a batch reader gets the rest of its start timeout, and must fetch from all its input.
        """
        limit = self.now() + giving_up.MOMENT_S
        if self._polled_at_begin:
            limit = max(limit, self.began + self.settings.start_timeout_s)
        while self.now() < limit:
            backlog = self.progress.backlog
            read = [standing for standing in backlog if standing.is_read and not standing.is_only_polled]
            topics = self._polled_at_begin | {standing.topic for standing in read}
            if all(standing in read for standing in backlog if standing.topic in topics):
                break
            self.pause()
            self.look()
        self.record(Excused(self.now(), "a consumer has begun late"))

    def until_committed(self, feed: Feed) -> None:
        """Wait until each partition that has records has a commit, so that no later run begins at its end."""
        __tracebackhide__ = True
        self.record(Awaited(self.now(), "commits"))
        self.stopwatch.wait_for("the first commit in each partition")
        self.look()
        while giving_up.uncommitted(self.progress):
            if next(feed, StopIteration) is StopIteration:
                self.pause()
            self.look()
        self.record(Awaited(self.now()))

    # facts

    def refresh(self) -> ProgramState:
        """Ask the supervisor for the state of the program, and record it."""
        __tracebackhide__ = True
        state = self.state = ProgramState.from_json(self.control("state"))
        self._starts.note(state, self.now() - self.began)
        self._used |= {name for name, count in state.requests.items() if count}
        self._written.update(state.usual_topics, state.topics_after_error)
        self.topics_after_error.update(state.topics_after_error)
        self.repeats.note(state, self.progress.last_fault)
        for skip in state.skips[len(self.progress.skips) :]:
            self.record(Skipped(self.now(), skip))
        if (supervised := _supervised(self.now(), state, self._used, self._origin)) != self.progress.supervised:
            self.record(supervised)
        self._allow_for_rebalance()
        if reason := giving_up.reason(self.progress, self.now()):
            raise Interrupted(reason)
        return state

    def _allow_for_rebalance(self) -> None:
        """The wait for an abandoned member does not count against the deadline. Explain it, once for each group."""
        now = self.now()
        if self.progress.abandoned:
            self.deadline.extend(now - self._refreshed_at)
        self._refreshed_at = now
        for member in self.progress.abandoned:
            if now > member.heard_at + SILENT_S and member.group not in self._explained_groups:
                self._explained_groups.add(member.group)
                self.deadline.say(
                    f"the group {member.group} waits for a member that the service has abandoned, so no timeout runs. "
                    "A shorter session timeout ends that wait sooner."
                )

    def look(self) -> None:
        """Record how far the service is, and its new events. Kill each process that has given up after an error."""
        __tracebackhide__ = True
        backlog = self.backlog()
        self.refresh()
        self.collect_events()
        if self._reads != (reads := sum(standing.is_read for standing in backlog)):
            self._reads = reads
            self.expect_change()
        self.record_position(backlog, is_starting=bool(self._starts.starting), written=sorted(self._written))
        for name, sign in self.check.hangs.given_up(self.now()).items():
            self.control("kill_hung", name, sign)
            self.collect_events()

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
        topic = topics[0] if len(topics) == 1 else ""
        settings = self.settings
        self.control("arm", topic, faults, settings.outage_s, settings.start_timeout_s)

    @property
    def waited_s(self) -> float:
        """For how long the present fault has waited for its moment."""
        return self.now() - self._armed_at

    def strike(self, fault: Fault, feed: Feed, send: Callable[[], object] = lambda: None) -> bool:
        """Feed the service until a fault has struck and is over. Return False if the feed ends before the moment comes.

        During the fault, the test sends nothing, and reads no results, because a paused program may hold their lock. But a background
        request can begin an outage at once, so `send` gives the service some input for that time. In a pair, it
        also gives the new process some.
        """
        __tracebackhide__ = True
        self._arm([str(fault)])
        self._armed_at = self.now()
        self.record(FaultArmed(self._armed_at, fault))
        moment = f"the moment {fault.moment}" + (f" at {fault.dependency}" if fault.dependency else "")
        self.stopwatch.wait_for(moment)
        if fault.lasts_s:
            self.deadline.extend(fault.lasts_s + fault.backoff_s(self.settings.outage_s))
        elif fault.is_pair:
            away_s = fault.before_stop_s(self.settings.outage_s) + fault.after_start_s(self.settings.outage_s)
            self.deadline.extend(away_s + 2 * GRACE_S + self.settings.start_timeout_s)
        if fault.lasts_s or (fault.is_pair and fault.dependency):
            send()
        self.expect_change()
        while self.refresh().armed or self.state.striking:
            if self.state.striking:
                self._outlast(fault, send)
                if self.state.armed:
                    self.stopwatch.wait_for(moment)
                    self.record(FaultEnded(self.now(), fault, has_struck=False))
            elif next(feed, StopIteration) is StopIteration:
                self.control("disarm")
        self.collect_events()
        self.record(FaultEnded(self.now(), fault, has_struck=bool(self.state.struck)))
        if self.state.struck:
            self.stopwatch.wait_for(f"the results after {NAMES.name(fault.kind)}")
        else:
            self.stopwatch.note_in_vain()
            self.stopwatch.wait_for("results without a fault")
        self.expect_change()
        self.look()
        return bool(self.state.struck)

    def _outlast(self, fault: Fault, send: Callable[[], object]) -> None:
        __tracebackhide__ = True
        self.collect_events()
        self.record(FaultBegan(self.now()))
        goal = ""
        inputs = self._input_after_restart(send)
        while self.state.striking:
            if goal != (goal := _goal_during(fault, self.state)):
                self.stopwatch.wait_for(goal)
            if self.state.pair_step in {"starting", "tried"}:
                next(inputs, None)
            self.pause()
            self.refresh()
        self._armed_at = self.now()

    def _input_after_restart(self, send: Callable[[], object]) -> Feed:
        """Give the new process of a pair some work, and more as long as it has not tried to reach the party.

        Records can wait in Kafka. But a request before the end of the start would be refused, and prove nothing.
        """
        __tracebackhide__ = True
        while not self.settings.topics and self._starts.awaited:
            yield
        wait_s = FIRST_RETRY_S
        while True:
            send()
            due = self.now() + wait_s
            wait_s *= 2
            while self.now() < due or self.state.pair_step == "tried":
                yield

    def outside_deadline(self, fault: Fault | None = None) -> AbstractContextManager[None]:
        """Return the context for the wait after an error, or for a `fault`, which counts unless it is a follow-up."""
        if fault is not None and not fault.is_follow_up:
            return nullcontext()
        back_off_s = max(0, self.progress.backs_off_until - self.now())
        return self.deadline.not_counting(back_off_s + 2 * self.settings.timeout_s + self.settings.start_timeout_s)

    def end_hangs(self) -> bool:
        """Kill the readers of the partitions that hang, and return whether there were any. Read the results first."""
        hangs = self.check.hangs
        if any(command.commit_interval_s > self.settings.timeout_s for command in self.state.commands.values()):
            return False  # the next commit is not yet due
        if not (places := hangs.to_kill(self.now())):
            return False
        self.control("kill_readers", places)
        self.collect_events()
        if hangs.to_kill(self.now()):  # the reader belongs to another program of the test
            return False
        self.record(Excused(self.now(), "a process that hung was killed"))
        return True

    def require(self, lacking: Callable[[History], str]) -> None:
        """Give up if the history lacks some `evidence`."""
        __tracebackhide__ = True
        self.refresh()
        if reason := lacking(self.check.history):
            raise Interrupted(reason)
