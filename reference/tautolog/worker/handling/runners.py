"""The tasks that run the handlers.

A job needs one of `concurrency` *places* to start. Usually there are as many tasks as places. A job whose handler has
ended may give up its place while Kafka takes its records (`write_window.py`), and then another task uses the place.
The job itself goes on as before: its key, its offset, a rebalance and a stop all wait for the acknowledgement.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextvars import Context, copy_context
from time import monotonic

from tautolog.worker.errors import WorkerError
from tautolog.worker.handling.scheduler import Scheduler
from tautolog.worker.handling.waiting import WaitingJobs
from tautolog.worker.handling.write_window import WriteWindow, memory_of
from tautolog.worker.message import Record
from tautolog.worker.partition.assigned import Assigned, Job, State
from tautolog.worker.partition.handler_task import HandlerTask
from tautolog.worker.subscription.subscription import Subscription
from tautolog.worker.timers import Timers

SLOW_WRITE_SECONDS = 1.0
YIELD_AFTER = 16
"""After this number of jobs a task lets other tasks run, so that heartbeats are sent in time."""


class Runner(HandlerTask):
    """A task of `Runners`, with the job that it runs now.

    Attributes:
        window_bytes: What its job has taken of the `WriteWindow`. It keeps that while it saves ids or a dead letter.
        retired: The task ends after its job.

    """

    def __init__(self, task: asyncio.Task[None], private_task: asyncio.Task[object], runners: Runners) -> None:
        super().__init__(task, private_task)
        self.job: Job | None = None
        self.has_place = False
        self.window_bytes = 0
        self.retired = False
        self._runners = runners

    @property
    def in_thread(self) -> bool:
        """Whether a plain handler runs. A cancellation would not stop it, and only throw away its result."""
        return bool(self.threads) and self.job is not None and not self.job.partition.subscription.is_async

    def writing(self, records: Sequence[Record] = ()) -> _Write:
        """A block in which the task waits for Kafka."""
        assert self.job is not None
        return _Write(self._runners, self, self.job, records)


class _Write:
    """The wait of a job for Kafka. It gives up its place at once if the window has room for its records.

    A slow write gives it up in any case, or one topic could occupy all places. If it has records of a handler, its
    partition pauses, because the records of further messages would only pile up.
    """

    __slots__ = ("_began", "_bytes", "_has_paused", "_job", "_runner", "_runners")

    def __init__(self, runners: Runners, runner: Runner, job: Job, records: Sequence[Record]) -> None:
        self._runners = runners
        self._runner = runner
        self._job = job
        self._bytes = memory_of(records) if records else 0
        self._began = runners.clock()
        self._has_paused = False

    def __enter__(self) -> None:
        runners, job = self._runners, self._job
        self._runner.waits_for = "Kafka, to take its records"
        runners.slow_writes.start(self)
        # The parts of a batch call the handler again, and a job keeps its child process until its end.
        is_last_step = job.split is None and not job.partition.subscription.processes
        if self._bytes and is_last_step:
            runners.move_to_window(self._runner, job, self._bytes)

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        runners, active = self._runners, self._job.partition.jobs
        self._runner.waits_for = "the store"
        runners.slow_writes.cancel(self)
        if error_type is None:
            runners.window.acknowledged(self._bytes, runners.clock() - self._began)
        if self._has_paused:
            active.slow_writes -= 1
            if not active.slow_writes:
                active.let_go(runners.put)

    def step_aside(self) -> None:
        if self._bytes:
            self._has_paused = True
            self._job.partition.jobs.slow_writes += 1
        self._runner.retired = True
        self._runners.free_place(self._runner)


class Runners:
    """Runs jobs in `count` places, in the order of `scheduler.py`. No job starts while `allowed` is not set.

    `clock` measures the jobs, their writes, and the turns of `waiting.py`.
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
        self.clock = clock or monotonic
        self.window = WriteWindow()
        self.slow_writes = Timers(SLOW_WRITE_SECONDS, _Write.step_aside)
        self._scheduler = None
        if Scheduler.is_needed(subscriptions):
            self._scheduler = Scheduler(subscriptions, count, self._wake_one, lambda: self._free, self.clock)
        # An `asyncio.Queue` would cost a twentieth of the worker's time for a message.
        self._jobs = self._scheduler or WaitingJobs(count, self.clock)
        self._free = 0  # places
        self._woken = 0  # tasks that are about to look for a job
        self._idle: deque[asyncio.Future[None]] = deque()
        self._runners: dict[asyncio.Task[None], Runner] = {}
        self._private_task: asyncio.Task[object]
        self._context: Context
        self._counted_free = count
        self._busy_share = 0.0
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
        self._context = copy_context()
        self._free = self.count
        for _ in range(self.count):
            self._start_one()

    def put(self, job: Job) -> None:
        """Run the job as soon as a place is free."""
        job.ready = monotonic()
        self._jobs.append(job)
        if self._free > self._woken:
            self._wake_one()

    def drop_revoked(self) -> None:
        """Forget the waiting jobs of revoked partitions."""
        self._jobs.drop_revoked()

    def move_to_window(self, runner: Runner, job: Job, size: int) -> None:
        """If the window has room, let a job that calls no handler any more go on outside of all other limits."""
        if self.window.enter(size):
            runner.window_bytes = size
            self._jobs.ended(job)
            self.free_place(runner)

    def free_place(self, runner: Runner) -> None:
        """Give the place of a job that goes on to the next one."""
        if runner.has_place:
            runner.has_place = False
            self._free += 1
            self._count_time()
            self._wake_one()

    def _wake_one(self) -> None:
        if self._free <= self._woken or not self._jobs.has_next:
            return
        while self._idle:
            if not (idle := self._idle.popleft()).done():
                idle.set_result(None)
                self._woken += 1
                return
        if not self._private_task.cancelling():
            self._start_one()

    @property
    def busy_seconds(self) -> float:
        """The used capacity since the start, in seconds.

        All of it is used while every place has a job, or a handler is at its `concurrency=` or `processes=`.
        """
        self._count_time()
        return self._busy_seconds

    def _count_time(self) -> None:
        """Count the time since the last call. Call this when the number of free places has changed."""
        now = asyncio.get_running_loop().time()
        self._busy_seconds += (now - self._counted_until) * self._busy_share
        self._counted_until = now
        self._counted_free = self._free
        self._busy_share = 1 - self._free / self.count
        if self._scheduler:
            self._busy_share = max(self._busy_share, self._scheduler.busiest_handler)

    @property
    def running(self) -> list[Job]:
        """The jobs that have begun, with those that wait for Kafka."""
        return [runner.job for runner in self._runners.values() if runner.job is not None]

    async def drain(
        self, partitions: Collection[Assigned], seconds: float, is_spared: Callable[[Assigned], bool] = lambda _: False
    ) -> list[Job]:
        """Start no more jobs of these partitions, and wait for the running ones.

        After `seconds`, cancel and return the rest, except those of spared partitions.
        """
        for partition in partitions:
            partition.revoke()
        try:
            async with asyncio.timeout(seconds):
                for partition in partitions:
                    await partition.jobs.wait_until_idle()
        except TimeoutError:
            return self.cancel([partition for partition in partitions if not is_spared(partition)])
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
                self.free_place(runner)
        return [job for _, job in late]

    def stop(self) -> None:
        for task in (self._private_task, *self._runners):
            task.cancel()

    def _start_one(self) -> None:
        self._woken += 1
        task = self._tasks.create_task(self._run(), context=self._context.copy())
        self._runners[task] = Runner(task, self._private_task, self)
        task.add_done_callback(self._runners.pop)

    async def _run(self) -> None:
        await asyncio.sleep(0)  # an eager task begins before it is in `_runners`
        task = asyncio.current_task()
        assert task is not None
        runner = self._runners[task]
        self._woken -= 1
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
            if not (self._free and jobs.has_next):
                await self._wait_for_job()
            job = jobs.popleft()
            self._free -= 1
            runner.has_place = True
            if self._free != self._counted_free:  # or else this task has only kept its place
                self._count_time()
                self._wake_one()
            try:
                if not allowed.is_set():
                    await allowed.wait()
                partition = job.partition
                active = partition.jobs
                runner.job, job.runner = job, runner
                active.begin()
                try:
                    if partition.state is State.RUNNING and not active.slow_writes:
                        await self._process(job)
                    elif not partition.revoked:
                        active.held_back.append(job)
                except asyncio.CancelledError:
                    if not runner.replaced:
                        partition.flags.interrupted = True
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
                if runner.window_bytes:
                    self.window.leave(runner.window_bytes)
                    runner.window_bytes = 0
                else:  # also without a place, its job has counted for its topic: its thread may have run on
                    jobs.ended(job)
                if runner.has_place:
                    runner.has_place = False
                    self._free += 1
            del job, partition, active  # hundreds of idle tasks must not keep their last messages

    async def _wait_for_job(self) -> None:
        """Wait until a job may start in a free place."""
        if self._free != self._counted_free:
            self._count_time()
        while not (self._free and self._jobs.has_next):
            self._idle.append(idle := asyncio.get_running_loop().create_future())
            await idle
            self._woken -= 1
