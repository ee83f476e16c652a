"""`--scale`: runs worker processes on this machine, restarts them after a crash, and decides how many there are.

Each process is `tautolog work` with the same options. A socket connects it to the supervisor. The worker sends its vitals every second,
and one line of text when it is ready. It stops cleanly when the supervisor closes the socket. So workers also stop when their supervisor is killed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import socket
from asyncio.subprocess import Process
from collections.abc import Callable, Sequence

import attrs

from tautolog.client.scaling import Policy, ServiceRate, hot_partitions
from tautolog.worker.errors import UsageError
from tautolog.worker.load import measure
from tautolog.worker.monitoring import logs
from tautolog.worker.monitoring.health import BLOCKED, STALE_SECONDS, Vitals
from tautolog.worker.monitoring.metrics import serving
from tautolog.worker.monitoring.status import name_of
from tautolog.worker.running import check, open_worker_store
from tautolog.worker.store import WorkerStatus
from tautolog.worker.worker import Worker, health_of, options_of

log = logging.getLogger("tautolog.worker")

USAGE = 64
"""The exit code of a worker with wrong settings. A restart does not help then."""
FIRST_DELAY, LONGEST_DELAY = 1.0, 60.0
"""The delay before a restart grows from `FIRST_DELAY` to `LONGEST_DELAY`. It begins anew after a worker that ran longer
than `LONGEST_DELAY`."""
LEAVE_SECONDS = 15.0
"""A worker has this time to leave the group, in addition to `stop_seconds` for its handlers."""
READ_SECONDS, READS = 1.0, 6
"""The supervisor reads the reports every second. The policy decides after six reads."""
LINE_BYTES = 2**24
"""The longest line of vitals, which name each partition."""
NOT_RUNNING = Vitals("a worker process", not_ready="it is starting")


def limits(scale: int | str) -> tuple[int, int]:
    """Read a number of workers, or MIN..MAX.

    >>> limits(3), limits("1..5")
    ((3, 3), (1, 5))
    """
    least, dots, most = str(scale).partition("..")
    if not least.isdecimal() or (dots and not most.isdecimal()):
        raise UsageError(f"scale {scale!r} is not a number of workers or MIN..MAX, such as 1..5")
    found = int(least), int(most if dots else least)
    if not 1 <= found[0] <= found[1]:
        raise UsageError(f"scale {scale!r}: at least 1 worker, and MAX not below MIN")
    return found


class Supervisor:
    """Runs `command` as many times as the group needs."""

    def __init__(self, worker: Worker, command: Sequence[str], ready: Callable[[str], None]) -> None:
        self.least, self.most = limits(worker.scale)
        self._worker = worker
        self._command = command
        self._ready = ready
        self._slots: list[asyncio.Event] = []  # one for each worker, which leaves when it is set
        self._tasks: set[asyncio.Task[None]] = set()
        self._vitals: dict[asyncio.Event, tuple[Vitals, float]] = {}  # by slot, with the time of their arrival
        self._announced = 0
        self._stopping = asyncio.Event()
        self._refused = False

    def stop(self) -> None:
        """Stop all workers cleanly, and end `run`."""
        self._stopping.set()

    def vitals(self) -> list[Vitals]:
        """The latest vitals of each worker that should run."""
        now = asyncio.get_running_loop().time()
        latest = [self._vitals.get(slot, (NOT_RUNNING, now)) for slot in self._slots] or [(NOT_RUNNING, now)]
        return [one._replace(not_alive=BLOCKED) if now - at > STALE_SECONDS else one for one, at in latest]

    async def run(self) -> bool:
        """Run the workers until `stop` is called. Return False if their settings are wrong, which they have reported."""
        self._resize(self.least)
        scaling = asyncio.create_task(self._scale()) if self.least < self.most else None
        await self._stopping.wait()
        if scaling:
            scaling.cancel()
        self._resize(0)
        await asyncio.gather(*self._tasks)
        return not self._refused

    def _resize(self, workers: int) -> None:
        while len(self._slots) < workers:
            self._slots.append(asyncio.Event())
            task = asyncio.create_task(self._keep_running(self._slots[-1]))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        for leave in self._slots[workers:]:
            leave.set()
        del self._slots[workers:]

    async def _scale(self) -> None:
        """Let the policy decide. It gets only the lag that more workers could process."""
        policy, service_rate = Policy(self.least, self.most), ServiceRate()
        hot: set[str] = set()
        reads: list[list[WorkerStatus]] = []
        while True:
            await asyncio.sleep(READ_SECONDS)
            working = [one for one in self.vitals() if not one.not_ready]
            reads.append([attrs.evolve(one.status, lag=one.runnable) for one in working if one.status])
            if len(reads) < READS:
                continue
            loads = measure(reads, service_rate) if len(reads[-1]) == len(self._slots) else None
            reads.clear()
            if loads is None:
                continue
            if new := sorted({*hot_partitions(loads, service_rate.value)} - hot):
                hot.update(new)
                log.warning(
                    "more messages arrive than one worker can process in %s: more workers do not help", ", ".join(new)
                )
            now = asyncio.get_running_loop().time()
            workers = policy.decide(now, len(self._slots), list(loads.values()), service_rate.value)
            if workers != len(self._slots):
                log.warning("%s: %d workers instead of %d", self._worker.group, workers, len(self._slots))
                self._resize(workers)

    async def _keep_running(self, leave: asyncio.Event) -> None:
        """Run one worker process after another, until `leave` is set."""
        loop, delay = asyncio.get_running_loop(), FIRST_DELAY
        while not leave.is_set():
            began = loop.time()
            code = await self._run_one(leave)
            if leave.is_set():
                return
            if code == USAGE:
                self._refused = True
                self.stop()
                return
            if loop.time() - began > LONGEST_DELAY:
                delay = FIRST_DELAY
            log.warning("a worker process ended with exit code %d and is started again in %g s", code, delay)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(leave.wait(), delay)
            delay = min(2 * delay, LONGEST_DELAY)

    async def _run_one(self, leave: asyncio.Event) -> int:
        """Run one worker process until it ends, and return its exit code."""
        ours, theirs = socket.socketpair()
        with theirs:
            command = (*self._command, "--supervisor", str(theirs.fileno()))
            # The address may have a password, and other users can read a command line.
            environment = os.environ | {"TAUTOLOG_STORE": self._worker.store}
            process = await asyncio.create_subprocess_exec(*command, pass_fds=[theirs.fileno()], env=environment)
        reader, writer = await asyncio.open_connection(sock=ours, limit=LINE_BYTES)
        ending = asyncio.create_task(self._end(process, writer, leave))
        listening = asyncio.create_task(self._listen(reader, leave))
        code = await process.wait()
        for task in (ending, listening):
            task.cancel()
        self._vitals.pop(leave, None)
        writer.close()
        return code

    async def _listen(self, reader: asyncio.StreamReader, slot: asyncio.Event) -> None:
        announced = False
        with contextlib.suppress(ConnectionError):
            while (line := await reader.readline()).endswith(b"\n"):  # a killed worker may leave half a line
                if line.startswith(b"["):
                    self._vitals[slot] = Vitals.from_line(line), asyncio.get_running_loop().time()
                elif not announced:
                    announced = True
                    self._announce(json.loads(line))

    async def _end(self, process: Process, writer: asyncio.StreamWriter, leave: asyncio.Event) -> None:
        """Stop the worker cleanly when `leave` is set. Kill it if it takes too long."""
        await leave.wait()
        writer.close()
        await asyncio.sleep(self._worker.stop_seconds + LEAVE_SECONDS)
        process.kill()

    def _announce(self, line: str) -> None:
        """Report once that the first workers are ready."""
        self._announced += 1
        if self._announced == self.least:
            self._ready(
                f"{line}; {self.least} workers"
                if self.least == self.most
                else f"{line}; {self.least} to {self.most} workers"
            )


async def supervise(worker: Worker, command: Sequence[str], ready: Callable[[str], None]) -> bool:
    """Run as many workers as `worker.scale` says, until SIGTERM or SIGINT. Return the result of `Supervisor.run`."""
    logs.enable()
    supervisor = Supervisor(worker, command, ready)
    options = options_of(worker)
    check(options)
    if worker.store == "memory:":
        raise UsageError(
            "the store memory: ends with its process: several workers need sqlite:///FILE, postgresql://... or redis://..."
        )
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, supervisor.stop)
    async with contextlib.AsyncExitStack() as resources:
        store = await open_worker_store(options)
        resources.push_async_callback(store.close)
        if worker.metrics:
            await resources.enter_async_context(serving(worker.metrics, store, supervisor.vitals))
        return await supervisor.run()


async def follow_supervisor(number: int, worker: Worker) -> Callable[[str], None]:
    """Connect a worker to its supervisor, and stop it when the connection ends. Return the function that sends the ready line."""
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=number))

    async def wait() -> None:
        with contextlib.suppress(ConnectionError):  # the supervisor has closed it with unread vitals
            await reader.read()
        worker.stop()

    def send(line: bytes) -> None:
        if not tasks[0].done():
            writer.write(line)

    async def send_vitals() -> None:
        while True:
            await asyncio.sleep(READ_SECONDS / 2)  # so that each read of the supervisor has new ones
            send(health_of(worker).vitals(name_of()).line())

    tasks = [asyncio.create_task(wait()), asyncio.create_task(send_vitals())]
    return lambda line: send(f"{json.dumps(line)}\n".encode())
