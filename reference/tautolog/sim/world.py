"""The simulated world: time, network, machines, processes, and the random choices that decide the run.

Create a world, add processes, and call `run_for`. The world checks nothing and records nothing. It reports events to `on_report`
and `on_end`. The same choices and the same calls give the same events, and the same bytes on every disk.

Use a world with asyncio programs (`add_application`) in a `with` block, which ends them. Otherwise Python warns about unfinished
tasks.
"""

from __future__ import annotations

import gc
import sys
import warnings
from collections.abc import Callable, Coroutine
from typing import Any, Self

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.services import CLIENTS
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices
from tautolog.sim.clients.logins import Login
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.disk import SimDisk
from tautolog.sim.machine import Site
from tautolog.sim.object_store import SimStore
from tautolog.sim.process import Process
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.server_process import ServerProcess


class World(Site):
    """All parts of a run. Adding a process does not start it."""

    def __init__(self, choices: Choices, limits: NodeLimits = SHIPPED) -> None:
        super().__init__(choices, limits)
        self.processes: dict[str, Process] = {}
        self.store = SimStore(self)
        """The object store of each broker that has a `remote.storage.url`."""
        self.observers: set[str] = set()
        """The machines that no fault cuts off."""
        self.login_of: Callable[[ClientProcess], Login | None] = lambda _process: None
        """Gives the logins of the clients that are added from now on."""
        self.joins_produce_requests = False
        """Whether the clients that are added from now on send the Produce requests of one step in one segment."""
        self.node_observers: list[Callable[[ServerProcess, Any], None]] = []
        """Each is called with every new node of a server, before its start."""

    # building: each process runs on a machine with its name, unless `host` names another one

    def add_server(
        self,
        name: str,
        port: int,
        make: Callable[[SimDisk, ServerProcess], Any],
        *,
        node_port: int,
        host: str | None = None,
        fsync: Fsync = Fsync.ALWAYS,
    ) -> ServerProcess:
        """Add a server with a port for clients and a port for other nodes. `make` creates the node of each run."""
        listeners = {CLIENTS: port, CONTROLLERS: node_port}

        def observed(disk: SimDisk, process: ServerProcess) -> Any:
            node = make(disk, process)
            for observer in self.node_observers:
                observer(process, node)
            return node

        process = ServerProcess(self.machine(host or name), name, listeners, observed, fsync=fsync, store=self.store)
        self.add(process)
        return process

    def add_client(self, name: str, make: Callable[[ClientProcess], Any], *, host: str | None = None) -> ClientProcess:
        """Add a process that runs one of `tautolog.sim.clients`. `make` creates the client of each run."""
        process = ClientProcess(self.machine(host or name), name, make)
        process.login_of = self.login_of
        process.joins_produce_requests = self.joins_produce_requests
        self.add(process)
        return process

    def add_application(
        self, name: str, main: Callable[[Process], Coroutine[Any, Any, Any]], *, host: str | None = None
    ) -> Process:
        """Add a process that runs an asyncio program. `main(process)` returns the coroutine of each run."""
        process = Process(self.machine(host or name), name, main)
        self.add(process)
        return process

    def add(self, process: Process) -> None:
        """Add a process of any kind."""
        if process.name in self.processes:
            raise ValueError(f"a process named {process.name} already exists")
        self.processes[process.name] = process
        process.machine.processes.append(process)

    # network

    def isolate(self, host: str) -> None:
        """Let nothing pass between this machine and any other."""
        for other in self.others(host):
            self.network.cut(host, other)

    def rejoin(self, host: str) -> None:
        """End each cut between this machine and any other."""
        for other in self.others(host):
            self.network.heal(host, other)

    def others(self, host: str) -> list[str]:
        """All other machines, without observers."""
        return [other for other in self.machines if other != host and other not in self.observers]

    # running

    def run_for(self, duration_ms: int, stop: Callable[[], bool] | None = None) -> bool:
        """Run for `duration_ms`, or until `stop()` returns True after an event. Return whether `stop` ended the run.

        Raises `NodeFailed` when a node fails.
        """
        return self.scheduler.run_until(self.now_ns + duration_ms * MILLISECOND, stop)

    def freeze(self) -> None:
        """Run no process again, but keep their memory for a look. Otherwise Python warns about each task that has not begun."""
        for process in self.processes.values():
            if process.is_alive:
                process.loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Kill every process, and free its memory."""
        self.on_end = lambda _process: None
        for process in self.processes.values():
            process.kill()
        killed = [loop for process in self.processes.values() for loop in process.killed]
        if not killed:
            return
        listener, sys.unraisablehook = sys.unraisablehook, lambda _: None  # a killed program cannot end cleanly
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            for loop in killed:
                loop.free()
            if any(type(loop.process) is Process for loop in killed):
                killed[0].free(gc.collect)  # libraries leave parts of a program in reference cycles
        for process in self.processes.values():
            process.killed.clear()
        sys.unraisablehook = listener
