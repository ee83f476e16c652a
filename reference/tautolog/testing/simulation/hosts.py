"""The hosts of a simulated test: a test can kill, pause and cut off each of them, as the random faults do."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, Self

from tautolog.sim.loop import SimLoop
from tautolog.sim.process import Process, State
from tautolog.sim.scheduler import SECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World
from tautolog.testing.simulation.blocking import blocks_plain_callers, pause
from tautolog.testing.simulation.programs import Launcher
from tautolog.testing.simulation.runtime.application import Application, Launch
from tautolog.testing.simulation.runtime.program import ProgramProcess

POLL_SECONDS: Final = 0.02


class Host:
    """One machine and the program on it."""

    def __init__(
        self, world: World, name: str, began: Callable[[], None] = lambda: None, launcher: Launcher | None = None
    ) -> None:
        self.name = name
        self._world = world
        self._began = began
        self._launcher = launcher
        self._delay_ns = 0

    def __repr__(self) -> str:
        return f"<Host {self.name}>"

    @property
    def process(self) -> Process:
        """The program of this host."""
        if self.name not in self._world.processes:
            raise RuntimeError(f"host {self.name} is not running a program: call run() first")
        return self._world.processes[self.name]

    def run(self, main: Callable[..., Any] | str, *arguments: Any, env: Mapping[str, object] | None = None) -> Self:
        """Start a program. Each start of the host imports the application and its libraries afresh, and calls `main(*arguments)`.

        `main` is a plain function, an `async def`, or a name: `"shop.billing:main"` is a function, and `"shop.billing"` and
        `"manage.py"` run as they would on the command line. `env` sets additional environment variables.

        The program ends when it returns. After an exception or `sys.exit(1)`, it restarts one second later.
        """
        if not callable(main) and not isinstance(main, str):
            raise TypeError(f"host {self.name}: run() needs a function, as in run(lambda: my_service(...))")
        if self.name in self._world.processes:
            raise RuntimeError(f"host {self.name} is already running a program: use another host for this one")
        if self._launcher is not None:
            own = {"HOSTNAME": os.environ.get("HOSTNAME", self.name), **(env or {})}  # as in a container
            launch = self._launcher.launch(self.name, main, arguments, own)
        elif callable(main) and not env:
            launch = Launch(partial(main, *arguments))
        else:
            raise TypeError(f"host {self.name}: only a host of world.host() takes a name or `env`")
        process = Application(self._world.machine(self.name), self.name, launch)
        self._world.add(process)
        process.start_soon()
        self._began()
        return self

    @blocks_plain_callers
    async def result(self) -> Any:
        """Wait until the program has returned, and return its result."""
        process = self.process
        if not isinstance(process, ProgramProcess):
            raise RuntimeError(f"host {self.name} runs a server, which has no result")  # noqa: TRY004  # the type is not the user's
        while not process.has_finished:
            loop = asyncio._get_running_loop()  # noqa: SLF001  # unlike the public function it does not raise
            if isinstance(loop, SimLoop):
                process.waiters.append(loop.create_future())
                await process.waiters[-1]
            else:
                await pause(POLL_SECONDS)
        assert process.main is not None
        result = None if process.exited else process.main.result()
        return result if self._launcher is None else self._launcher.received(result)

    @property
    def is_running(self) -> bool:
        """Whether the program is running and not paused."""
        return self.process.state is State.RUNNING

    # faults

    def kill(self) -> None:
        """Kill the program, as `kill -9` does. It stays down until `restart`."""
        self.process.kill()

    def stop(self) -> None:
        """Send SIGTERM."""
        process = self.process
        if isinstance(process, ServerProcess):
            process.stop()
        else:
            process.signal(signal.SIGTERM)

    def restart(self) -> None:
        """Start the program, even if it has finished. If it is still running, it is killed first."""
        process = self.process
        process.kill()
        if isinstance(process, ProgramProcess):
            process.has_finished = False
        process.start_soon()

    def power_off(self) -> None:
        """Cut the power: unsynced data is lost, and peers are not notified. `restart` switches the machine on again."""
        self.process.machine.power_off()

    def pause(self) -> None:
        """Suspend the program, as SIGSTOP does."""
        self.process.pause()

    def resume(self) -> None:
        """Undo `pause`, `cut_off` and `slow_down`."""
        self.process.resume()
        self._world.rejoin(self.name)
        self._delay(0)

    def cut_off(self, *others: Host) -> None:
        """Drop all traffic between this host and `others`, which defaults to all hosts. The test itself is never cut off."""
        if others:
            for other in others:
                self._world.network.cut(self.name, other.name)
        else:
            self._world.isolate(self.name)

    def slow_down(self, seconds: float = 0.2) -> None:
        """Delay all traffic between this host and others by `seconds`."""
        self._delay(int(seconds * SECOND))

    def _delay(self, delay_ns: int) -> None:
        network = self._world.network
        for other in self._world.others(self.name):
            for link in (network.link(self.name, other), network.link(other, self.name)):
                link.latency_ns += delay_ns - self._delay_ns
        self._delay_ns = delay_ns

    def drift(self, ppm: int) -> None:
        """Make this host's clocks run fast by `ppm` parts per million, or slow if negative."""
        self._world.machine(self.name).drift(ppm)

    def set_clock(self, by_seconds: float) -> None:
        """Move this host's wall clock forward, or back if negative."""
        self._world.machine(self.name).clock.step(int(by_seconds * 1000))
