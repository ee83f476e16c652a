"""What a follower concludes from failed fetches: how long to wait for the next one, whether the leader is gone, and when to warn.

A dead connection delays all commits, so waiting the default 30 s of `replica.socket.timeout.ms` would be costly. Unless that config is
set, a follower reconnects after about 3 s without a byte. The leader may only be slow, so after such a timeout the full one applies, until
a response comes quickly again, or the leader restarts.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Source
from tautolog.core.runtime.node import Failure, FailureKind
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.topic_partition import TopicIdPartition

TIMEOUT: Final = "replica.socket.timeout.ms"
RESPONSE_MS: Final = 2500
"""The short timeout, on top of the time that the leader may let a fetch wait."""
FIRST_WARNING_MS: Final = 10_000
NEXT_WARNING_MS: Final = 60_000
GONE_MS: Final = 2000
"""How long a leader counts as gone after it has closed its connection. The controller usually elects another one sooner."""


class LeaderHealth:
    """The recent failures of one fetcher."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, leader_id: int) -> None:
        self._runtime = runtime
        self._leader_id = leader_id
        self._is_configured = any(
            TIMEOUT in layer for source, layer in config.all_layers() if source is not Source.DEFAULT
        )
        self._is_slow = False
        self._quick_until_ms = self._next_warning_ms = 0
        self.disconnected_ms: int | None = None
        self.stalled_since_ms: dict[TopicIdPartition | None, int] = {}
        """The time of the first failure in a row, for each partition and for the whole fetch (None)."""

    @property
    def gone(self) -> bool:
        """Whether the leader has just closed its connection, so that its process has probably ended."""
        return self.disconnected_ms is not None and self._runtime.now.monotonic_ms < self.disconnected_ms + GONE_MS

    def start_fetch(self, wait_ms: int, full_timeout_ms: int) -> int:
        """Return the timeout for a fetch that is sent now, and that the leader may hold for `wait_ms`."""
        self._quick_until_ms = self._runtime.now.monotonic_ms + wait_ms + RESPONSE_MS // 2
        return full_timeout_ms if self._is_slow or self._is_configured else min(full_timeout_ms, wait_ms + RESPONSE_MS)

    def responded(self, error_code: int) -> None:
        """A fetch has got a response."""
        self.disconnected_ms = None
        self._is_slow = self._is_slow and self._runtime.now.monotonic_ms > self._quick_until_ms
        if error_code:
            self.stalled(None, f"error {error_code}")
        elif self.stalled_since_ms:
            self.stalled_since_ms.pop(None, None)

    def failed(self, failure: Failure) -> None:
        """A fetch has got no response."""
        self._is_slow = failure.kind is FailureKind.TIMED_OUT
        self.stalled(None, failure.text or failure.kind.value)
        if self.disconnected_ms is None and failure.kind in {FailureKind.RESET, FailureKind.REFUSED}:
            self.disconnected_ms = self._runtime.now.monotonic_ms

    def restarted(self) -> None:
        """The leader is a new process, so a timeout of the last one does not show that it is slow."""
        self._is_slow = False

    def stalled(self, key: TopicIdPartition | None, reason: str) -> None:
        """Warn if the fetches, or those of one partition, have failed for some time."""
        now_ms = self._runtime.now.monotonic_ms
        stalled_ms = now_ms - self.stalled_since_ms.setdefault(key, now_ms)
        if stalled_ms >= FIRST_WARNING_MS and now_ms >= self._next_warning_ms:
            self._next_warning_ms = now_ms + NEXT_WARNING_MS
            text = f"replication from broker {self._leader_id} has made no progress for {stalled_ms // 1000} s"
            self._runtime.report("warning", f"{text}: {reason}")
