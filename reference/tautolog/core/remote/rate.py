"""Kafka's limits for the bytes that a broker copies to the object store, or reads from it, in a second (KIP-956).

Bytes count after they have passed, so an object of any size gets through, and the next one waits for longer.
"""

from __future__ import annotations

import math
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.runtime import Runtime

LOOK_AGAIN_MS: Final = 500
"""The longest time until a waiting caller notices a change of the configs."""


class RateLimit:
    """One direction on one broker. The names of its configs begin with `prefix`."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, prefix: str) -> None:
        self._runtime = runtime
        self._config = config
        self._prefix = prefix
        self._known_rate = 0
        self._used_until_ms = 0.0

    def wait_ms(self) -> int:
        """Return how long the caller waits before it asks again. 0 means that it may go on."""
        self._rate()
        return min(max(math.floor(self._used_until_ms) - self._runtime.now.monotonic_ms, 0), LOOK_AGAIN_MS)

    def count(self, size: int) -> None:
        """Count bytes that pass now. An idle limit saves the bytes of one window."""
        rate, number = self._rate(), self._config.get_int
        window_ms = 1000 * number(f"{self._prefix}.quota.window.size.seconds")
        window_ms *= number(f"{self._prefix}.quota.window.num")
        self._used_until_ms = max(self._used_until_ms, self._runtime.now.monotonic_ms - window_ms) + size * 1000 / rate

    def _rate(self) -> int:
        """A new rate starts a new count, so that a higher one helps at once."""
        rate = self._config.get_int(f"{self._prefix}.max.bytes.per.second")
        if rate != self._known_rate:
            self._known_rate, self._used_until_ms = rate, self._runtime.now.monotonic_ms
        return rate
