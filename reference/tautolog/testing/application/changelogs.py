"""Tells the changelogs of a service from the topics in which it has work.

A service subscribes to its changelog only to get the matching partitions, and reads it at most after a start. A test that waited for
the service to fetch such a topic would never end.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.client.backlog import Standing
from tautolog.history.consumption import Event
from tautolog.testing.application.history import CheckSettings, Position

UNFETCHED_S: Final = 3.0
"""If a service is done with its input, and has for this time fetched none of the records that it has written to a
topic, it will never fetch them."""


class Changelogs:
    """What the positions of all runs have shown."""

    def __init__(self, settings: CheckSettings) -> None:
        self._settings = settings
        self._fetched: set[str] = set()
        """The topics that the service fetches without any fault."""
        self._unfetched_since: dict[str, float] = {}
        self._abandoned: set[str] = set()
        """The topics that the service has stopped fetching."""

    def wait_again(self) -> None:
        """Note that a start or a fault may have kept the service from fetching."""
        self._unfetched_since.clear()

    def work(self, position: Position, events: Sequence[Event], *, is_calm: bool) -> list[Standing]:
        """Take the next position, and return its partitions without the changelogs."""
        if is_calm:
            self._fetched |= {standing.topic for standing in position.backlog if standing.is_read}
        self._find_abandoned(position, events, is_calm=is_calm)
        changelogs = self._abandoned | (set(position.written) - self._fetched)
        return [
            standing
            for standing in position.backlog
            if standing.topic in self._settings.topics
            or (standing.topic not in changelogs and (standing.is_read or standing.end > 0))
        ]

    def _find_abandoned(self, position: Position, events: Sequence[Event], *, is_calm: bool) -> None:
        """Find the topics that the service writes, and has stopped fetching although it has nothing else to do.

        A topic from which it has once got records may be that of a slow stage, or of delayed retries. So it needs a longer wait, in a
        run without faults.
        """
        now, backlog = position.seconds, position.backlog
        behind = {standing.topic for standing in backlog if standing.is_read and not standing.is_fetched}
        committed = {standing.topic for standing in backlog if standing.committed >= 0}
        waiting = (
            behind.intersection(position.written) - committed if behind.isdisjoint(self._settings.topics) else set()
        )
        self._unfetched_since = {topic: self._unfetched_since.get(topic, now) for topic in waiting}
        for topic in waiting - self._abandoned:
            times = [event.seconds for event in events if event.kind == "delivered" and event.topic == topic]
            waited_s = now - max([self._unfetched_since[topic], *times])
            if waited_s >= UNFETCHED_S and (not times or (is_calm and waited_s >= self._settings.timeout_s / 2)):
                self._abandoned.add(topic)
