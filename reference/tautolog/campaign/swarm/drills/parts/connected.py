"""The environment of a part that runs without a broker, but calls other nodes and waits for syncs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from tautolog.campaign.swarm.drills.parts.alone import Alone
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Call, Outcome, Report, Synced
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.timers import Action
from tautolog.sim.choices import Stream


class Connected(Alone):
    """`callee` plays the other nodes. If it returns None, the call never ends."""

    def __init__(self, stream: Stream, settings: Mapping[str, object], limits: NodeLimits = SHIPPED) -> None:
        super().__init__(stream, settings, limits)
        self.callee: Callable[[Call], Outcome | None] = lambda _call: None
        self.answer_ms = self.sync_ms = 1
        self.offset_ms = self.now.wall_ms - self.now.monotonic_ms
        """The time of day of the machine, minus its monotonic time."""
        self.lines: list[Report] = []

    def run(self, duration_ms: int, until: Callable[[], object] = lambda: False) -> bool:  # type: ignore[override]  # it adds a condition
        """Let time pass, or stop after the step that makes a condition true. Return whether it is true."""
        end_ms = self.now_ms + duration_ms
        while not until():
            self._carry_out()
            wake_ms = self.next_wake()
            if wake_ms is None or wake_ms > end_ms:
                self.stand_still(end_ms - self.now_ms)
                return bool(until())
            self.wake(self._instant(max(wake_ms, self.now_ms)))
        return True

    def stand_still(self, duration_ms: int) -> None:
        """Let time pass without a step."""
        self.now = self.clock.read(self._instant(self.now_ms + duration_ms))

    def _instant(self, now_ms: int) -> Instant:
        return Instant(now_ms, now_ms + self.offset_ms)

    def _carry_out(self) -> None:
        effects, self.outbox = self.outbox, []
        for effect in effects:
            if type(effect) is Call:
                self.after(self.answer_ms, partial(self._answer, effect))
            elif type(effect) is Synced:
                self.after(self.sync_ms, partial(self._sync, effect.mark))
            elif type(effect) is Report:
                self.lines.append(effect)

    def _answer(self, call: Call) -> None:
        if (outcome := self.callee(call)) is not None:
            self._calls.pop(call.number)(outcome)

    def _sync(self, then: Action) -> None:
        self.storage.sync_all()
        then()
