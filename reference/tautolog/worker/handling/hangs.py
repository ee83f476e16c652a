"""Finds a handler that hangs. The worker then says so in its report, which makes `/health` fail.

A run does not read the clock, because that would slow down all handlers. Each report notes the runs that it sees for the first time.
The time in which a run waits for the store or for Kafka does not count: a restart would not help.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from tautolog.worker.group.assigned import Job

log = logging.getLogger("tautolog.worker")

HANG_SECONDS = 300.0
"""A run without a timeout hangs after this time. It is the default of Kafka's `max.poll.interval.ms`."""
GRACE_SECONDS = 10.0
"""A run with a timeout hangs if it has not ended this long after it."""
HANGS = "a handler hangs"
"""The beginning of `WorkerStatus.doing`. It is no field, because the workers of the last release refuse a report with a new one."""


class Hangs:
    """Watches the runs of one worker."""

    def __init__(self) -> None:
        self._logged: set[Job] = set()

    def look(self, jobs: Iterable[Job], now: float) -> str | None:
        """Describe the run that has hung for the longest time, if there is one."""
        found = {}
        for job in jobs:
            runner, timeout = job.runner, job.partition.subscription.timeout
            if not runner.in_handler:
                continue
            if runner.seen_at is None:
                runner.seen_at = now
            if (seconds := now - runner.seen_at) >= (HANG_SECONDS if timeout is None else timeout + GRACE_SECONDS):
                found[job] = seconds, f"{HANGS}: {job} has run for {seconds:.0f} s"
        for job, (_, text) in found.items():
            if job not in self._logged:
                log.error("%s; /health fails until it ends", text)
        self._logged = set(found)
        return max(found.values())[1] if found else None
