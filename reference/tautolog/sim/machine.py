"""The machines of the simulated world and their processes.

A machine has one disk, one clock and one address. It runs any number of processes. Each process has its own event loop.

The effect of each fault:

* killed process: its memory is lost. The disk keeps all writes, and the kernel closes the connections;
* machine without power: its memory is lost, and unsynced writes may be lost (`SimDisk.power_cut`). Peers get no message;
* paused process: nothing is lost. It continues later.

Each run of a process has a new loop and shares no memory with earlier runs.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Coroutine
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final

from tautolog.core.ports import Instant
from tautolog.sim.disk import SimDisk
from tautolog.sim.loop import SimLoop
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND, Clock

if TYPE_CHECKING:
    import asyncio

    from tautolog.sim.transport import SimServer
    from tautolog.sim.world import World

FIRST_FREE_PORT: Final = 32_768
WHOLE_WRITES: Final = 10
"""How many writes arrive whole between two that are cut, on average."""
SLOWEST_CLOSE_NS: Final = 5 * MILLISECOND
"""The longest time from the end of a killed process's connections to the end of its listening sockets."""


class State(StrEnum):
    """The state of a process."""

    DOWN = "down"
    RUNNING = "running"
    PAUSED = "paused"


class NodeFailed(Exception):  # noqa: N818  # named after what happened, not a kind of caller's error
    """A node raised an exception. This is a bug in Tautolog. The cause is the original exception."""

    def __init__(self, process: str, error: BaseException) -> None:
        super().__init__(f"{process} failed: {type(error).__name__}: {error}")
        self.process = process
        self.__cause__ = error


class Machine:
    """One machine. `host` is its name and its address."""

    def __init__(self, world: World, host: str, disk: SimDisk | None = None) -> None:
        self.world = world
        self.host = host
        self.clock = Clock()
        self.disk = SimDisk(world.choices.stream(f"disk/{host}")) if disk is None else disk
        self.sync_ns = 200 * MICROSECOND
        """The duration of a sync. A slow disk needs more time, and a stalled disk waits until the fault ends."""
        self.has_power = True
        self.boots = 1
        """How often the machine was started."""
        self.processes: list[Process] = []
        self.ports: dict[int, SimServer] = {}
        """The ports on which a process accepts connections."""
        self.closing: dict[int, None] = {}
        """The ports of killed processes that the kernel has not closed yet: it accepts a connection there, and resets it."""
        self._last_port = FIRST_FREE_PORT
        self._interrupted: list[Process] = []
        self._cuts = world.choices.stream(f"cuts/{host}")
        self._whole_writes = 0

    def free_port(self, wanted: int) -> int:
        """Return `wanted`, or the next free port if it is 0. Raises `OSError` if the port is in use."""
        if not wanted:
            self._last_port += 1
            return self._last_port
        if wanted in self.ports:
            raise OSError(errno.EADDRINUSE, f"{os.strerror(errno.EADDRINUSE)}: {self.host}:{wanted}")
        return wanted

    def close_later(self, ports: list[int]) -> None:
        """Let the kernel close the ports of a killed process after a short time."""

        def close(_: None) -> None:
            for number in ports:
                self.closing.pop(number, None)

        if ports:
            self.closing.update(dict.fromkeys(ports))
            self.world.scheduler.after(self._cuts.below(SLOWEST_CLOSE_NS), close)

    def cut(self, size: int) -> int:
        """Return the position at which the next write of `size` bytes is split, or 0. The peer then reads two pieces."""
        self._whole_writes -= 1
        if self._whole_writes >= 0 or size < 2:
            return 0
        self._whole_writes = self._cuts.below(2 * WHOLE_WRITES)
        return 1 + self._cuts.below(size - 1)

    def drift(self, ppm: int) -> None:
        """Let the clock run fast by `ppm` parts per million, or slow if negative. Timers follow the clock."""
        self.clock.drift(self.world.now_ns, ppm)
        for process in self.processes:
            if process.state is not State.DOWN:
                process.loop.clock_changed()

    def power_off(self) -> None:
        """Cut the power: memory and unsynced data are lost, and peers get no message."""
        if self.has_power:
            self._interrupted = [process for process in self.processes if process.state is not State.DOWN]
            for process in self._interrupted:
                process.vanish()
            self.has_power = False
            self.disk.power_cut()

    def power_on(self) -> None:
        """Start the machine, and the processes that ran when the power was cut."""
        if not self.has_power:
            self.has_power = True
            self.boots += 1
            self.clock.boot(self.world.now_ns)
            interrupted, self._interrupted = self._interrupted, []
            for process in interrupted:
                process.start()


class Process:
    """One program on a machine: `main(process)` is its coroutine, and when that ends, the process ends.

    `name` is unique in the world.
    """

    def __init__(self, machine: Machine, name: str, main: Callable[[Any], Coroutine[Any, Any, Any]]) -> None:
        self.machine = machine
        self.name = name
        self.world = machine.world
        self.state = State.DOWN
        self.runs = 0
        """How often the process was started. This is also the number of the current run."""
        self.loop: SimLoop = None  # type: ignore[assignment]  # there is one while it runs
        self.main: asyncio.Task[Any] | None = None
        """The task of the current or the last run's coroutine."""
        self.exited: SystemExit | None = None
        """The call of `sys.exit` in that run."""
        self._main = main

    @property
    def host(self) -> str:
        """The machine's name."""
        return self.machine.host

    def instant(self) -> Instant:
        """The current time on the machine's clocks."""
        return self.machine.clock.instant(self.world.scheduler.now_ns)

    def ports(self) -> list[int]:
        """The ports on which this process accepts connections."""
        return [number for number, server in self.machine.ports.items() if server.loop is self.loop]

    def report(self, level: str, text: str) -> None:
        """Write one line to the operator's log."""
        self.world.on_report(self.name, level, text)

    # lifecycle

    def start(self) -> None:
        """Start the process, and its machine if that has no power."""
        self.machine.power_on()
        if self.state is State.DOWN:
            self.state = State.RUNNING
            self.runs += 1
            self.exited = None
            self.loop = SimLoop(self)  # type: ignore[abstract]  # asyncio's own methods refuse what it does not support
            self.loop.call_now(self._begin)
            self.loop.turn()

    def kill(self) -> None:
        """End the process at once, as `kill -9` does. Its memory is lost, and the kernel closes its sockets in any order."""
        if self.state is not State.DOWN:
            ports = self.ports()
            for transport in self._end():
                transport.connection.end(transport)
            self.machine.close_later(ports)

    def exit(self, error: SystemExit) -> None:
        """A task or a callback has called `sys.exit`. The coroutine is cancelled, as in `asyncio.run`."""
        if self.exited is None and self.main is not None:
            self.exited = error
            self.main.cancel()

    def vanish(self) -> None:
        """End the process because its machine has no power. Peers get no message."""
        for transport in self._end():
            transport.connection.vanish(transport)

    def signal(self, number: int) -> None:
        """Send a signal. A process that does not handle it is killed."""
        if self.state is State.DOWN:
            return
        if number in self.loop.signals:
            callback, arguments = self.loop.signals[number]
            self.loop.call_soon(callback, *arguments)
        else:
            self.kill()

    def pause(self) -> None:
        """Stop the process without ending it, as SIGSTOP does. Arriving data waits in the kernel."""
        if self.state is State.RUNNING:
            self.state = State.PAUSED
            self.loop.pause()

    def resume(self) -> None:
        """Let a paused process go on, as SIGCONT does."""
        if self.state is State.PAUSED:
            self.state = State.RUNNING
            self.loop.resume()

    # for subclasses

    def _begin(self, _: None) -> None:
        """The first step of a run, on its loop."""
        self.main = self.loop.create_task(self._main(self))
        run = self.runs
        self.main.add_done_callback(lambda _: self.world.scheduler.after(0, self._returned, run))

    def _returned(self, run: int) -> None:
        """The coroutine of this run has ended, and with it the process."""
        if run == self.runs and self.state is not State.DOWN:
            assert self.main is not None
            self.kill()
            self._ended(self.main)

    def _ended(self, main: asyncio.Task[Any]) -> None:
        """The process ended by itself."""
        error = self._error(main)
        if error is not None:
            self.report("error", f"ended with {type(error).__name__}: {error}")

    def _error(self, main: asyncio.Task[Any]) -> BaseException | None:
        """The error that ended the process. The exit code 0 is no error."""
        if self.exited is not None:
            return self.exited if self.exited.code else None
        return None if main.cancelled() else main.exception()

    def _end(self) -> list[Any]:
        """End the run, and return the connections that the kernel still has."""
        self.state = State.DOWN
        self.world.ended(self)
        self.loop.close()
        if self.loop.unfinished:
            self.world.killed.append(self.loop)
        for number in self.ports():
            del self.machine.ports[number]
        return list(self.loop.transports)
