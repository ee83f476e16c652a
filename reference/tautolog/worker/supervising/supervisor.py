"""`--scale`: runs worker processes on this machine, restarts them after a crash, and decides how many there are.

Each process is `tautolog work` with the same options. A socket connects it to the supervisor. The worker sends its vitals every second,
and one line of text when it is ready. It stops cleanly when the supervisor closes the socket. So workers also stop when their supervisor is killed.

With a range, `autoscaler.py` chooses the number of processes. A process that is no longer needed *retires*: it takes no more messages, and
ends when its jobs have. A frozen process is not killed, because a handler that blocks the event loop looks the same, and may yet finish.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import socket
import time
from asyncio.subprocess import Process
from collections.abc import Callable, Sequence

import attrs

from tautolog.worker.errors import UsageError
from tautolog.worker.handling.hangs import hang_seconds
from tautolog.worker.monitoring.health import BLOCKED, STALE_SECONDS, Vitals, name_of
from tautolog.worker.monitoring.metrics import serving
from tautolog.worker.running.run import check, open_worker_store
from tautolog.worker.supervising.autoscaler import Autoscaler
from tautolog.worker.telemetry import logs
from tautolog.worker.worker import Worker, health_of, mark_autoscaled, options_of, retire

log = logging.getLogger("tautolog.worker")

USAGE = 64
"""The exit code of a worker with wrong settings. A restart does not help then."""
FIRST_DELAY, LONGEST_DELAY = 1.0, 60.0
"""The delay before a restart grows from `FIRST_DELAY` to `LONGEST_DELAY`. It begins anew after a worker that ran longer
than `LONGEST_DELAY`."""
LEAVE_SECONDS = 15.0
"""A worker has this time to leave the group, in addition to `stop_seconds` for its handlers."""
READ_SECONDS = 1.0
START_SECONDS = 60.0
"""A new process counts as frozen if it has sent no vitals after this time. It imports the application first."""
AUTOSCALED, RETIRE = b"autoscaled\n", b"retire\n"
"""The lines that a supervisor sends to a worker."""
LINE_BYTES = 2**24
"""The longest line of vitals, which name each partition."""
NOT_RUNNING = Vitals("a worker process", not_ready="it is starting")
_FOLLOWING: list[asyncio.Task[None]] = []
"""The tasks of `follow_supervisor`, which last as long as the process. The event loop refers to them only weakly."""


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
        raise UsageError(f"scale {scale!r}: give at least 1 worker, and a MAX that is not below MIN")
    return found


@attrs.define(eq=False)
class Slot:
    """The place of one worker, in which one process runs after another until `leave` is set.

    Attributes:
        vitals: The latest vitals of its process.
        silent_seconds: Their age. It is counted in reads, so that a pause of the supervisor itself makes no process look frozen.
        has_owed_save: Some vitals have said so since this was last reset.

    """

    leave: asyncio.Event = attrs.Factory(asyncio.Event)
    pid: int | None = None
    vitals: Vitals = NOT_RUNNING
    silent_seconds: float = 0.0
    has_owed_save: bool = False

    @property
    def is_frozen(self) -> bool:
        return self.silent_seconds > (START_SECONDS if self.vitals is NOT_RUNNING else STALE_SECONDS)

    def note(self, vitals: Vitals) -> None:
        self.vitals, self.silent_seconds = vitals, 0.0
        self.has_owed_save |= vitals.owes_save

    def count_silence(self) -> None:
        if self.pid is None:
            return
        was_frozen = self.is_frozen
        self.silent_seconds += READ_SECONDS
        if self.is_frozen and not was_frozen:
            log.warning(
                "worker process %d does not respond: it is frozen, or its event loop is blocked; `kill -9 %d` restarts it",
                self.pid,
                self.pid,
            )


class Supervisor:
    """Runs `command` as many times as the group needs."""

    def __init__(self, worker: Worker, command: Sequence[str], ready: Callable[[str], None]) -> None:
        self.least, self.most = limits(worker.scale)
        self._worker = worker
        self._command = command
        self._ready = ready
        self._slots: list[Slot] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._announced = 0
        self._stopping = asyncio.Event()
        self._refused = False

    def stop(self) -> None:
        """Stop all workers cleanly, and end `run`."""
        self._stopping.set()

    def vitals(self) -> list[Vitals]:
        """The latest vitals of each worker that should run."""
        return [
            slot.vitals._replace(not_alive=BLOCKED)
            if slot.is_frozen and slot.vitals is not NOT_RUNNING
            else slot.vitals
            for slot in self._slots
        ] or [NOT_RUNNING]

    async def run(self) -> bool:
        """Run the workers until `stop` is called. Return False if their settings are wrong, which they have reported."""
        self._resize(self.least)
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(self._watch())
            await self._stopping.wait()
            watching.cancel()
        self._resize(0)
        await asyncio.gather(*self._tasks)
        return not self._refused

    def _resize(self, processes: int) -> None:
        while len(self._slots) < processes:
            self._slots.append(Slot())
            task = asyncio.create_task(self._keep_running(self._slots[-1]))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._slots.sort(key=lambda slot: not slot.is_frozen)  # a frozen process could not retire
        for slot in self._slots[processes:]:
            slot.leave.set()
        del self._slots[processes:]

    async def _watch(self) -> None:
        """Notice frozen processes, and follow the decisions of the autoscaler."""
        autoscaler = Autoscaler(self.least, self.most, self._worker.stop_seconds)
        while True:
            await asyncio.sleep(READ_SECONDS)
            for slot in self._slots:
                slot.count_silence()
            if self.least == self.most:
                continue
            responsive = [slot.vitals for slot in self._slots if not slot.is_frozen]
            frozen = len(self._slots) - len(responsive)
            workers = autoscaler.decide(asyncio.get_running_loop().time(), responsive, frozen)
            if workers != len(responsive):
                log.warning("%s: scaling from %d to %d workers", self._worker.group, len(responsive), workers)
                self._resize(workers + frozen)

    async def _keep_running(self, slot: Slot) -> None:
        loop, delay, leave = asyncio.get_running_loop(), FIRST_DELAY, slot.leave
        while not leave.is_set():
            began = loop.time()
            code = await self._run_one(slot)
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

    async def _run_one(self, slot: Slot) -> int:
        """Run one worker process until it ends, and return its exit code."""
        ours, theirs = socket.socketpair()
        with theirs:
            command = (*self._command, "--supervisor", str(theirs.fileno()))
            # The address may have a password, and other users can read a command line.
            environment = os.environ | {"TAUTOLOG_STORE": self._worker.store}
            process = await asyncio.create_subprocess_exec(*command, pass_fds=[theirs.fileno()], env=environment)
        reader, writer = await asyncio.open_connection(sock=ours, limit=LINE_BYTES)
        slot.pid = process.pid
        if self.least < self.most:
            writer.write(AUTOSCALED)
        ending = asyncio.create_task(self._end(process, writer, slot))
        listening = asyncio.create_task(self._listen(reader, slot))
        code = await process.wait()
        for task in (ending, listening):
            task.cancel()
        slot.pid = None
        slot.note(NOT_RUNNING)
        writer.close()
        return code

    async def _listen(self, reader: asyncio.StreamReader, slot: Slot) -> None:
        announced = False
        with contextlib.suppress(ConnectionError):
            while (line := await reader.readline()).endswith(b"\n"):  # a killed worker may leave half a line
                if line.startswith(b"["):
                    slot.note(Vitals.from_line(line))
                elif not announced:
                    announced = True
                    self._announce(json.loads(line))

    async def _end(self, process: Process, writer: asyncio.StreamWriter, slot: Slot) -> None:
        """Stop the worker cleanly when `leave` is set. Kill it if it takes too long, unless it owes a save."""
        await slot.leave.wait()
        if not self._stopping.is_set():
            writer.write(RETIRE)
            timeouts = [subscription.timeout for subscription in self._worker.subscriptions.values()]
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._stopping.wait(), max(map(hang_seconds, timeouts), default=0.0))
        with contextlib.suppress(OSError):  # it has just ended
            writer.write_eof()  # the vitals still arrive
        slot.has_owed_save = False
        await asyncio.sleep(self._worker.stop_seconds + LEAVE_SECONDS)
        while slot.has_owed_save:
            slot.has_owed_save = False
            await asyncio.sleep(LEAVE_SECONDS)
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
            "the store memory: exists only inside one process; several workers need sqlite:///FILE, postgresql://... or redis://..."
        )
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, supervisor.stop)
    async with contextlib.AsyncExitStack() as resources:
        store = await open_worker_store(options)
        resources.push_async_callback(store.close)
        if worker.metrics:
            await resources.enter_async_context(serving(worker.metrics, {store: supervisor.vitals}))
        return await supervisor.run()


async def follow_supervisor(number: int, worker: Worker) -> Callable[[str], None]:
    """Connect a worker to its supervisor, and stop it when the connection ends. Return the function that sends the ready line."""
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=number))

    async def wait() -> None:
        with contextlib.suppress(ConnectionError):  # the supervisor has closed it with unread vitals
            async for line in reader:
                {AUTOSCALED: mark_autoscaled, RETIRE: retire}[line](worker)
        worker.stop()

    def send(line: bytes) -> None:
        if not writer.is_closing():
            writer.write(line)

    async def send_vitals() -> None:
        while True:
            began, cpu_seconds = time.monotonic(), time.process_time()
            await asyncio.sleep(READ_SECONDS / 2)  # so that each read of the supervisor has new ones
            cpu = (time.process_time() - cpu_seconds) / (time.monotonic() - began)
            send(health_of(worker).vitals(name_of())._replace(cpu=cpu).line())

    _FOLLOWING.extend([asyncio.create_task(wait()), asyncio.create_task(send_vitals())])
    return lambda line: send(f"{json.dumps(line)}\n".encode())
