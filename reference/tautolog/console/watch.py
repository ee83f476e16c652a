"""Reads the cluster in one thread, and keeps the last hour of rates and lags in memory.

All visitors get the same reading, so their number does not change the load on the cluster. A large cluster is read less often, and
so is a cluster without a visitor, or one that refuses the console.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from typing import Final

from tautolog.client.errors import ClientError
from tautolog.client.reading.overview import Overview, OverviewReader
from tautolog.console import health

_log = logging.getLogger("tautolog.console")

SECONDS: Final = 5.0
"""The time between readings. Consumers commit at this interval by default, so a shorter one gives uneven rates."""
IDLE_SECONDS: Final = 15.0
"""The additional time between readings while no page is open."""
LONGEST_SECONDS: Final = 30.0
OLD_MS: Final = 60_000
"""A reading of this age is overdue, even after the longest pause."""
KEPT_MS: Final = 3_600_000

Point = tuple[int, float | None]
"""A time in milliseconds, and a value."""


class Watch:
    """`latest` is the last successful reading."""

    def __init__(self, reader: OverviewReader) -> None:
        self.latest: Overview | None = None
        self._failure: str | None = None
        self.visited = threading.Event()
        self._changed = threading.Event()
        self._reader = reader
        self._history: dict[tuple[str, str], deque[Point]] = {}

    def why_old(self) -> str | None:
        """The reason why `latest` is old. A reading that waits for brokers which hang has not failed yet."""
        is_overdue = self.latest is not None and 1000 * time.time() - self.latest.summary["time"] > OLD_MS
        if self._failure is None and is_overdue:
            return "the console is still waiting for the cluster"
        return self._failure

    def history(self, kind: str, name: str) -> list[Point]:
        """The rate of a "topic", the lag of a "group", or the "rate" or the "lag" of the "cluster"."""
        return list(self._history.get((kind, name), ()))

    def changed(self) -> None:
        """Read soon, so that the page shows the effect of its change."""
        self._changed.set()
        self.visited.set()

    def read(self) -> None:
        """Read the cluster once. Raises `Failed`."""
        latest = self._reader.read(health.read)
        topics, groups = latest.summary["topics"], latest.summary["groups"]
        self._add(
            {
                ("cluster", "rate"): latest.summary["totals"]["rate"],
                ("cluster", "lag"): latest.summary["totals"]["lag"],
                **{("topic", row["topic"]): row["rate"] for row in topics},
                **{("group", row["group"]): row["lag"] for row in groups},
            }
        )
        self.latest = latest
        self._failure = None

    def run(self) -> None:
        """Read until the process ends."""
        pause = 0.0 if self.latest is None else 1.0
        while True:
            if not self._changed.wait(pause) and pause >= SECONDS:
                self.visited.wait(IDLE_SECONDS)
                self.visited.clear()
            self._changed.clear()
            began = time.thread_time()
            try:
                self.read()
            except ClientError as error:
                self._failed(error.message)
            except Exception as error:  # noqa: BLE001  # the page shows it, and the console continues
                _log.exception("the console cannot read the cluster")
                self._failed(f"this is a bug in tautolog: {error!r}")
            wanted = 2 * pause if self._failure else 20 * (time.thread_time() - began)
            pause = min(max(SECONDS, wanted), LONGEST_SECONDS)

    def _failed(self, reason: str) -> None:
        if reason != self._failure:
            _log.warning("console: %s", reason)
        self._failure = reason
        self._add({})

    def _add(self, values: dict[tuple[str, str], float | None]) -> None:
        """Add a point to each line. A line without a value gets a gap: a group is missing while its coordinator is down."""
        now = round(1000 * time.time())
        for key in values.keys() | self._history.keys():
            points, value = self._history.setdefault(key, deque()), values.get(key)
            if value is not None or (points and points[-1][1] is not None):
                points.append((now, value and round(value, 1)))
            while points and points[0][0] < now - KEPT_MS:
                points.popleft()
            if not points:
                del self._history[key]
