"""Drives one node without a server. Effects wait for syncs by the rule of the server (`tautolog.net.durability`).

A server also syncs writes that no effect waits for. The stepper does not, so that a power cut shows each missing wait.

Here a sync takes no time. `support.nodes` has several nodes, whose syncs and calls take virtual time.
"""

from __future__ import annotations

from collections import deque

from tautolog.core.api import handler_of
from tautolog.core.node import Peer, Request, Synced
from tautolog.core.ports import Instant
from tautolog.core.runtime import Runtime
from tautolog.net.durability import Durability

WALL_MS = 1_700_000_000_000


class Counting:
    """Returns numbers and ids in order instead of random ones."""

    def __init__(self, first=1):
        self.given = first - 1

    def below(self, bound):
        self.given += 1
        return self.given % bound

    def uuid(self):
        self.given += 1
        return self.given.to_bytes(16, "big")


class NoDelays(Counting):
    """Each random number is 0."""

    def below(self, bound):
        return 0


class Stepper:
    """One run of a node on its disk. `instant()` is the time of the next step, and `always` means `--fsync always`."""

    def __init__(self, node, disk, instant, *, always=False):
        self.node = node
        self.disk = disk
        self.instant = instant
        self.on_step = lambda: None
        """Called after each step, before its effects leave the outbox."""
        self._durability = Durability(disk, self.sync_is_due, always=always)
        self._work = deque()
        self._released = []

    def step(self, act, *arguments):
        """Call `act(now, *arguments)` as one step of the node, and pass on its effects."""
        now = self.node.now = self.instant()
        act(now, *arguments)
        self.take_effects()

    def settle(self):
        """Sync until nothing waits for a sync. Return the effects that have left the node."""
        self.take_effects()
        while self._work:
            self._work.popleft()()
        released, self._released = self._released, []
        return released

    def take_effects(self):
        self.on_step()
        effects, self.node.outbox = self.node.outbox, []
        self._release([effect for effect in effects if not self._durability.hold(effect)])

    def _release(self, effects):
        """As in the server, `Synced` comes last."""
        for effect in effects:
            if type(effect) is not Synced:
                self.carry_out(effect)
        for effect in effects:
            if type(effect) is Synced:
                self.later(0, lambda mark=effect.mark: self.step(self.node.durable, mark))

    def sync_is_due(self, series):
        def begin():
            sync = self.begin_sync(series)
            self.later(0 if sync is None else self.sync_ms(), lambda: self.end_sync(series, sync))

        self.later(0, begin)

    def begin_sync(self, series):
        return series.begin()

    def end_sync(self, series, sync):
        if sync is not None:
            self.run_sync(sync)
        if self._durability.end(series, self._release):
            self.sync_is_due(series)

    def run_sync(self, sync):
        try:
            sync.run()
        finally:
            while not self.disk.end_sync(sync):
                pass

    # a subclass lets time pass, and delivers the effects

    def later(self, delay_ms, act):
        self._work.append(act)

    def sync_ms(self):
        return 0

    def carry_out(self, effect):
        self._released.append(effect)


class PartOfBroker(Runtime):
    """The base of a node with only some parts of a broker. A test calls them directly, and finds their effects in the outbox."""

    def __init__(self, storage, chance, now, without=()):
        super().__init__(storage, chance, frozenset(without))
        self.now = now
        self._stepper = Stepper(self, storage, lambda: self.now)

    @property
    def image(self):
        return self.metadata.image

    def handle(self, api, version, body, token, client_id, peer: Peer):
        """Call the handler of an API. Return its answer, or None if it comes later or never."""
        handler = handler_of(api)
        assert handler.lowest <= version <= handler.last, f"{api} {version}"
        return handler.handle(self, peer, Request(handler.key, version, client_id, body, token))

    def settle(self):
        """Sync until nothing waits for a sync."""
        self.outbox = self._stepper.settle()

    def ticks(self, milliseconds):
        """Advance the time and run the timers. Yield each time at which some were due."""
        self.settle()
        end = self.now.monotonic_ms + milliseconds
        while (deadline := self.next_wake()) is not None and deadline <= end:
            self._move_to(max(deadline, self.now.monotonic_ms))
            self.wake(self.now)
            self.settle()
            yield self.now.monotonic_ms
        self._move_to(end)

    def _move_to(self, monotonic_ms):
        self.now = Instant(monotonic_ms, self.now.wall_ms + monotonic_ms - self.now.monotonic_ms)
