"""The one meaning of ready, done and lost, for each check in both worlds. It reads no clock.

* A service is *ready* if its processes are up, and a living one has fetched from each of its partitions. Until then the timeout does
  not run, because the time for a start says nothing about a record.
* It is *done* if it has also fetched each partition to the end, and has committed what it got.
* It *rests* if it is ready, and has no work left but the input itself. It may have put a record into another topic, to come back to it.
* A missing result is *lost* if the service is past its record, and has rested without any progress for the whole timeout.
* A service that makes no progress for the timeout, and does not rest, is *stuck*. That blames nobody.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from typing import Final

from tautolog.client.backlog import Place, Standing
from tautolog.history.consumption import Event
from tautolog.testing.fixtures.last_read import Record

MOST_STEPS: Final = 6


class Progress:
    """How far a service is that reads its input from `topics`. Each start may need `start_timeout_s`, on top of `timeout_s`."""

    def __init__(self, topics: Collection[str], timeout_s: float, start_timeout_s: float = 0.0) -> None:
        self.topics = topics
        self.timeout_s = timeout_s
        self.start_timeout_s = start_timeout_s
        self.commits = True
        """Whether the service's commits reach the end of its partitions. Otherwise only its fetches show how far the
        service is."""
        self.backlog: list[Standing] = []
        self.ends: dict[Place, int] = {}
        """Where the input ends in each partition."""
        self.grown_at = -math.inf
        """When a partition that the service reads has last got a record."""
        self._moved_at: float | None = None
        self._starts_since: float | None = None
        self._rests_since: float | None = None

    def begin(self, now: float) -> None:
        """Forget the run before, because the service has got a fresh state."""
        self.backlog, self.ends = [], {}
        self._moved_at, self._starts_since, self._rests_since = now, None, None

    def moved(self, now: float) -> None:
        """Begin the timeout again: the service has made progress, or the test itself has held it up."""
        self._moved_at = now

    def note_input(self, now: float, records: Iterable[Record]) -> None:
        """Take records that belong to the input."""
        for record in records:
            place = record.topic, record.partition
            self.ends[place] = max(record.offset + 1, self.ends.get(place, 0))
        self._note_rest(now)

    def note(self, now: float, backlog: list[Standing], *, is_starting: bool = False) -> None:
        """Take the position of the service in all its partitions. It must be older than the results that are read next."""
        if [standing[:3] for standing in backlog] != [standing[:3] for standing in self.backlog]:
            self.grown_at = now
        self.backlog = backlog
        if not is_starting and all(standing.is_read for standing in backlog):
            self._starts_since = None
        elif self._starts_since is None:
            self._starts_since = now
        if self._starts_since is not None and now - self._starts_since < self.start_timeout_s:
            self.moved(now)
        self._note_rest(now)

    def _note_rest(self, now: float) -> None:
        if self.works_elsewhere or not all(standing.is_read for standing in self.backlog):
            self._rests_since = None
        elif self._rests_since is None:
            self._rests_since = now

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
            standing.topic not in self.topics or standing.end > self.ends.get(standing[:2], standing.end)
            for standing in self.backlog
            if not (standing.is_done if self.commits else standing.is_fetched)
        )

    def quiet_s(self, now: float) -> float:
        """Return the time since the last progress."""
        if self._moved_at is None:
            self._moved_at = now
        return now - self._moved_at

    def rested_s(self, now: float) -> float:
        """Return for how long the service has rested without any progress."""
        return 0.0 if self._rests_since is None else min(now - self._rests_since, self.quiet_s(now))

    def is_overdue(self, now: float) -> bool:
        """Whether a result is lost that is still missing, if the service is past its record."""
        return self.rested_s(now) >= self.timeout_s

    def is_stuck(self, now: float) -> bool:
        """Whether waiting is of no more use. A service that has just begun to rest gets the time until `is_overdue`."""
        will_know = self._rests_since is not None and not self.is_overdue(now)
        return self.quiet_s(now) >= self.timeout_s * (2 if will_know else 1)

    def work_left(self) -> str:
        """Say why the service is not known to be done."""
        if topics := _names(standing for standing in self.backlog if not standing.is_read):
            option = "--start-timeout" if self.start_timeout_s else "timeout"
            return f"It has not fetched from {topics} since its last start: a slow start needs a longer {option}."
        if topics := _names(standing for standing in self.backlog if not standing.is_fetched):
            return f"It has not fetched all records of {topics}."
        if topics := _names(standing for standing in self.backlog if not standing.is_done):
            return (
                f"It has fetched records of {topics} that it has not committed, so it may still work on them. "
                "If it waits for a lock or a retry, raise the timeout above that time."
            )
        return "No commit shows that it is done with this record."


def only_the_time(timeout_s: float) -> str:
    """Name the evidence of a loss that only the wait shows."""
    return (
        f"Evidence: only the time. The service had no work left in Kafka, and the test has waited {timeout_s:g} s for the result. "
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


def _names(backlog: Iterable[Standing]) -> str:
    return ", ".join(dict.fromkeys(standing.topic for standing in backlog))
