"""The process of a user's program, with the restarts of an init system."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from tautolog.sim.machine import Machine
from tautolog.sim.process import Process, State
from tautolog.sim.scheduler import MILLISECOND
from tautolog.testing.simulation.runtime.unsupported import missing_extra

Main = Callable[[], Coroutine[Any, Any, Any]]

RESTART_MS: Final = 1000
"""The delay before a program starts again after an error."""


class ProgramProcess(Process):
    """A user's program. After an error it starts again, as under systemd or Kubernetes. After a normal end it does not.

    After a signal it does not start by itself, but `start` starts it again.
    """

    def __init__(self, machine: Machine, name: str, main: Main) -> None:
        async def run(_: Process) -> Any:
            return await main()  # inside of the task, so that an error in the call also ends the program

        super().__init__(machine, name, run)
        self.has_finished = False
        self.waiters: list[asyncio.Future[None]] = []
        """Futures of other programs that wait for the end of this one."""
        self._is_stopping = self._starts_again = False

    def start(self) -> None:
        """Start the program, unless it has finished by itself.

        A program that is still stopping starts again when it has stopped.
        """
        if self.state is not State.DOWN:
            self._starts_again = self._is_stopping
        elif self._is_stopping or not self.has_finished:
            self.has_finished = self._is_stopping = self._starts_again = False
            super().start()

    @property
    def awaits_start(self) -> bool:
        """Whether it is still stopping, and starts again afterwards."""
        return self._starts_again and self.state is not State.DOWN

    def signal(self, number: int) -> None:
        if self.state is not State.DOWN:
            self._is_stopping = True
            super().signal(number)

    def _ended(self, main: asyncio.Task[Any]) -> None:
        super()._ended(main)
        if self._is_stopping or self._error(main) is None:
            self.has_finished = True
            while self.waiters:
                waiter = self.waiters.pop()
                if not waiter.done():
                    waiter.set_result(None)
            if self._starts_again:
                self.start()
            return
        if missing := missing_extra(self._error(main)):  # it would fail in the same way after each start
            self.site.fail(missing)
        run = self.runs

        def again(_: None) -> None:
            if self.runs == run and self.machine.has_power:
                self.start()

        self.site.scheduler.after(self._restart_ms() * MILLISECOND, again)

    def _restart_ms(self) -> int:
        """The delay after the error that has just ended the program."""
        return RESTART_MS
