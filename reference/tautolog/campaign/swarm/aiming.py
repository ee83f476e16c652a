"""Draws faults that strike right after a rare event: a crash or a cut of a node that took part.

The scenarios of `faults.py` name their events, so they meet only the windows that somebody has thought of, and often wait for an event that
their seed does not have. These faults wait for `rare`: any event of a node whose kind has not happened lately. So each new API, situation or
step of `sim/events.py` becomes a target by itself.
"""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.sim.choices import Stream
from tautolog.sim.events import RARE
from tautolog.sim.faults import Fault


def draw_aimed_faults(stream: Stream, mix: Mix, *, after_ms: int) -> Iterator[Fault]:
    """Half of the seeds have some. One with the focus `moves` has none, because its brokers must stay up."""
    count = 0 if mix.focus is Focus.MOVES else stream.pick([0, 0, 0, 1, 2, 3])
    for _ in range(count):
        at_ms = after_ms + stream.between(100, mix.seconds * 1000 - mix.timeout_ms)
        kind = stream.pick(["kill", "power-off", "power-off", "cut-off"])
        target = stream.pick(["@node", "@node", "@node", "@peer"])
        for_ms = stream.between(1, mix.timeout_ms * stream.pick([1, 1, 6]) // 2)
        delay_us = stream.below(stream.pick([1, 1, 300, 3000, 30_000]))  # within a step, a sync or a message
        yield Fault(at_ms, kind, (target,), for_ms, on=RARE, skip=stream.below(12), delay_us=delay_us)
