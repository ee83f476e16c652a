"""Lets the long work of a broker take simulated time.

The core counts this work in units of about a microsecond (`tautolog.core.runtime.slices`). While a broker does it, requests and timers wait. The
time comes from the count and not from a clock, so it is the same on every machine.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from tautolog.core.broker import Broker
from tautolog.core.runtime.slices import Job, Slices, Work
from tautolog.core.runtime.timers import Action
from tautolog.sim import probes
from tautolog.sim.loop import SimLoop
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World


def charge_work(world: World, unit_ns: Mapping[str, int]) -> None:
    """Let one unit of work take `unit_ns[host]` in each broker that starts from now on."""

    def created(process: ServerProcess, node: Any) -> None:
        if isinstance(node, Broker):
            for slices in (node.slices, node.slices.urgent):
                _charge(slices, process.loop, unit_ns[process.host])

    world.node_observers.append(created)


def _charge(slices: Slices, loop: SimLoop, unit_ns: int) -> None:
    def charged(work: Work) -> Work:
        for cost in work:
            loop.occupy(cost * unit_ns)
            yield cost

    def start_charged(start: Callable[..., Job], what: str, work: Work, failed: Action | None = None) -> Job:
        return start(what, charged(work), failed)

    probes.SLICES_START.around(slices, start_charged)
