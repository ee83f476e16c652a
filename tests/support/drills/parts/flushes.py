"""The drill of the flushes: an append is held exactly if it reaches `flush.messages`, and no record waits longer than `flush.ms`."""

from __future__ import annotations

from collections import deque
from typing import Any

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.flushes import NEVER, Flushes, wants_flushes
from tautolog.core.runtime.node import Durable
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee


def drill_flushes(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    runtime, end = FakeRuntime(stream, {}), 100
    told: list[list[int]] = []
    flushes: Flushes = Flushes(runtime, end, lambda: told.append(list(flushes.held)))
    deadlines_ms: list[int] = []  # of each record that no sync covers
    syncs: deque[tuple[Any, int | None]] = deque()  # each with the offset that it holds

    def take_syncs(offset: int | None) -> None:
        effect: Any
        for effect in runtime.outbox:
            expect("the kind of a flush", (effect.after, effect.forced), (Durable.DATA, True), Guarantee.DURABLE)
            syncs.append((effect.mark, offset))
            deadlines_ms.clear()
        runtime.outbox.clear()

    for number in range(150):
        if number % 8 == 0:
            values = stream.pick([1, 4, 7, NEVER]), stream.pick([0, 10, 50, NEVER])
            config = LogConfig(flush_messages=values[0], flush_ms=values[1])
            expect("whether a topic flushes", wants_flushes(config), min(values) < NEVER, Guarantee.DURABLE)
        if stream.below(10) == 0:  # a truncation
            end -= (cut := stream.between(1, 5))
            del deadlines_ms[-cut:]
        first, end = end, end + stream.between(1, 3)
        deadlines_ms += [runtime.now_ms + config.flush_ms] * (end - first)
        flushes.appended(first, end, config)
        is_due = len(deadlines_ms) >= config.flush_messages
        expect(f"the number of syncs for {len(deadlines_ms)} records", len(runtime.outbox), is_due, Guarantee.DURABLE)
        take_syncs(first)
        runtime.run(stream.pick([0, 5, 10]))
        take_syncs(None)
        if min(deadlines_ms, default=NEVER) <= runtime.now_ms:
            fail("a record has no sync after flush.ms", Guarantee.DURABLE)
        while syncs and stream.below(2):
            mark, offset = syncs.popleft()
            mark()
            held = [one for _, one in syncs if one is not None]
            expect("what a partition learns after a sync", told, [held] * (offset is not None), Guarantee.DURABLE)
            told.clear()
        held = [one for _, one in syncs if one is not None]
        expect("the list of the appends that wait for a sync", list(flushes.held), held, Guarantee.DURABLE)
