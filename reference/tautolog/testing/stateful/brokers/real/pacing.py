"""Slows down a client that gets no further.

A consumer fetches again at once, because it relies on the broker to wait for records. A broker that does not wait, or
that returns the same records each time, would get thousands of requests in a second, and its log would be useless.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from typing import Any, Final
from zlib import crc32

from tautolog.protocol.messages import api_keys as keys
from tautolog.testing.stateful.clients.entries import entries
from tautolog.testing.stateful.clients.error_log import errors_in

PAUSE_MS: Final = 100
"""Kafka's `retry.backoff.ms`."""
_FREE_REPETITIONS: Final = 3
_REMEMBERED: Final = 16
"""A client can also go round in a circle, such as from a reset of its position to OFFSET_OUT_OF_RANGE."""


class Pacing:
    """The latest fetched records and errors of one connection."""

    def __init__(self) -> None:
        self._latest: deque[tuple[Hashable, ...]] = deque(maxlen=_REMEMBERED)

    def min_latency_ms(self, key: int, response: Any) -> int:
        """How long after its request the client may get this response."""
        content: list[Hashable] = [error.code for error in errors_in(key, response) if not error.is_routine]
        if key in {keys.FETCH, keys.SHARE_FETCH}:
            content += [crc32(part.records or b"") for part in entries(response, "responses.partitions")]
        elif not content:  # a success, so the earlier errors of this API have led somewhere
            self._latest = deque((summary for summary in self._latest if summary[0] != key), _REMEMBERED)
            return 0
        self._latest.append(summary := (key, *content))
        return PAUSE_MS if self._latest.count(summary) > _FREE_REPETITIONS else 0
