"""The machines of the simulated world. Each has one disk, one clock and one address, and runs any number of processes.

A machine without power loses its memory, and may lose unsynced writes (`SimDisk.power_cut`). Its peers get no message.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from typing import Final, Protocol

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.sim.choices import Choices
from tautolog.sim.disk import Directory, SimDisk, Sync
from tautolog.sim.network import Connection, Network
from tautolog.sim.resolver import NameTrouble
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND, Clock, Scheduler

LOCAL: Final = "localhost"
LOCAL_NAMES: Final = frozenset({"", LOCAL, "127.0.0.1", "::1", "0.0.0.0", "::"})  # noqa: S104  # compared, not bound
FIRST_FREE_PORT: Final = 32_768
WHOLE_WRITES: Final = 10
"""How many writes arrive whole between two that are cut, on average."""
SLOWEST_CLOSE_NS: Final = 5 * MILLISECOND
"""The longest time from the end of a killed process's connections to the end of its listening sockets."""


class Site:
    """What all machines of a run share: the time, the network, the random choices, and who listens to their processes."""

    def __init__(self, choices: Choices, limits: NodeLimits = SHIPPED) -> None:
        self.choices = choices
        self.limits = limits
        """The limits of all brokers and clients."""
        self.kernel_bytes = 256 * 1024
        """The buffered bytes of one direction of a connection."""
        self.scheduler = Scheduler()
        self.network = Network(self.scheduler, choices)
        self.machines: dict[str, Machine] = {}
        self.aliases: dict[str, dict[int, tuple[str, int]]] = {}
        """More addresses of servers: by a name and a port, the machine and its port. The name `LOCAL` is each machine itself."""
        self.name_troubles: list[NameTrouble] = []
        """The faults of DNS that have begun and not ended."""
        self.on_report: Callable[[str, str, str], None] = lambda _process, _level, _text: None
        """Called with each line that a process writes to its operator's log: process, level, text."""
        self.on_end: Callable[[str], None] = lambda _process: None
        """Called with the name of a process when it ends for any reason."""

    @property
    def now_ns(self) -> int:
        """Virtual time since the run began."""
        return self.scheduler.now_ns

    @property
    def now_ms(self) -> int:
        """Virtual time since the run began, in milliseconds."""
        return self.scheduler.now_ns // MILLISECOND

    def machine(self, host: str) -> Machine:
        """The machine of this name. The first call creates it."""
        machine = self.machines.get(host)
        if machine is None:
            machine = self.machines[host] = Machine(self, host)
        return machine

    def fail(self, failure: Exception) -> None:
        """End the run with this exception. It is raised in an event of its own, so that no program can catch it."""

        def stop(_: None) -> None:
            raise failure

        self.scheduler.after(0, stop)


class Tenant(Protocol):
    """A process, as its machine and its loop see it (`tautolog.sim.process.Process`)."""

    name: str
    runs: int

    @property
    def is_alive(self) -> bool:
        """Whether it runs or is paused."""

    def instant(self) -> Instant:
        """The current time on the machine's clocks."""

    def report(self, level: str, text: str) -> None:
        """Write one line to the operator's log."""

    def start(self) -> None:
        """Begin a new run."""

    def kill(self) -> None:
        """End the current run at once."""

    def exit(self, error: SystemExit) -> None:
        """The program has called `sys.exit`."""

    def vanish(self) -> None:
        """The machine has lost its power."""

    def clock_changed(self) -> None:
        """The rate of the machine's clock has changed."""


class Listener(Protocol):
    """A listening socket (`tautolog.sim.transport.SimServer`)."""

    def get_loop(self) -> asyncio.AbstractEventLoop:
        """The loop that accepts the connections."""

    def opened(self, connection: Connection) -> None:
        """A peer has connected."""


class Machine:
    """One machine. `host` is its name and its address."""

    def __init__(self, site: Site, host: str) -> None:
        self.site = site
        self.host = host
        self.clock = Clock()
        self.disk = SimDisk(site.choices.stream(f"disk/{host}"))
        self.copies: list[Directory] = []
        """The copies that faults have made of its data directory, the oldest first."""
        self.unmounted: Directory | None = None
        """The machine's data directory, while a fault has left the disk unmounted."""
        self.under_mount: Directory | None = None
        """The files that a broker has written while the disk was not mounted."""
        self.moved_segments: dict[str, bytes] = {}
        """The segment files that a fault has moved out of the data directory, by their paths."""
        self.sync_ns = 200 * MICROSECOND
        """The duration of a sync. A slow disk needs more time, and a stalled disk waits until the fault ends."""
        self.has_power = True
        self.boots = 1
        """How often the machine was started."""
        self.processes: list[Tenant] = []
        self.ports: dict[int, Listener] = {}
        """The ports on which a process accepts connections."""
        self.closing: dict[int, None] = {}
        """The ports of killed processes that the kernel has not closed yet: it accepts a connection there, and resets it."""
        self._last_port = FIRST_FREE_PORT
        self._interrupted: list[Tenant] = []
        self._cuts = site.choices.stream(f"cuts/{host}")
        self._whole_writes = 0
        self._fsyncs = site.choices.stream(f"disk/{host}/fsyncs")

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
            self.site.scheduler.after(self._cuts.below(SLOWEST_CLOSE_NS), close)

    def cut(self, size: int) -> int:
        """Return the position at which the next write of `size` bytes is split, or 0. The peer then reads two pieces."""
        self._whole_writes -= 1
        if self._whole_writes >= 0 or size < 2:
            return 0
        self._whole_writes = self._cuts.below(2 * WHOLE_WRITES)
        return 1 + self._cuts.below(size - 1)

    def schedule(self, sync: Sync, in_process: Callable[[Callable[[None], None]], None]) -> int:
        """Give each file and folder of a sync the time at which it is durable. Return the duration of the whole sync.

        `in_process(step)` calls `step` when the process runs, because the threads of a paused or killed process begin nothing.
        """
        duration_ns = sync.rounds * self.sync_ns
        if sync.targets > 1 and duration_ns:
            scheduler, wait_ns = self.site.scheduler, self._fsyncs.below(duration_ns)

            def start(_: None) -> None:
                for fsync in sync.start():
                    scheduler.after(self._fsyncs.below(duration_ns - wait_ns), self.disk.system.finish, fsync)

            scheduler.after(wait_ns, lambda _: in_process(start))
        return duration_ns

    def drift(self, ppm: int) -> None:
        """Let the clock run fast by `ppm` parts per million, or slow if negative. Timers follow the clock."""
        self.clock.drift(self.site.now_ns, ppm)
        for process in self.processes:
            if process.is_alive:
                process.clock_changed()

    def power_off(self) -> None:
        """Cut the power: memory and unsynced data are lost, and peers get no message."""
        if self.has_power:
            self._interrupted = [process for process in self.processes if process.is_alive]
            for process in self._interrupted:
                process.vanish()
            self.has_power = False
            self.disk.power_cut()

    def power_on(self) -> None:
        """Start the machine, and the processes that ran when the power was cut."""
        if not self.has_power:
            self.has_power = True
            self.boots += 1
            self.clock.boot(self.site.now_ns)
            interrupted, self._interrupted = self._interrupted, []
            for process in interrupted:
                process.start()
