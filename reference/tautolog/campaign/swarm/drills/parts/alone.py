"""The environment of a part that runs without a broker."""

from __future__ import annotations

from collections.abc import Mapping

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.scheduler import EPOCH_WALL_MS


class Alone(Runtime):
    """A runtime with configs and empty metadata. An exception in a timer ends the drill."""

    def __init__(self, stream: Stream, settings: Mapping[str, object], limits: NodeLimits = SHIPPED) -> None:
        super().__init__(SimDisk(), stream, limits=limits)
        self.config = BrokerConfig({name: str(value) for name, value in settings.items()})
        self.metadata = Metadata()
        self.now = _instant(stream.pick([0, 1_000_000]))

    @property
    def now_ms(self) -> int:
        """The monotonic clock."""
        return self.now.monotonic_ms

    def run(self, duration_ms: int) -> None:
        """Let time pass."""
        end_ms = self.now_ms + duration_ms
        while (wake_ms := self.next_wake()) is not None and wake_ms <= end_ms:
            self.wake(_instant(max(wake_ms, self.now_ms)))
        self.now = _instant(end_ms)

    def contain(self, what: str, error: Exception) -> None:  # noqa: ARG002  # the traceback says it
        """See the class."""
        raise error


def _instant(now_ms: int) -> Instant:
    return Instant(now_ms, EPOCH_WALL_MS + now_ms)
