"""A fixed number of tasks that run the handlers."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterator
from time import monotonic

from tautolog.worker.errors import WorkerError
from tautolog.worker.group.assigned import Assigned, Job
from tautolog.worker.handling.handler_task import HandlerTask
from tautolog.worker.handling.scheduler import Scheduler
from tautolog.worker.handling.waiting import WaitingJobs
from tautolog.worker.subscription import Subscription

SLOW_WRITE_SECONDS = 1.0
YIELD_AFTER = 16
"""After this number of jobs a task lets other tasks run, so that heartbeats are sent in time."""


class Runner(HandlerTask):
    """A task of `Runners`, with the job that it runs now."""

    def __init__(
        self,
        task: asyncio.Task[None],
        private_task: asyncio.Task[object],
        start_another: Callable[[], None],
        put: Callable[[Job], None],
    ) -> None:
        super().__init__(task, private_task)
        self.job: Job | None = None
        self.retired = False  # another task has its place, and this one ends after its job
        self._start_another = start_another
        self._put = put

    @property
    def in_thread(self) -> bool:
        """Whether a plain handler runs. A cancellation would not stop it, and only throw away its result."""
        return bool(self.threads) and self.job is not None and not self.job.partition.subscription.is_async

    @contextlib.contextmanager
    def writing(self, *, pause: bool) -> Iterator[None]:
        """If this takes long, the task gives up its place, or one topic could occupy all tasks. With `pause`, the partition pauses."""
        assert self.job is not None
        partition, slow = self.job.partition, False
        self.waits_for = "Kafka, to take its records"

        def step_aside() -> None:
            nonlocal slow
            slow = pause
            partition.jobs.slow_writes += slow
            if not (self.retired or self.dismissed):
                self.retired = True
                self._start_another()

        timer = asyncio.get_running_loop().call_later(SLOW_WRITE_SECONDS, step_aside)
        try:
            yield
        finally:
            timer.cancel()
            self.waits_for = "the store"
            partition.jobs.slow_writes -= slow
            if slow and not partition.jobs.slow_writes:
                partition.jobs.let_go(self._put)


class Runners:
    """Runs at most `count` jobs at a time, in the order of `scheduler.py`. No job starts while `allowed` is not set.

    `clock` measures the turns of `waiting.py`.
    """

    def __init__(
        self,
        count: int,
        allowed: asyncio.Event,
        subscriptions: Collection[Subscription] = (),
        clock: Callable[[], float] | None = None,
    ) -> None:
        self.count = count
        self._allowed = allowed
        clock = clock or monotonic
        is_needed = Scheduler.is_needed(subscriptions)
        self._scheduler = Scheduler(subscriptions, count, self._wake_one, clock) if is_needed else None
        # An `asyncio.Queue` would cost a twentieth of the worker's time for a message.
        self._jobs = self._scheduler or WaitingJobs(count, clock)
        self._idle: deque[asyncio.Future[None]] = deque()
        self._runners: dict[asyncio.Task[None], Runner] = {}
        self._private_task: asyncio.Task[object]
        self._busy_tasks = count
        self._busy_share = 1.0
        self._busy_seconds = 0.0
        self._counted_until = 0.0
        self._tasks: asyncio.TaskGroup
        self._process: Callable[[Job], Awaitable[None]]

    def start(self, tasks: asyncio.TaskGroup, process: Callable[[Job], Awaitable[None]]) -> None:
        """Start the tasks in the group `tasks`. They call `process` for each job."""
        self._tasks = tasks
        self._process = process
        self._private_task = tasks.create_task(asyncio.Event().wait())
        self._counted_until = asyncio.get_running_loop().time()
        for _ in range(self.count):
            self._start_one()

    def put(self, job: Job) -> None:
        """Run the job as soon as a task is free."""
        job.ready = monotonic()
        self._jobs.append(job)
        if self._idle:
            self._wake_one()

    def drop_revoked(self) -> None:
        """Forget the waiting jobs of revoked partitions."""
        self._jobs.drop_revoked()

    def _wake_one(self) -> None:
        while self._idle and self._jobs.has_next:
            if not (idle := self._idle.popleft()).done():
                idle.set_result(None)
                return

    @property
    def busy_seconds(self) -> float:
        """The used capacity since the start, in seconds.

        All of it is used while every task has a job, or a handler is at its `concurrency=` or `processes=`.
        """
        self._count_time()
        return self._busy_seconds

    def _count_time(self, change: int = 0) -> None:
        """Count the time since the last call. Then change the number of tasks that have a job."""
        now = asyncio.get_running_loop().time()
        self._busy_seconds += (now - self._counted_until) * self._busy_share
        self._counted_until = now
        self._busy_tasks += change
        self._busy_share = max(
            self._busy_tasks / self.count, 0.0 if self._scheduler is None else self._scheduler.busiest_handler
        )

    @property
    def running(self) -> list[Job]:
        """The jobs whose handlers are running."""
        return [runner.job for runner in self._runners.values() if runner.job is not None]

    async def drain(self, partitions: Collection[Assigned], seconds: float) -> list[Job]:
        """Start no more jobs of these partitions, and wait for the running ones. After `seconds`, cancel and return the rest."""
        for partition in partitions:
            partition.revoke()
        try:
            async with asyncio.timeout(seconds):
                for partition in partitions:
                    await partition.jobs.idle.wait()
        except TimeoutError:
            return self.cancel(partitions)
        return []

    def cancel(self, partitions: Collection[Assigned], *, spare_threads: bool = False) -> list[Job]:
        """Cancel the running jobs of these partitions, and return the jobs. A job ends only when its threads have ended."""
        busy = [(one, one.job) for one in self._runners.values() if one.job and one.job.partition in partitions]
        late = [(runner, job) for runner, job in busy if not (spare_threads and runner.in_thread)]
        for partition in partitions:
            partition.abandon([job for _, job in late if job.partition is partition])
        for runner, _ in late:
            runner.task.cancel()
            if not runner.dismissed:
                runner.replaced = True
                if not runner.retired:
                    self._start_one()
        return [job for _, job in late]

    def stop(self) -> None:
        for task in (self._private_task, *self._runners):
            task.cancel()

    def _start_one(self) -> None:
        task = self._tasks.create_task(self._run())
        self._runners[task] = Runner(task, self._private_task, self._start_one, self.put)
        task.add_done_callback(self._runners.pop)

    async def _run(self) -> None:
        await asyncio.sleep(0)  # an eager task begins before it is in `_runners`
        task = asyncio.current_task()
        assert task is not None
        runner = self._runners[task]
        try:
            await self._run_jobs(runner)
        except asyncio.CancelledError:
            if runner.dismissed:
                raise
        if not runner.dismissed:  # its job would wait for ever, and nobody would know
            raise WorkerError("a task of the worker was cancelled: a handler must not cancel it after its own end")

    async def _run_jobs(self, runner: Runner) -> None:
        jobs, allowed = self._jobs, self._allowed
        done = 0
        while not runner.replaced:
            job = jobs.popleft() if jobs.has_next else await self._next_job()
            try:
                if not allowed.is_set():
                    await allowed.wait()
                partition = job.partition
                active = partition.jobs
                runner.job, job.runner = job, runner
                active.begin()
                try:
                    if active.slow_writes or active.suspended:
                        active.held_back.append(job)
                    elif not partition.revoked:
                        await self._process(job)
                except asyncio.CancelledError:
                    if not runner.replaced:
                        partition.marks.interrupted = True
                    raise
                finally:
                    runner.job = None
                    active.end()
                if runner.retired:
                    runner.replaced = True
                done += 1
                if not done % YIELD_AFTER:
                    # The job still counts for its topic. A handler that never waits would otherwise always have
                    # the fewest running jobs, and get all tasks but one.
                    await asyncio.sleep(0)
            finally:
                jobs.ended(job)

    async def _next_job(self) -> Job:
        """Wait for the next job. A task is busy except while it waits here."""
        self._count_time(-1)
        try:
            while not self._jobs.has_next:
                self._idle.append(idle := asyncio.get_running_loop().create_future())
                await idle
            return self._jobs.popleft()
        finally:
            self._count_time(+1)
