"""Decides from a history whether a service has recovered from each fault by itself: a new input must get a real result.

Three things show that it has not. The test had to kill the service because it hung, healthy inputs became dead letters,
or it is stuck and repeats a refused commit. Each is a violation. With `--allow no-recovery`, the first two are only
named beside the verdict, because such a service need not lose anything, and the third makes the verdict unknown.

`Hangs` has the rules for a hang. A crash at the next fault would end one, so a test that requires recovery first waits
for the records that were sent after an error. The comparison waits only for their commit, and not for that of a timer.

Dead letters do not count while a circuit breaker may be open, which is until `Progress.may_give_up_until`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple

from tautolog.client.backlog import Place
from tautolog.history.consumption import Event
from tautolog.local.programs.names import ERRORS
from tautolog.local.programs.state import Consumer
from tautolog.testing.application import blocked, fixes
from tautolog.testing.application.check import NO_RECOVERY, RECOVERY, ROUNDS, NotRecovered
from tautolog.testing.application.history import Entry, FaultEnded, Position, SeedEnded
from tautolog.testing.application.progress import Progress, Struck
from tautolog.testing.application.story import named, tell_run

SLACK_SHARE: Final = 0.25
"""The share of the timeout after an error within which input must have begun to wait, if a later kill is to count as a hang."""
SEE_OUTPUT: Final = "Look in the program's output for an error before that kill: often only its consumer has crashed."
ONLY_SLOW: Final = "If the service is only slow, or backs off for so long, raise --timeout."
ACCEPT: Final = f"If something else restarts such a service, as a health check does, give --allow {NO_RECOVERY}."
STARTS_SLOWLY: Final = "If the service only starts slowly, raise --start-timeout."


class Setback(NamedTuple):
    """A fault from which the service has not recovered. The `events` have all that happened from that fault on."""

    text: str
    advice: str
    struck: Struck
    events: list[Event]
    killed: str = ""
    """The process that the test had to kill."""

    def failure(self) -> NotRecovered:
        """Return it as a violation."""
        events = [event for event in self.events if event.seconds >= self.struck.armed_at]
        story = tell_run(self.text, "the test requires recovery", events)
        return NotRecovered(f"{story}\n{self.advice}\n{ACCEPT}", story, self.killed)


def sentences(setbacks: Sequence[Setback]) -> list[str]:
    """Return the first setback of each kind, because the others usually have the same cause. Name each kill."""
    kinds: dict[str, list[Setback]] = {}
    for setback in setbacks:
        kinds.setdefault(setback.advice, []).append(setback)
    texts = []
    for first, *others in kinds.values():
        killed = ", ".join(other.killed for other in others if other.killed)
        texts.append(f"{first.text}, and later {killed}" if killed else first.text)
    return texts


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


def _last_commit_at(progress: Progress) -> float:
    return max((event.seconds for event in progress.events if event.kind == "committed"), default=-math.inf)


def _repeated_refusals(progress: Progress, now: float) -> list[Event]:
    """Return the refusals of a commit that the service still repeats, although no fault is active."""
    since = max(_last_commit_at(progress), progress.undisturbed_since(now))
    refusals = [event for event in progress.events if event.kind == "refused" and event.seconds >= since]
    if not refusals or refusals[-1].seconds < now - progress.settings.timeout_s / 2:
        return []
    last = refusals[-1]
    same = [event for event in refusals if event._replace(seconds=last.seconds) == last]
    return same if len(same) >= ROUNDS else []


def refused_commits(progress: Progress, now: float) -> NotRecovered | None:
    """Return the violation of a stuck service that still repeats a commit which Kafka refuses."""
    if not (RECOVERY in progress.settings.require and progress.struck):
        return None
    if not (refusals := _repeated_refusals(progress, now)):
        return None
    last, committed_at = refusals[-1], _last_commit_at(progress)
    cause = next((struck for struck in progress.struck if struck.ended_at >= committed_at), progress.struck[-1])
    text = (
        f"the service has not recovered from {named(cause.fault)}: {last.actor} repeats a commit, "
        f"which Kafka has refused {len(refusals)} times with {last.text}"
    )
    return Setback(text, fixes.REFUSED_COMMIT, cause, progress.events).failure()


class _Wait(NamedTuple):
    """A partition in which records wait, and have seen no work `since` some time."""

    committed: int
    since: float
    due_since: float
    """Since when it has records that are not fetched, or have come after the last error. Infinite if it has none."""


def _sign(consumer: Consumer, waited_s: float) -> str:
    """Say what shows that a consumer has given up, or return nothing."""
    if not consumer.has_fetched:
        return f"has started, but has not fetched for {waited_s:.0f} s after an error"
    if consumer.is_silent:
        return f"has committed nothing for {waited_s:.0f} s after an error"
    if consumer.has_left:  # a consumer that closes may commit a last time
        return "has left its group after an error"
    return ""


class Hangs:
    """Decides which processes the runner kills after an error, and which of these kills count against recovery.

    It takes each entry after `progress`.

    A partition hangs if records wait in it, and for the timeout none of them gets a result, a dead letter or a commit.
    Some must be unfetched or have come after the error, because a service may leave a failed commit to the next record.
    Work in another partition excuses it only if that partition has waited at least as long, because a slow service
    takes them in turn. The comparison cannot tell the partition of a result, so there any result excuses it.

    A consumer has given up if, a timeout after `Progress.must_work_from`, it has never fetched, has committed nothing
    since the error, or has left its group. Often only the thread of its consumer has ended. But such a process may also
    have nothing to do. So a kill counts only if records have waited for three quarters of the timeout, or wait in a
    partition that no process has read for the start timeout. Each other kill is listed as not tried.
    It is no doubt, because a correct service with an idle consumer would then never hold.

    `finished` returns the partitions whose records are known to need no more work.
    """

    def __init__(self, progress: Progress, finished: Callable[[], Collection[Place]] = tuple) -> None:
        self.setbacks: list[Setback] = []
        self.idle_kills: list[str] = []
        """A sentence for each kill that is no setback, and for each consumer that is idle at the end of a seed."""
        self._progress, self._finished = progress, finished
        self._known_errors = 0
        self._errors: dict[str, int] = {}
        """How many errors each consumer had outlived at the end of the last one."""
        self._watched: dict[str, Struck] = {}
        """The consumers that have yet to show that they work, each with the last error that it has met."""
        self._ends: dict[Place, int] = {}
        """Where each partition has ended when the last error was over."""
        self._waiting: dict[Place, _Wait] = {}
        self._may_kill = False
        """Whether the last fault was an error, and no kill has followed. If one kill does not help, more will not."""

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        progress = self._progress
        if len(progress.errors) > self._known_errors:
            self._known_errors, self._may_kill = len(progress.errors), True
            self._ends = {standing[:2]: standing.end for standing in progress.backlog} | progress.ends
            self._waiting = {}
            self._watch(progress.errors[-1])
        match entry:
            case FaultEnded(has_struck=True):
                self._may_kill = progress.is_after_error
            case Position():
                self._release(entry.seconds)
                if self._ends:
                    self._note_position(entry.seconds)
            case Event(kind="hung"):
                self._note_kill(entry)
            case SeedEnded():
                self._end_watch(entry.seed)

    def _watch(self, error: Struck) -> None:
        errors = {consumer.name: consumer.errors for consumer in self._progress.supervised.consumers}
        self._watched |= {name: error for name, count in errors.items() if count > self._errors.get(name, 0)}
        self._errors = errors

    def _end_watch(self, seed: int) -> None:
        """If other instances do the work of a consumer that hangs, the seed ends before that consumer is due."""
        for consumer in self._progress.supervised.consumers:
            if consumer.name in self._watched and (consumer.is_silent or consumer.has_left):
                sign = "has left its group" if consumer.has_left else "has committed nothing"
                self.idle_kills.append(
                    f"whether {consumer.name} recovers: it {sign} after an error, but seed {seed} has ended before its "
                    "timeout. Other instances can hide a hang, so run the test with one instance too."
                )
        self._watched = {}

    def _due(self, now: float) -> Iterator[tuple[Consumer, float]]:
        """Yield each watched consumer whose time is over, with the length of that time."""
        progress = self._progress
        for consumer in progress.supervised.consumers:
            if error := self._watched.get(consumer.name):
                wait_s = max(progress.settings.timeout_s, consumer.commit_s)
                if now >= (due_at := progress.must_work_from(error, consumer.name) + wait_s):
                    yield consumer, due_at - error.ended_at

    def _release(self, now: float) -> None:
        """What a consumer does after its time says nothing about the error."""
        for consumer, waited_s in self._due(now):
            if not _sign(consumer, waited_s):
                del self._watched[consumer.name]

    def given_up(self, now: float) -> dict[str, str]:
        """Return the processes that the runner must kill, each with the sign of its hang."""
        if self._progress.supervised.is_striking:
            return {}
        signs = {consumer.name: sign for consumer, waited_s in self._due(now) if (sign := _sign(consumer, waited_s))}
        return {} if signs and self._is_in_loop_after_refusal(now) else signs

    def _is_in_loop_after_refusal(self, now: float) -> bool:
        """A service may loop after a refused commit. A kill would hide the verdict on that loop."""
        progress = self._progress
        if progress.errors[-1].fault.kind in ERRORS:
            return False
        return bool(_repeated_refusals(progress, now)) or blocked.is_suspected(progress, now)

    def _note_kill(self, kill: Event) -> None:
        progress = self._progress
        self._watched.pop(kill.actor, None)
        error = progress.errors[-1] if progress.errors else None
        is_unread = kill.actor in progress.fetching_since and self._has_unread_input(kill.seconds)
        if error is None or not (is_unread or self._hanging(kill.seconds, 1 - SLACK_SHARE)):
            self.idle_kills.append(
                f"whether {kill.actor} recovers: the test has killed it, because it {kill.text}. No input had waited "
                "for long, so it may only have been idle. If it had work, it hangs."
            )
            return
        self._may_kill = False
        cause = named(error.fault) if error.fault.kind in ERRORS else f"{named(error.fault)} and a refused commit"
        text = f"the service hung after {cause}: the test had to kill {kill.actor}, which {kill.text}"
        advice = STARTS_SLOWLY if is_unread else ONLY_SLOW
        self.setbacks.append(Setback(text, f"{SEE_OUTPUT}\n{fixes.HANG}\n{advice}", error, progress.events, kill.actor))

    def _has_unread_input(self, now: float) -> bool:
        progress = self._progress
        if now < progress.unread_since + progress.settings.start_timeout_s:
            return False  # another process may be starting
        return any(not standing.is_read and standing.end > max(0, standing.committed) for standing in progress.backlog)

    def note_work(self, now: float, places: Collection[Place] | None = None) -> None:
        """Note a result, a dead letter or a commit in these partitions. Without `places`, it may belong to any."""
        waits = [wait for place, wait in self._waiting.items() if places is None or place in places]
        oldest = min((wait.since for wait in waits), default=math.inf)
        for place, wait in self._waiting.items():
            if wait.since >= oldest:
                self._waiting[place] = wait._replace(since=now)

    def to_kill(self, now: float) -> list[Place]:
        """Return the partitions whose readers the runner must kill, before it gives up on a silent service."""
        progress = self._progress
        is_due = self._may_kill and (self._hanging(now, 1) or progress.has_timed_out(now))
        if not is_due or blocked.is_suspected(progress, now) or self._is_in_loop_after_refusal(now):
            return []
        return self._hanging(now, 1 - SLACK_SHARE)

    def _note_position(self, now: float) -> None:
        progress, before, finished = self._progress, self._waiting, self._finished()
        offsets = {standing[:2]: standing.committed for standing in progress.backlog}
        self.note_work(now, [place for place, wait in before.items() if offsets.get(place) != wait.committed])
        self._waiting = {}
        for standing in progress.backlog:
            place, is_done = standing[:2], standing.is_done if progress.commits else standing.is_fetched
            if standing.is_read and not is_done and place not in finished:
                last = before.get(place, _Wait(standing.committed, now, now))
                is_due = not standing.is_fetched or standing.end > self._ends.get(place, 0)
                due_since = min(last.due_since, now) if is_due else math.inf
                self._waiting[place] = _Wait(standing.committed, last.since, due_since)

    def _hanging(self, now: float, share: float) -> list[Place]:
        """Return the partitions that have waited for a share of the timeout."""
        latest = now - share * self._progress.settings.timeout_s
        if max(self._progress.undisturbed_since(now), self._progress.rebalances_until) > latest:
            return []
        return [place for place, wait in self._waiting.items() if max(wait.since, wait.due_since) <= latest]
