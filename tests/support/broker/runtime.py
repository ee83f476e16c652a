"""The runtime of a part of the broker that a test runs alone. It is the shipped `Runtime`, with a virtual clock and a simulated disk."""

from functools import partial

from support.broker.metadata import FEATURES
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import Endpoint, RegisterBrokerRecord
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.folders import folder_of
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import CONTROLLERS, Call, Durable, Left, Ready, Report, Synced
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim.disk import SimDisk
from tautolog.sim.scheduler import EPOCH_WALL_MS


class Channel:
    """The channel to the controller. `FakeRuntime.callee` gets its requests, as those to any other node."""

    def __init__(self, runtime):
        self._runtime = runtime

    def send(self, key, versions, body, then, *, timeout_ms=30_000, **_options):
        self._runtime.call(("controller", 0), "controller", key, versions, body, then, timeout_ms=timeout_ms)


class FakeRuntime(Runtime):
    """It has configs and empty metadata. `callee` plays the other nodes; if it returns None, the call never ends.

    `lines` collects what the part reports. An exception in a timer fails the test, although a broker would contain it.
    With `lazy`, it syncs records only if the part forces that, as with `--fsync never`.
    """

    def __init__(self, chance, settings, limits=SHIPPED, *, storage=None, lazy=False):
        super().__init__(SimDisk() if storage is None else storage, chance, limits=limits)
        self.config = BrokerConfig({name: str(value) for name, value in settings.items()})
        self.metadata = Metadata()
        self.controller = Channel(self)
        self.lazy = lazy
        self.callee = lambda _call: None
        self.answer_ms = self.sync_ms = 1
        self.offset_ms = EPOCH_WALL_MS  # the time of day of the machine, minus its monotonic time
        self.now = self._instant(chance.pick([0, 1_000_000]))
        self.lines = []
        self.played_errors = ()  # the exceptions with which a test plays a bug; only they are contained

    @property
    def now_ms(self):
        """The monotonic clock."""
        return self.now.monotonic_ms

    def register(self, node_id, broker_epoch=1):
        """Put a broker of this release into the metadata. Its port is its id."""
        endpoints = [Endpoint(CONTROLLERS, "node", node_id)]
        self.metadata.image.apply(RegisterBrokerRecord(node_id, bytes(16), broker_epoch, endpoints, FEATURES, None))

    def open_log(self, folder, config=None, **options):
        work = RecoveryWork(limits=self.limits)
        log = Log(self.storage, folder, config or LogConfig(), self.report, self.when_durable, work, **options)
        log.open(self.now)
        return log

    def open_partition(self, topic, topic_id, index, config=None):
        """The replica of node 1. It has no leader yet."""
        log = self.open_log(folder_of(topic, topic_id, index), config)
        return Partition(topic, topic_id, index, log, node_id=1, report=self.report)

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
        if not isinstance(error, self.played_errors):
            raise error

    def _instant(self, now_ms):
        return Instant(now_ms, now_ms + self.offset_ms)

    def _carry_out(self):
        effects, self.outbox = self.outbox, []
        for effect in effects:
            if type(effect) is Call:
                self.after(self.answer_ms, partial(self._answer, effect))
            elif type(effect) is Synced:
                if self.lazy and not (effect.forced and effect.after is Durable.DATA):
                    self.after(0, effect.mark)
                else:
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


class FakeNode(FakeRuntime):
    """A node for the shipped server, which then drives its time and its effects. A test adds `receive` and `disconnected`."""

    node_id = 1

    def start(self, now):
        self.now = now
        self.outbox.append(Ready())

    def leave(self, now):
        self.now = now
        self.outbox.append(Left())

    def stop(self, now):
        self.now = now
        self.storage.sync_all()
