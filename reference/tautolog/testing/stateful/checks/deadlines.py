"""How long the test waits for the brokers to make progress."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.testing.stateful.clients.refusals import Refusals

_LEAST_EXTENDED_MS: Final = 30_000
"""Shorter timeouts are those of a test's own calls, which go on in the background. A longer one decides a verdict."""


class BrokerDeadline:
    """A timeout that stands still while a client is throttled, because a quota is not a lack of progress."""

    def __init__(self, timeout_ms: int, now_ms: Callable[[], int], refusals: Refusals) -> None:
        self._end_ms, self._now_ms, self._refusals = now_ms() + timeout_ms, now_ms, refusals
        self._throttled_before_ms = refusals.throttled_ms if timeout_ms >= _LEAST_EXTENDED_MS else None

    def left_ms(self) -> int:
        """The remaining time, which is negative after the deadline. Too much throttling ends the run at its next wait."""
        extra_ms = 0 if self._throttled_before_ms is None else self._refusals.throttled_ms - self._throttled_before_ms
        self._refusals.limit_throttle(extra_ms)
        return self._end_ms + extra_ms - self._now_ms()
