"""Draws the faults of a seed of `swarm`."""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from tautolog.campaign.faults import draw_fault
from tautolog.campaign.profiles import CLIENT, CLOCK, DISK, NETWORK, POWER, PROCESS, SYNC
from tautolog.campaign.swarm.features import Feature, Mix
from tautolog.sim.choices import Stream
from tautolog.sim.faults import Fault


def draw_faults(
    stream: Stream, mix: Mix, brokers: Sequence[str], clients: Sequence[str], *, after_ms: int
) -> list[Fault]:
    """Create the plan for the time with faults, which begins at `after_ms`. The faults are in the order of their times."""
    durable = () if Feature.LATE_SYNCS in mix else POWER + SYNC
    kinds = [*stream.some(NETWORK + PROCESS + CLIENT + DISK + CLOCK + durable, 400_000), "kill"]
    plan = []
    for _ in range(stream.between(2, 10)):
        at_ms = after_ms + stream.between(100, mix.seconds * 1000)
        fault = draw_fault(stream, stream.pick(kinds), at_ms, brokers, clients)
        plan.append(attrs.evolve(fault, for_ms=fault.for_ms * mix.timeout_ms // 3000))
    if Feature.GROUP_EXPIRY in mix:  # offsets stay for a minute at least
        at_ms = after_ms + stream.between(100, mix.seconds * 1000)
        plan += [Fault(at_ms, "clock-forward", (broker,), 0, 61_000) for broker in brokers]
    return sorted(plan, key=lambda fault: (fault.at_ms, fault.kind, fault.target))
