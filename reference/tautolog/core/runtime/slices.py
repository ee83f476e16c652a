"""Runs long work in slices, so that no step of a node is long.

A node has one thread. While it loads a coordinator or deletes a thousand files, it answers no request and sends no heartbeat, and
after `broker.session.timeout.ms` the controller fences it. So work that grows with the data is a generator. It yields the cost of
what it has just done, at a point where other steps may run:

    def _delete(self, paths: list[str]) -> Work:
        for path in paths:
            self._storage.remove(path)
            yield FILE

All work of a node shares one budget for each step (`NodeLimits.slice_cost`), because a budget for each partition would grow with the partitions. The costs
count things, not time, because the core has no clock. They are chosen so that one unit takes about a microsecond.

The only exception is `Slices.urgent`, a second budget for the work that commits wait for.

Work that needs bytes from the disk yields a `Pause`, and has no turn until a thread has read them (`tautolog.core.runtime.disk_reads`).

After each `yield`, anything may have changed: a leader, a config, the topic. Work either checks this, or its owner cancels it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator
from functools import cached_property, partial
from typing import Final, TypeAlias, TypeVar, cast

from tautolog.core.runtime.disk_reads import DiskReads, Pause
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.timers import Action, Timer, Timers

PAUSE_MS: Final = 1
"""The time between two slices. With 0, the next slice would be due in the same step."""

Work: TypeAlias = Generator[int, None, None]
Contain: TypeAlias = Callable[[str, Exception], None]

_Result = TypeVar("_Result")


def finish(work: Generator[int, None, _Result]) -> _Result:
    """Do all of `work` at once, and return its result. This is for callers outside of a node."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("_Result", end.value)


class Job:
    """One piece of work. `what` names it in the log, and `failed` runs if it raises an exception."""

    __slots__ = ("failed", "what", "work")

    def __init__(self, what: str, work: Work, failed: Action | None) -> None:
        self.what = what
        self.work: Work | None = work
        self.failed = failed

    @property
    def running(self) -> bool:
        """Whether the work has neither ended nor been cancelled."""
        return self.work is not None

    def cancel(self) -> None:
        """Do not continue the work after its next `yield`."""
        self.work = None


class Slices:
    """The long work of one node. Jobs take turns, so that a long compaction does not delay the load of a coordinator."""

    def __init__(
        self,
        timers: Timers,
        now: Callable[[], Instant],
        contain: Contain,
        recover: Contain,
        disk_reads: DiskReads | None = None,
    ) -> None:
        self._disk_reads = disk_reads
        self._paused: dict[Job, None] = {}
        self._timers = timers
        self._now = now
        self._contain = contain
        self._recover = recover
        self._jobs: deque[Job] = deque()
        self._timer: Timer | None = None
        self._step_ms = -1
        self._left = timers.limits.slice_cost

    @cached_property
    def urgent(self) -> Slices:
        """The slices that apply metadata, open logs and append fetched records.

        They have their own budget, because a new leader must not wait for its turn behind fifty coordinators that load.
        """
        return Slices(self._timers, self._now, self._contain, self._recover, self._disk_reads)

    @property
    def busy(self) -> bool:
        """Whether some work waits for its next slice, or for the disk."""
        return bool(self._jobs or self._paused)

    def start(self, what: str, work: Work, failed: Action | None = None) -> Job:
        """Do as much of `work` now as the budget of this step allows, and the rest in later steps.

        So small work has ended when this call returns. An exception of the work is contained. Then `failed` mends what is half
        done. Without it, the node loads the parts again that the work has used (`Runtime.recover`).
        """
        job = Job(what, work, failed)
        self._advance(job)
        self._queue(job)
        return job

    def _queue(self, job: Job) -> None:
        if job.running and job not in self._paused:
            self._jobs.append(job)
            self._continue_soon()

    def _resume(self, job: Job) -> None:
        del self._paused[job]
        self._queue(job)

    def _has_budget(self) -> bool:
        """Steps in the same millisecond share a budget, so that the frequent steps without long work need not reset it."""
        now_ms = self._now().monotonic_ms
        if now_ms != self._step_ms:
            self._step_ms, self._left = now_ms, self._timers.limits.slice_cost
        return self._left > 0

    def _advance(self, job: Job) -> None:
        if not self._has_budget():
            return
        try:
            while job.work is not None and self._left > 0:
                cost = next(job.work, None)  # may start other jobs, which spend the same budget
                if cost is None:
                    job.work = None
                    break
                self._left -= cost
                if type(cost) is Pause and self._disk_reads is not None:
                    self._paused[job] = None
                    self._disk_reads.after(cost, partial(self._resume, job))
                    break
        except Exception as error:  # noqa: BLE001  # a failure stays in its job
            job.work = None
            if job.failed is None:
                self._recover(job.what, error)
            else:
                self._contain(job.what, error)
                job.failed()

    def _continue_soon(self) -> None:
        if self._timer is None:
            self._timer = self._timers.at(self._now().monotonic_ms + PAUSE_MS, self._slice)

    def _slice(self) -> None:
        self._timer = None
        try:
            while self._jobs and self._has_budget():
                job = self._jobs.popleft()
                self._advance(job)
                if job.running and job not in self._paused:
                    self._jobs.append(job)
        finally:  # the other jobs continue even if a `failed` raises
            if self._jobs:
                self._continue_soon()
