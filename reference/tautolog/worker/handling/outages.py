"""`wait_on=`: a message waits for a dependency that is down, and uses up no retry. This is a circuit breaker for each handler.

A message that fails with such an error runs again after the usual backoff. After `FAILURES_IN_A_ROW` different messages, the worker
holds back all jobs of the handler, and lets one run each second as a *probe*. The first success lets all of them run.
A probe of a dependency that hangs lasts until its timeout, so `Probes` limits how many run at a time.

The worker cannot tell an outage from many messages for one dead URL. Three rules keep those from stopping the others:

* The probes alternate between the newest job that has not failed, and the job that has been held longest.
* After a success each held job gets an attempt, however many of them fail.
* Only the first failure of a job counts as a failure in a row.

A held job is an unfinished job with a timer, like one before a retry. So it occupies no task, and ends with its partition.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
import time
from collections import OrderedDict, deque
from collections.abc import Callable

from tautolog.worker.errors import Reject, Retry, class_names, first_of
from tautolog.worker.group.assigned import Job
from tautolog.worker.group.assigned_parts import Blocked
from tautolog.worker.handling.retries import RetryPolicy
from tautolog.worker.handling.steps import Proceed
from tautolog.worker.message import Message
from tautolog.worker.monitoring.logs import LastingProblem

log = logging.getLogger("tautolog.worker")

FAILURES_IN_A_ROW = 16
PROBE_SECONDS = 1.0
LEAST_DELAY = 0.1
"""These attempts have no limit, so `first_delay=0` must not make a busy loop."""
WARN_SECONDS = 60.0
FLOOD_LETTERS, FLOOD_SECONDS = 20, 60.0


class Probes:
    """The probes of all topics of a worker. They take at most half of its tasks, and half of a topic's processes.

    If several `topics` have `wait_on`, the last place is kept for one without a probe. Otherwise the long probes of one
    topic would keep another from noticing that its dependency is back.
    """

    def __init__(self, concurrency: int, topics: int) -> None:
        self._places = _half(concurrency)
        self._kept_places = 1 if topics > 1 else 0
        self._has_begun: dict[Job, bool] = {}
        self._turns: list[str] = []  # the topics that wait for room, or else one that hangs could always come first

    def reserve(self, topic: str, job: Job | None) -> bool:
        """Return whether this job may be a probe now. A topic that has no job gives up its turn."""
        self._has_begun = {
            probe: begun for probe, begun in self._has_begun.items() if begun or not probe.partition.revoked
        }
        active = [probe for probe, begun in self._has_begun.items() if begun or _can_start(probe)]
        own = [probe for probe in active if probe.partition.subscription.topic == topic]
        if topic not in self._turns:
            self._turns.append(topic)
        processes = job.partition.subscription.processes if job else None
        waits_for_task = not all(self._has_begun[probe] for probe in own)
        has_its_share = own and len(active) >= self._places - self._kept_places
        if job is None or waits_for_task or has_its_share or (processes and len(own) >= _half(processes)):
            self._turns.remove(topic)
            return False
        if len(active) + self._turns.index(topic) >= self._places:
            return False
        self._turns.remove(topic)
        self._has_begun[job] = False
        return True

    def begin(self, job: Job) -> None:
        if job in self._has_begun:
            self._has_begun[job] = True

    def end(self, job: Job) -> None:
        self._has_begun.pop(job, None)


class CircuitBreaker:
    """Decides when the jobs of one handler may call their dependency. `is_probing` says whether it holds them back."""

    def __init__(self, topic: str, policy: RetryPolicy, probes: Probes) -> None:
        self.is_probing = False
        self.threshold: float = FAILURES_IN_A_ROW
        self._topic = topic
        self._policy = policy
        self._failed_in_a_row: set[str] = set()
        self._reason = ""
        self._held: OrderedDict[Job, Callable[[Job], None]] = OrderedDict()
        self._probes = probes
        self._prefers_newest = True
        self._timer: asyncio.TimerHandle | None = None
        self._next_warning = -math.inf

    async def observe(self, _messages: list[Message], proceed: Proceed) -> None:
        """An inner step, because a message that is skipped as a duplicate says nothing about the dependency."""
        await proceed()
        self._failed_in_a_row.clear()
        if self.is_probing:
            log.warning("the handler of %s has succeeded, so its waiting messages run again", self._topic)
            self.is_probing = False
            for job in list(self._held):
                self._admit(job)

    def failed(self, job: Job, reason: str, trace: BaseException | None) -> float:
        """Note an attempt that has failed with an error of `wait_on`. Return the delay before the next one."""
        self._reason = reason
        blocked = self._block(job)
        if not blocked.failures and not self.is_probing:
            self._failed_in_a_row.add(job.messages[0].place)
        blocked.failures, blocked.reason = blocked.failures + 1, reason
        if (now := asyncio.get_running_loop().time()) >= self._next_warning:
            self._next_warning = now + WARN_SECONDS
            log.warning(
                "%s is waiting for a dependency, which does not count as a retry: %s", job, reason, exc_info=trace
            )
        if len(self._failed_in_a_row) >= self.threshold and not self.is_probing:
            self.is_probing = True
            text = "%d messages of %s have failed in a row, so the worker tries at most one per second until one succeeds: %s"
            log.warning(text, self.threshold, self._topic, reason)
        return max(LEAST_DELAY, self._policy.backoff(blocked.failures, random.random()))  # noqa: S311  # jitter

    def holds_back(self, job: Job, limit: Callable[[Job], float], run: Callable[[Job], None]) -> bool:
        """Whether the job must wait. If so, `run` gets it at its turn, or after `limit(job)` seconds."""
        if (blocked := job.partition.jobs.blocked.get(job)) and blocked.is_admitted:
            blocked.is_admitted = False
            self._probes.begin(job)
            return False
        if not self.is_probing or (seconds := limit(job)) <= 0:
            self._held.pop(job, None)
            return False
        loop = asyncio.get_running_loop()
        self._block(job)
        self._held[job] = run
        job.partition.jobs.run_at(loop.time() + seconds, job, run)
        self._timer = self._timer or loop.call_later(PROBE_SECONDS, self._start_probe)
        return True

    def ended(self, job: Job) -> None:
        """A job that was not held back occupies its task no longer."""
        self._probes.end(job)

    def _block(self, job: Job) -> Blocked:
        return job.partition.jobs.blocked.setdefault(job, Blocked(time.time(), self._reason))

    def _admit(self, job: Job) -> None:
        job.partition.jobs.blocked[job].is_admitted = True
        job.partition.jobs.run_now(job, self._held.pop(job))

    def _start_probe(self) -> None:
        for job in [job for job in self._held if job.partition.revoked]:
            del self._held[job]
        self._timer = asyncio.get_running_loop().call_later(PROBE_SECONDS, self._start_probe) if self._held else None
        untried = (job for job in reversed(self._held) if not job.partition.jobs.blocked[job].failures)
        newest = next(filter(_can_start, untried), None) if self._prefers_newest else None
        probe = newest or next(filter(_can_start, self._held), None)
        if self._probes.reserve(self._topic, probe) and probe is not None:
            self._prefers_newest = not self._prefers_newest
            self._admit(probe)


def _half(count: int) -> int:
    return max(1, count // 2)


def _can_start(job: Job) -> bool:
    return not (job.partition.revoked or job.partition.jobs.suspended or job.partition.jobs.slow_writes)


class FloodAdvice:
    """Advises `wait_on=` when many messages of a topic become dead letters with one kind of error."""

    def __init__(self) -> None:
        self._floods: dict[tuple[str, str], tuple[deque[float], LastingProblem]] = {}

    def note(self, topic: str, error: BaseException) -> None:
        """A message has failed its last attempt with this error."""
        error = first_of(error)
        if isinstance(error, Reject | Retry) or not isinstance(error, Exception):
            return
        name = class_names(type(error))[0]
        if (topic, name) not in self._floods:
            text = (
                f"{FLOOD_LETTERS} messages of {topic} have become dead letters with {name} within {FLOOD_SECONDS:g} s"
            )
            self._floods[topic, name] = deque(maxlen=FLOOD_LETTERS), LastingProblem(text)
        times, problem = self._floods[topic, name]
        times.append(asyncio.get_running_loop().time())
        if len(times) == FLOOD_LETTERS and times[-1] - times[0] <= FLOOD_SECONDS:
            problem.note(
                f"if this error means that a dependency is down, write @worker.on({topic!r}, wait_on={name}) to let "
                "messages wait for it; `tautolog dead-letters redrive` sends the dead letters back"
            )
