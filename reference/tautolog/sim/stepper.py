"""Drives one node without a server. Effects wait for syncs by the rule of the server (`tautolog.net.server.durability`).

A server also syncs writes that no effect waits for. The stepper does not, so that a power cut shows each missing wait.
Here a sync takes no time. A subclass can let time pass, and deliver the effects.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import Effect, Synced
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.timers import Action
from tautolog.net.server.durability import Durability, RunningSync, Series, SyncedStorage


class Stepper:
    """One run of a node on its disk. `instant()` is the time of the next step, and `always` means `--fsync always`."""

    def __init__(self, node: Any, disk: SyncedStorage, instant: Callable[[], Instant], *, always: bool = False) -> None:
        self.node = node
        self.disk = disk
        self.instant = instant
        self.on_step: Action = lambda: None
        """Called after each step, before its effects leave the outbox."""
        self._durability = Durability(disk, self.sync_is_due, always=always, limits=getattr(node, "limits", SHIPPED))
        self._work: deque[Action] = deque()
        self._released: list[Effect] = []

    def step(self, act: Callable[..., object], *arguments: Any) -> None:
        """Call `act(now, *arguments)` as one step of the node, and pass on its effects."""
        now = self.node.now = self.instant()
        act(now, *arguments)
        self.take_effects()

    def settle(self) -> list[Effect]:
        """Sync until nothing waits for a sync. Return the effects that have left the node."""
        self.take_effects()
        while self._work:
            self._work.popleft()()
        released, self._released = self._released, []
        return released

    def take_effects(self) -> None:
        """Empty the outbox. Carry out each effect now, or hold it until a sync covers it."""
        self.on_step()
        effects = list(self.node.outbox)
        self.node.outbox.clear()
        self._release([effect for effect in effects if not self._durability.hold(effect)])

    def _release(self, effects: list[Effect]) -> None:
        """As in the server, `Synced` comes last."""
        for effect in effects:
            if type(effect) is not Synced:
                self.carry_out(effect)
        for effect in effects:
            if type(effect) is Synced:
                self.later(0, partial(self._durable, effect.mark))

    def _durable(self, mark: Any) -> None:
        self.step(self.node.durable, mark)

    def sync_is_due(self, series: Series) -> None:
        """Begin the next sync of a series after this step."""

        def begin() -> None:
            sync = self.begin_sync(series)
            self.later(0 if sync is None else self.sync_ms(), lambda: self.end_sync(series, sync))

        self.later(0, begin)

    def begin_sync(self, series: Series) -> RunningSync | None:
        """Begin a sync. None means that it has nothing to do."""
        return series.begin()

    def end_sync(self, series: Series, sync: RunningSync | None) -> None:
        """End a sync, and release the effects that it covers."""
        if sync is not None:
            self.run_sync(sync)
        if self._durability.end(series, self._release):
            self.sync_is_due(series)

    def run_sync(self, sync: RunningSync) -> None:
        """Make the writes of a sync durable. Raises `SyncFailed`."""
        try:
            sync.run()
        finally:
            while not self.disk.end_sync(sync):
                pass

    # a subclass lets time pass, and delivers the effects

    def later(self, delay_ms: int, act: Action) -> None:  # noqa: ARG002  # a subclass needs it
        """Call `act` after this step."""
        self._work.append(act)

    def sync_ms(self) -> int:
        """The time of the next sync."""
        return 0

    def carry_out(self, effect: Effect) -> None:
        """An effect leaves the node."""
        self._released.append(effect)
