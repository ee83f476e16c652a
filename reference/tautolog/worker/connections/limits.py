"""The limits of a broker that a client can only infer, because the response to them also has another meaning.

| the broker | may mean | or |
|---|---|---|
| returns POLICY_VIOLATION for a batch | Event Hubs is throttling | a gateway will never accept one of the records |
| closes the connection of a large request | the request is above its limit | the connection has failed |

A writer repeats a batch after POLICY_VIOLATION, and gives a record up only if that refusal lasts.

A closed connection is no refusal, however often it recurs: a gateway without its brokers closes it, too, and Kafka may
have written the batch. So later requests get smaller, but no record is rejected, and the idempotent producer splits no
batch that it has sent. Only the user's `max_request_size` says that a record can never be written.

The other limits that vendors document need no inference:

* Event Hubs throttles more than 4 commits a second for a partition. A worker makes up to 5, and waits or repeats them.
* Event Hubs closes a connection that is idle for 240 s. A worker replaces it after 30 s.
* MSK Serverless allows 100 MB in a request and 55 MB in a fetch. A worker sends 16 MiB and fetches 50 MiB at most.
* MSK with IAM allows 4 new connections a second on its smallest brokers. A worker tries again after a second or two.

After it has given up a record, the writer repeats each further record of that topic for only half a second, so that
many bad records do not cost 30 seconds each. This ends when it has given up no record for 30 seconds. After a closed
connection, requests stay halved for five minutes.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Hashable
from typing import NamedTuple

from aiokafka.errors import KafkaError

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.refusals import NoAnswerError

RETRY_SECONDS = 30.0
"""How long a writer repeats a record whose refusal may pass."""
MIN_RETRY_SECONDS = 0.5
"""How long a writer repeats each such record, even if its topic is known to refuse records for good."""
SMALL_BYTES = 16 << 10
"""No broker closes a connection because of the size of such a request."""
LIMIT_SECONDS = 300.0
"""For this time, requests stay below a size at which a broker has closed the connection."""
TOO_LARGE = "if the request is above the broker's limit, raise socket.request.max.bytes, or set max_request_size"


class _Streak(NamedTuple):
    """The times of the first and the last refusal in a row."""

    first: float
    last: float


class LastingRefusals:
    """Decides when a refusal that may pass has lasted. A `writer` has one write under way, as a partition's queue does.

    The first refusal has lasted after `RETRY_SECONDS` without an accepted write. The topic is then known to refuse
    records for good, so its further refusals share that wait, until none has been final for `RETRY_SECONDS`.

    That belief is wrong after a long throttle. So a writer still repeats each record for `MIN_RETRY_SECONDS`, and only
    a record that it then gives up renews the belief.
    """

    def __init__(self) -> None:
        self._streaks: dict[Hashable, dict[str, _Streak]] = {}
        self._last_final: dict[str, float] = {}

    def note_accepted(self, writer: Hashable) -> None:
        self._streaks.pop(writer, None)

    def note_final(self, topic: str) -> None:
        self._last_final[topic] = asyncio.get_running_loop().time()

    def has_lasted(self, writer: Hashable, topic: str, asked_at: float) -> bool:
        """Note a refusal. A pause ends with the request, at `asked_at`, because a throttled response can be late."""
        now = asyncio.get_running_loop().time()
        streaks = self._streaks.setdefault(writer, {})
        streak = streaks.get(topic)
        if streak is None or asked_at - streak.last > RETRY_SECONDS:
            streak = _Streak(now, now)
        streaks[topic] = streak._replace(last=now)
        if now - streak.first >= RETRY_SECONDS:
            self.note_final(topic)
        return asked_at - self._last_final.get(topic, -math.inf) <= RETRY_SECONDS


class RequestLimit:
    """The size of Produce requests that a cluster is believed to accept. It is `configured` until one has failed."""

    def __init__(self, configured: float) -> None:
        self._configured = self._lowered = configured
        self._expires = -math.inf

    @property
    def max_bytes(self) -> float:
        """The limit for a request with several records."""
        return self._lowered if asyncio.get_running_loop().time() < self._expires else self._configured

    def lower(self, failed_bytes: int) -> None:
        self._lowered = min(self.max_bytes, max(failed_bytes, SMALL_BYTES) / 2)
        self._expires = asyncio.get_running_loop().time() + LIMIT_SECONDS


async def may_be_too_large(cluster: KnownCluster, node: int, size: int, error: KafkaError) -> bool:
    """Whether the broker may have closed the connection because a request of this size is above its limit.

    A broker gives no reason for that, but it then responds to a small request at once.
    """
    was_closed = isinstance(error, NoAnswerError) and isinstance(error.__cause__, EOFError | ConnectionError)
    if size <= SMALL_BYTES or not was_closed:
        return False
    try:
        await cluster.refresh(node)
    except KafkaError:
        return False
    return True
