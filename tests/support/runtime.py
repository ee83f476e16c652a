"""The runtime of a part of the broker that a test runs alone. It is the shipped `Runtime`, with a virtual clock and a simulated disk."""

from functools import partial

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import Call, Report, Synced
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim.disk import SimDisk
from tautolog.sim.scheduler import EPOCH_WALL_MS


class FakeRuntime(Runtime):
    """It has configs and empty metadata. `callee` plays the other nodes; if it returns None, the call never ends.

    `lines` collects what the part reports. An exception in a timer fails the test, although a broker would contain it.
    """

    def __init__(self, chance, settings, limits=SHIPPED):
        super().__init__(SimDisk(), chance, limits=limits)
        self.config = BrokerConfig({name: str(value) for name, value in settings.items()})
        self.metadata = Metadata()
        self.callee = lambda _call: None
        self.answer_ms = self.sync_ms = 1
        self.offset_ms = EPOCH_WALL_MS  # the time of day of the machine, minus its monotonic time
        self.now = self._instant(chance.pick([0, 1_000_000]))
        self.lines = []

    @property
    def now_ms(self):
        """The monotonic clock."""
        return self.now.monotonic_ms

    def run(self, duration_ms, until=lambda: False):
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

    def stand_still(self, duration_ms):
        """Let time pass without a step."""
        self.now = self.clock.read(self._instant(self.now_ms + duration_ms))

    def contain(self, what, error):
        raise error

    def _instant(self, now_ms):
        return Instant(now_ms, now_ms + self.offset_ms)

    def _carry_out(self):
        effects, self.outbox = self.outbox, []
        for effect in effects:
            if type(effect) is Call:
                self.after(self.answer_ms, partial(self._answer, effect))
            elif type(effect) is Synced:
                self.after(self.sync_ms, partial(self._sync, effect.mark))
            elif type(effect) is Report:
                self.lines.append(effect)
            else:
                self.outbox.append(effect)  # for the test

    def _answer(self, call):
        if (outcome := self.callee(call)) is not None:
            self._calls.pop(call.number)(outcome)

    def _sync(self, then):
        self.storage.sync_all()
        then()
