"""Two faults at once: a run is stopped while a *party*, which is Kafka or a dependency, is away.

People restart a service when it is sick, and then it cannot finish its work. A pair has three steps:

1. The party goes away at a request or a fetch of the run, so the run has work in hand. Then the run gets SIGTERM:
   at once, or *late*, when its flushes have timed out and its timers have saved its position.
2. The party stays away until the run has ended, if need be by kill -9. For a clean stop it returns before that.
3. The party is away for the next run too, until that run has tried to reach it, and for a little longer. After an early
   stop, Kafka stays away for a whole outage or until that run exits, so that the retries of its client run out.

A run that commits to Kafka loses only its produces, because its commit must be able to show the loss.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from tautolog.local.programs.names import AWAY_AFTER_START_S, GRACE_S
from tautolog.local.programs.process_tree import POLL_S

if TYPE_CHECKING:
    from tautolog.local.programs.faults import Fault
    from tautolog.local.programs.run import Run
    from tautolog.local.programs.state import PairStep
    from tautolog.local.programs.target import Target

RETURN_S: Final = GRACE_S / 2
"""How long after SIGTERM the party returns for a clean stop. This outlasts the usual timeouts of a last flush."""


class Pair:
    """One `fault` that strikes a `run`. `commits` says whether that run commits to Kafka."""

    def __init__(self, program: Target, run: Run, fault: Fault, *, commits: bool) -> None:
        self._program = program
        self._run = run
        self._fault = fault
        self._only_refuses = commits and not fault.dependency
        self._earlier_runs = set(program.runs.values())
        self._has_returned = False
        """Whether the earlier runs can reach the party again."""
        self._successor: Run | None = None
        """The first new run that has tried to reach the party."""

    @property
    def step(self) -> PairStep:
        """How far the pair is."""
        if not self._run.has_ended:
            return "stopping"
        return "starting" if self._successor is None else "tried"

    def begin(self) -> None:
        """Take the party away."""
        words = "has its produces refused" if self._only_refuses else f"cannot reach {self._fault.party}"
        self._program.tell(self._run, self._fault, words)
        if self._fault.dependency:
            self._program.disconnect(self._fault.dependency)
        elif not self._only_refuses:
            for run in self._earlier_runs:
                run.break_connections()

    def refuses_produces(self) -> bool:
        """Whether Kafka must refuse each produce that reaches it."""
        return self._only_refuses and not self._has_returned

    def blocks(self, run: Run, dependency: str = "") -> bool:
        """Note that a run tries to reach a dependency, or else Kafka. Return whether its connection must break."""
        if dependency != self._fault.dependency:
            return False
        if run in self._earlier_runs:
            return not (self._only_refuses or self._has_returned)
        if run.command == self._run.command and self.step == "starting":
            self._successor = run
            run.note("outage", f"has started, and cannot reach {self._fault.party}")
        return True

    async def outlast(self, outage_s: float, start_timeout_s: float) -> None:
        """Stop the run, and wait until the party may return for good."""
        run, party = self._run, self._fault.party
        await _until(lambda: run.has_ended, self._fault.before_stop_s(outage_s))
        if not run.has_ended:
            when = "while Kafka refuses produces" if self._only_refuses else f"while {party} is away"
            self._program.strike(run, "stop", when)
        if self._fault.is_clean:
            await _until(lambda: run.has_ended, RETURN_S)
            if not run.has_ended:
                self._has_returned = True
                run.renew_grace()  # its client may back off before it connects again
                run.note("noted", f"can reach {party} again")
        await _until(lambda: run.has_ended, math.inf)
        await _until(lambda: self._successor is not None, start_timeout_s)
        if (successor := self._successor) is not None:
            await _until(lambda: False, AWAY_AFTER_START_S)
            await _until(lambda: successor.has_ended, self._fault.after_start_s(outage_s) - AWAY_AFTER_START_S)


async def _until(is_over: Callable[[], bool], limit_s: float) -> None:
    deadline = time.monotonic() + limit_s
    while not is_over() and time.monotonic() < deadline:  # noqa: ASYNC110  # the end of a process is polled anyway
        await asyncio.sleep(POLL_S)
