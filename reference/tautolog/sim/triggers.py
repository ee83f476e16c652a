"""Decides when and where the faults of a plan strike.

A fault is triggered at its time, or by an event after that time. Its roles are looked up at once, and it strikes after its delay. So
faults with the same time, event and `skip` have the same trigger and the same machines, even if the first one kills the leader.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import product

import attrs

from tautolog.sim.events import EVENTS, RARE, RARE_MS, Occurrence, observe
from tautolog.sim.faults import Fault
from tautolog.sim.roles import hosts
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND
from tautolog.sim.world import World


class Triggers:
    """Calls `strike` between two steps with each fault that is due. This fault has the current time, and machines for its roles."""

    def __init__(self, world: World, plan: Sequence[Fault], strike: Callable[[Fault], None]) -> None:
        self.due: list[Fault] = []
        """The entries of the plan whose time has come."""
        self._world = world
        self._strike = strike
        self._armed = True
        self._waiting: dict[str, list[tuple[Fault, int]]] = {}
        """For each event, the faults that wait for it, and how many more occurrences they skip."""
        self._began_ms = world.now_ms
        self._last_ms: dict[str, int] = {}
        """When each event has happened last."""
        self._wanted = set(EVENTS) if any(fault.on == RARE for fault in plan) else self._waiting
        self._observes = False
        for fault in plan:
            self.add(fault)

    def add(self, fault: Fault) -> None:
        """Add an entry to the plan. Only the first plan can have the event `RARE`."""
        if fault.on and not self._observes:
            self._observes = True
            observe(self._world, self._wanted, self._happened)
        self._world.scheduler.at(fault.at_ms * MILLISECOND, self._arm, fault)

    def disarm(self) -> None:
        """Strike no more."""
        self._armed = False
        self._waiting.clear()
        self._wanted.clear()

    def _arm(self, fault: Fault) -> None:
        if not self._armed:
            return
        self.due.append(fault)
        if fault.on:
            self._waiting.setdefault(fault.on, []).append((fault, fault.skip))
        elif fault.delay_us or any(target.startswith("@") for target in fault.target):
            self._trigger(([fault], Occurrence()))
        else:
            self._strike(fault)

    def _happened(self, event: str, where: Occurrence) -> None:
        last_ms, self._last_ms[event] = self._last_ms.get(event, self._began_ms), self._world.now_ms
        self._count(event, event, where)
        if self._world.now_ms - last_ms >= RARE_MS:
            self._count(RARE, event, where)

    def _count(self, awaited: str, event: str, where: Occurrence) -> None:
        """A fault that strikes names the event itself, so the history says what was rare."""
        waiting = self._waiting.pop(awaited, [])
        if later := [(fault, skip - 1) for fault, skip in waiting if skip]:
            self._waiting[awaited] = later
        if now := [attrs.evolve(fault, on=event) for fault, skip in waiting if not skip]:
            self._world.scheduler.after(0, self._trigger, (now, where))

    def _trigger(self, triggered: tuple[list[Fault], Occurrence]) -> None:
        faults, where = triggered
        for fault in faults:
            for target in product(*(hosts(self._world, name, where, fault.at_ms) for name in fault.target)):
                if len(set(target)) == len(target):
                    aimed = attrs.evolve(fault, target=target, skip=0, delay_us=0)
                    self._world.scheduler.after(fault.delay_us * MICROSECOND, self._begin, aimed)

    def _begin(self, fault: Fault) -> None:
        if self._armed:
            self._strike(attrs.evolve(fault, at_ms=self._world.now_ms))
