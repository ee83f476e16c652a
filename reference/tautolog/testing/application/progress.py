"""The one meaning of ready, done and lost, for each check in both worlds. It knows only the history.

* A service is *ready* if its processes are up, and a living one has fetched from each of its partitions. Until then the timeout does
  not run, because the time for a start says nothing about a record. `backlog` says what stands for the fetches of a
  batch reader.
* It is *done* if it has also fetched each partition to the end, and has committed what it got.
* It *rests* if it is ready, and has no work left but the input itself. It may have put a record into another topic, to come back to it.
* A missing result is *lost* if the service is past its record, and has rested without any progress for the whole timeout.
* A service that makes no progress for the timeout, and does not rest, is *stuck*. That blames nobody.
* Each new result or commit is *progress*, and so is work that a fault repeats.
* No timeout runs during a fault. After an outage or lasting errors, it begins only when `Fault.backoff_s` has passed.
  After a pair, the service may back off for as long as that pair has lasted.
* A consumer that is still starting at the end of an error first gets the start timeout, from that end.
* No timeout runs while a group waits for a member that the service has abandoned, because only the broker can end that
  wait. But the service must have abandoned it within the timeout plus the start timeout after its last progress.
  Otherwise a service that abandons one member after the other would hold the check for ever.
* A commit that Kafka refuses after a fault of the processes is an *error*, as the faults in `ERRORS` are.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from tautolog.client.backlog import Place, Standing
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import ERRORS
from tautolog.local.programs.state import AbandonedMember, Skip
from tautolog.testing.application.changelogs import Changelogs
from tautolog.testing.application.history import (
    Awaited,
    CheckSettings,
    Commits,
    Entry,
    Excused,
    FaultArmed,
    FaultBegan,
    FaultEnded,
    Position,
    Sent,
    Skipped,
    Started,
    Supervised,
)

MOST_STEPS: Final = 6


class Struck(NamedTuple):
    """A fault that has struck."""

    fault: Fault
    armed_at: float
    ended_at: float
    excuses_until: float
    """The time until which the service may back off."""


class Progress:
    """How far a service is after some entries. A run of the comparison inherits what the `earlier` run has shown of the service."""

    def __init__(self, settings: CheckSettings, earlier: Progress | None = None) -> None:
        self.settings = settings
        self.commits: bool = earlier.commits if earlier else True
        """Whether the service's commits reach the end of its partitions. Otherwise only its fetches show how far the
        service is."""
        self.events: list[Event] = []
        self.skips: list[Skip] = []
        self.backlog: list[Standing] = []
        """The partitions in which the service has work."""
        self.backlog_at = -math.inf
        self.supervised = Supervised(-math.inf)
        self.awaited: list[Awaited] = []
        """What the test has waited for. The last one still holds."""
        self.ends: dict[Place, int] = {}
        """Where the input ends in each partition."""
        self.grown_at = -math.inf
        """When a partition that the service reads has last got a record."""
        self.started_at = -math.inf
        self.advanced_at = -math.inf
        """The time of the last progress. Unlike the timeout, it does not begin again when a process starts."""
        self.struck: list[Struck] = []
        self.errors: list[Struck] = []
        """The faults that the service has seen as errors. A later refused commit moves the end of its fault."""
        self.is_after_error = False
        """Whether the last fault is among them."""
        self.kafka_pairs: list[Fault] = earlier.kafka_pairs if earlier else []
        """The pairs with Kafka that have struck, also in earlier runs."""
        self.abandoned: list[AbandonedMember] = []
        """The members whose groups wait for them, if that wait excuses the service."""
        self.rebalances_until = -math.inf
        """The end of the last such wait. Infinite while it lasts."""
        self.last_fault: Fault | None = None
        """The last fault that has struck, unless the next one is armed."""
        self.armed_at: float | None = None
        """When the last fault was armed."""
        self.fetching_since: dict[str, float] = {}
        """When each living consumer was first seen to fetch. Infinite if it has not fetched yet."""
        self.unread_since = math.inf
        """Since when the service has a partition that no living process reads. Infinite if it has none."""
        self._read_since = -math.inf
        self._refused_at = -math.inf
        self._last_period: Struck | None = None
        """The last fault that has struck, or has only caused the rebalance that it waits for."""
        self._changelogs: Changelogs = earlier._changelogs if earlier else Changelogs(settings)  # noqa: SLF001  # same class
        self._ids: set[str] = set()
        self._first_ends: dict[Place, int] = {}
        """`ends` without the records whose id has come before."""
        self._committed: int | None = None
        self._is_held_up = False
        self._moved_at = -math.inf
        self._starts_since: float | None = None
        self._rests_since: float | None = None

    def add(self, entry: Entry) -> None:
        """Take the next entry of the history."""
        match entry:
            case Event():
                self._note_event(entry)
            case Skipped():
                self.skips.append(entry.skip)
            case Sent():
                self._note_input(entry)
            case Position():
                self._note_position(entry)
            case Supervised():
                self._note_supervised(entry)
            case Awaited():
                self.awaited.append(entry)
            case Commits():
                self.commits = entry.reach_the_end
            case Excused():
                self.moved(entry.seconds)
            case Started():
                self.started_at = self._moved_at = entry.seconds
                self._changelogs.wait_again()
            case FaultArmed():
                self.armed_at, self.last_fault = entry.seconds, None
            case FaultBegan():
                self._is_held_up = True
            case FaultEnded():
                self._note_end(entry)

    def moved(self, now: float) -> None:
        """Begin the timeout again. Each check decides which change of its results is progress."""
        self._moved_at, self.advanced_at = max(now, self._moved_at), max(now, self.advanced_at)

    def _note_event(self, event: Event) -> None:
        self.events.append(event)
        if event.kind == "hung" and event.actor in self.fetching_since:
            self._starts_since = None  # the killed process may have used up the start timeout
            self.moved(event.seconds)

    def _note_supervised(self, supervised: Supervised) -> None:
        self._note_refusals(supervised)
        self._note_rebalance(supervised)
        self.supervised, before = supervised, self.fetching_since
        self.fetching_since = {consumer.name: math.inf for consumer in supervised.consumers}
        for name in (consumer.name for consumer in supervised.consumers if consumer.has_fetched):
            self.fetching_since[name] = min(supervised.seconds, before.get(name, math.inf))

    def _note_refusals(self, supervised: Supervised) -> None:
        known = {consumer.name: consumer.refusals for consumer in self.supervised.consumers}
        if any(consumer.refusals > known.get(consumer.name, 0) for consumer in supervised.consumers):
            now = self._refused_at = supervised.seconds
            if self._last_period and not self._is_held_up:  # otherwise it counts at the end of its fault
                self._note_error(self._last_period._replace(ended_at=now, excuses_until=max(now, self.backs_off_until)))

    def _note_error(self, error: Struck) -> None:
        self.errors.append(error)
        self.is_after_error = True

    def _note_rebalance(self, supervised: Supervised) -> None:
        now, settings = supervised.seconds, self.settings
        excused_until = max(self.advanced_at, self.undisturbed_since(now))
        latest = excused_until + settings.timeout_s + settings.start_timeout_s
        self.abandoned = [member for member in supervised.abandoned if member.heard_at <= latest]
        self.rebalances_until = math.inf if self.abandoned else min(now, self.rebalances_until)

    def _note_input(self, record: Sent) -> None:
        place = record.topic, record.partition
        self.ends[place] = max(record.offset + 1, self.ends.get(place, 0))
        if not record.id or record.id not in self._ids:
            self._ids.add(record.id)
            self._first_ends[place] = max(record.offset + 1, self._first_ends.get(place, 0))
        self._note_rest(record.seconds)

    def _note_end(self, entry: FaultEnded) -> None:
        now, fault = entry.seconds, entry.fault
        armed_at = now if self.armed_at is None else self.armed_at
        backoff_s = now - armed_at if fault.is_pair else fault.backoff_s(self.settings.outage_s)
        period = Struck(fault, armed_at, now, now + backoff_s)
        if self._is_held_up or entry.has_struck:
            self.moved(now)
            self._last_period, self.is_after_error = period, False
            if (entry.has_struck and fault.kind in ERRORS) or self._refused_at >= armed_at:
                self._note_error(period)
        if entry.has_struck:
            self.struck.append(period)
            if fault.is_pair and not fault.dependency:
                self.kafka_pairs.append(fault)
        self.last_fault = self.struck[-1].fault if self.struck else None
        self._is_held_up = False
        self._changelogs.wait_again()

    def _note_position(self, position: Position) -> None:
        now, backlog = position.seconds, self._changelogs.work(position, self.events, is_calm=self.is_calm)
        if [standing[:3] for standing in backlog] != [standing[:3] for standing in self.backlog]:
            self.grown_at = now
        self.backlog, self.backlog_at = backlog, now
        if all(standing.is_read for standing in backlog):
            self._read_since, self.unread_since = min(now, self._read_since), math.inf
        else:
            self._read_since, self.unread_since = math.inf, min(now, self.unread_since)
        if not position.is_starting and all(standing.is_read for standing in backlog):
            self._moved_at, self._starts_since = self._quiet_since(now), None
        elif self._starts_since is None:
            self._starts_since = now
        committed = sum(max(0, self.within_input(standing[:2], standing.committed)) for standing in backlog)
        if committed != self._committed:
            self._committed = committed
            self.moved(now)
        self._note_rest(now)

    def within_input(self, place: Place, committed: int) -> int:
        """Return the part of a commit that is progress. That of a copy is not, or a record that circles would hold the check for ever."""
        return min(committed, self._first_ends.get(place, 0))

    def _note_rest(self, now: float) -> None:
        if self.works_elsewhere or not all(standing.is_read for standing in self.backlog):
            self._rests_since = None
        elif self._rests_since is None:
            self._rests_since = now

    @property
    def is_calm(self) -> bool:
        """Whether no fault has been armed."""
        return self.armed_at is None

    @property
    def backs_off_until(self) -> float:
        """The end of the last fault, or the later time until which an outage excuses the service."""
        return max((struck.excuses_until for struck in self.struck), default=-math.inf)

    @property
    def may_give_up_until(self) -> float:
        """The time until which an open circuit breaker may turn new inputs into dead letters.

        An outage excuses it for twice its length. Lasting errors, a pair and a repeated outage open the same breaker,
        but they end sooner, and `--outage` does not prolong them. So they excuse it for at least as long: after their
        end, for their length plus the timeout, or for twice `--outage` if that is longer.
        """
        last, settings = self.struck[-1] if self.struck else None, self.settings
        if last is None or not (last.fault.is_pair or (last.fault.lasts_s and last.fault.is_follow_up)):
            return self.backs_off_until
        open_s = max(last.fault.lasts_s + settings.timeout_s, 2 * settings.outage_s)
        return max(self.backs_off_until, last.ended_at + open_s)

    def must_work_from(self, error: Struck, consumer: str) -> float:
        """Return the time from which no backoff, start or rebalance excuses a living consumer after an error."""
        started_at = max(self.fetching_since[consumer], self._read_since)
        started_at = min(started_at, error.ended_at + self.settings.start_timeout_s)
        return max(error.excuses_until, started_at, self.rebalances_until)

    def undisturbed_since(self, now: float) -> float:
        """Return the time from which no fault is an excuse. Repetitions count only from then on."""
        return now if self._is_held_up else self.backs_off_until

    @property
    def is_fetched(self) -> bool:
        """Whether the service has got all records. A standing may be older than the last input."""
        return all(standing.is_fetched and standing.end >= self.ends.get(standing[:2], 0) for standing in self.backlog)

    @property
    def is_committed(self) -> bool:
        """Whether the service has got all records, and has also committed them."""
        return self.is_fetched and all(standing.is_done for standing in self.backlog)

    @property
    def is_done(self) -> bool:
        """Whether the service has done all the work that its traffic can show."""
        return self.is_committed if self.commits else self.is_fetched

    @property
    def works_elsewhere(self) -> bool:
        """Whether the service has records left that do not belong to the input."""
        return any(
            standing.topic not in self.settings.topics or standing.end > self.ends.get(standing[:2], standing.end)
            for standing in self.backlog
            if not (standing.is_done if self.commits else standing.is_fetched)
        )

    def _quiet_since(self, now: float) -> float:
        if self._is_held_up or self.abandoned:
            return now
        moved_at = max(self._moved_at, self.rebalances_until)
        if self._starts_since is None or not self.settings.start_timeout_s:
            return moved_at
        return max(moved_at, min(now, self._starts_since + self.settings.start_timeout_s))

    def quiet_s(self, now: float) -> float:
        """Return the time since the last progress."""
        return now - self._quiet_since(now)

    def waited_s(self, now: float) -> float:
        """Return how much of the timeout has run."""
        return min(self.quiet_s(now), now - self.backs_off_until)

    def has_timed_out(self, now: float) -> bool:
        """Whether the service has made no progress for the whole timeout."""
        return self.waited_s(now) >= self.settings.timeout_s

    def rested_s(self, now: float) -> float:
        """Return for how long the service has rested without any progress."""
        return 0.0 if self._rests_since is None else min(now - self._rests_since, self.waited_s(now))

    def is_overdue(self, now: float) -> bool:
        """Whether a result is lost that is still missing, if the service is past its record."""
        return self.rested_s(now) >= self.settings.timeout_s

    def is_stuck(self, now: float) -> bool:
        """Whether waiting is of no more use. A service that has just begun to rest gets the time until `is_overdue`."""
        excuses = [error.excuses_until for error in self.errors]
        excuses += [self.must_work_from(error, name) for error in self.errors[-1:] for name in self.fetching_since]
        if now < max(excuses, default=-math.inf) + self.settings.timeout_s + self.settings.settle_s:
            return False  # the kill of a process that hangs must come first
        will_know = self._rests_since is not None and not self.is_overdue(now)
        return self.waited_s(now) >= self.settings.timeout_s * (2 if will_know else 1)

    def work_left(self) -> str:
        """Say why the service is not known to be done."""
        if topics := _names(standing for standing in self.backlog if not standing.is_read):
            option = "--start-timeout" if self.settings.start_timeout_s else "timeout"
            return f"It has not fetched from {topics} since its last start: a slow start needs a longer {option}."
        if topics := _names(standing for standing in self.backlog if not standing.is_fetched):
            return f"It has not fetched all records of {topics}."
        if topics := _names(standing for standing in self.backlog if not standing.is_done):
            return (
                f"It has fetched records of {topics} that it has not committed, so it may still work on them. "
                "If it waits for a lock or a retry, raise the timeout above that time."
            )
        return "No commit shows that it is done with this record."


def waited_in_vain(timeout_s: float) -> str:
    """Name the evidence of a loss that only the wait shows."""
    return (
        f"The test has waited {round(timeout_s, 1):g} s for the result, while the service had no work left in Kafka. "
        "If the service holds work back for longer, as an outbox with a lease or a delayed retry does, raise --timeout above that time."
    )


def since_last_commit(events: Iterable[Event]) -> str:
    """Name the faults from which a stuck service has not recovered, or return nothing."""
    steps: dict[str, None] = {}
    for event in events:
        if event.kind == "committed":
            steps.clear()
        elif event.kind == "fault":
            steps[f"{event.actor} {event.text}"] = None
        elif event.kind == "refused":
            steps[f"Kafka refuses a commit of {event.actor}: {event.text}"] = None
    if not steps:
        return ""
    lines = "".join(f"\n  {step}" for step in list(steps)[-MOST_STEPS:])
    return (
        f"\nSince the last commit:{lines}\nA service that hangs after a fault needs a restart by hand. "
        "To look for losses first, leave that fault out."
    )


def late_start(skip: Skip, *, is_allowed: bool) -> str:
    """Say that a run has skipped records because it had no commit, and what to do."""
    if not skip.has_group:
        return (
            f"{skip.run} has no consumer group, and started at the end of partition {skip.partition} of {skip.topic}, at offset "
            f"{skip.end}. Such a consumer loses records at every crash and every deployment, not only at its first start. Give it "
            "a group.id, and commit each record after its work. If the loss is intended, use --allow loss."
        )
    what = (
        f"{skip.run} found no committed offset in partition {skip.partition} of {skip.topic}, and began at its end, at offset "
        f"{skip.end}. That is auto.offset.reset=latest, the default of most clients."
    )
    if is_allowed:
        return (
            f"{what} --allow late-start accepts it, but this partition got its first record only after the faults had begun. "
            "Choose keys that reach each partition early, or fewer partitions."
        )
    return (
        f"{what} It loses records until the first commit of a new group or partition. Set it to earliest, or accept it with "
        "--allow late-start to look for other bugs."
    )


def _names(backlog: Iterable[Standing]) -> str:
    return ", ".join(dict.fromkeys(standing.topic for standing in backlog))
