"""What the worker and the commands know about managed Kafkas, such as Event Hubs. This module does no I/O.

No request tells a client these limits. It can only infer them, and the response to some also has another meaning:

| the broker | may mean | or |
|---|---|---|
| returns POLICY_VIOLATION for a batch | Event Hubs is throttling | a gateway will never accept one of the records |
| closes the connection of a large request | the request is above its limit | the connection has failed |
| returns one of `REFUSES_COMPRESSION` | it accepts no compression, as Event Hubs Standard | |
| returns one of `REFUSES_CONFIG` for a new topic | it has a maximum retention | it refuses another config |

A writer repeats a batch after POLICY_VIOLATION, and gives a record up only if that refusal lasts. It then repeats each
further record of that topic for only half a second, so that many bad records do not cost 30 seconds each. This ends
when it has given up no record for 30 seconds.

A closed connection is no refusal, however often it recurs: a gateway without its brokers closes it, too, and Kafka may
have written the batch. So requests stay halved for five minutes, but no record is rejected, and an idempotent producer
splits no batch that it has sent. Only the user's `max_request_size` says that a record can never be written.

The other limits that vendors document need no inference:

* Event Hubs throttles more than 4 commits a second for a partition. A worker makes up to 5, and waits or repeats them.
* Event Hubs closes a connection that is idle for 240 s. A client replaces it after `IDLE_MS`.
* MSK Serverless allows 100 MB in a request and 55 MB in a fetch. A worker sends 16 MiB and fetches 50 MiB at most.
* MSK with IAM allows 4 new connections a second on its smallest brokers. A worker tries again after a second or two.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Final, NamedTuple

from tautolog.client.partition_queue import PartitionQueue
from tautolog.protocol.errors import ErrorCode

RETRY_SECONDS: Final = 30.0
"""How long a writer repeats a record whose refusal may pass."""
MIN_RETRY_SECONDS: Final = 0.5
"""How long a writer repeats each such record, even if its topic is known to refuse records for good."""
SAFE_REQUEST_BYTES: Final = 1_000_000
"""Each service accepts a request of this size. Event Hubs has the lowest limit, 1,046,528 bytes."""
SMALL_BYTES: Final = 16 << 10
"""No broker closes a connection because of the size of such a request."""
LIMIT_SECONDS: Final = 300.0
"""For this time, requests stay below a size at which a broker has closed the connection."""
IDLE_MS: Final = 30_000
"""A connection that was idle for longer is replaced. NATs and load balancers forget one without telling its ends, some
after a minute. The next request would wait for its whole timeout, which is longer than a session of a group."""
USED_LIFETIME: Final = 0.85
"""A login is used for this share of its lifetime, so that the last request arrives in time."""
REFUSES_COMPRESSION: Final = frozenset(
    {ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT}
)
"""The responses to a compressed batch that the cluster may accept without compression."""
REFUSES_CONFIG: Final = frozenset({ErrorCode.POLICY_VIOLATION, ErrorCode.INVALID_CONFIG})
"""The responses to a new topic that the cluster may accept with other configs. Only a text for people says which."""
MAX_RETENTIONS_MS: Final = tuple(days * 86_400_000 for days in (90, 7, 1))
"""The longest retention in each tier of Event Hubs. Many companies' policies also allow a week."""

Clock = Callable[[], float]
"""Returns a monotonic time in seconds."""


def with_shorter_retentions(configs: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the configs to try for a new topic, in this order: these, and then with each known maximum retention.

    >>> [configs["retention.ms"] for configs in with_shorter_retentions({"retention.ms": "-1"})]
    ['-1', '7776000000', '604800000', '86400000']
    >>> [configs["retention.ms"] for configs in with_shorter_retentions({"retention.ms": "604800000"})]
    ['604800000', '86400000']
    """
    yield dict(configs)
    wanted_ms = int(configs.get("retention.ms", 0))
    for max_ms in MAX_RETENTIONS_MS:
        if wanted_ms < 0 or max_ms < wanted_ms:
            yield {**configs, "retention.ms": str(max_ms)}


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

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._streaks: dict[Hashable, dict[str, _Streak]] = {}
        self._last_final: dict[str, float] = {}

    def note_accepted(self, writer: Hashable) -> None:
        self._streaks.pop(writer, None)

    def note_final(self, topic: str) -> None:
        self._last_final[topic] = self._clock()

    def has_lasted(self, writer: Hashable, topic: str, asked_at: float) -> bool:
        """Note a refusal. A pause ends with the request, at `asked_at`, because a throttled response can be late."""
        now = self._clock()
        streaks = self._streaks.setdefault(writer, {})
        streak = streaks.get(topic)
        if streak is None or asked_at - streak.last > RETRY_SECONDS:
            streak = _Streak(now, now)
        streaks[topic] = streak._replace(last=now)
        if now - streak.first >= RETRY_SECONDS:
            self.note_final(topic)
        return asked_at - self._last_final.get(topic, -math.inf) <= RETRY_SECONDS

    def is_final(self, queue: PartitionQueue, asked_at: float) -> bool:
        """Note a POLICY_VIOLATION, and decide whether it is like any other refusal of the queue's batch."""
        queue.violates_since = min(queue.violates_since, self._clock())
        if not self.has_lasted(queue, queue.topic, asked_at):
            return False
        if queue.can_split:
            return True
        if asked_at - queue.violates_since < MIN_RETRY_SECONDS:
            return False
        self.note_final(queue.topic)
        return True


class RequestLimit:
    """The size of Produce requests that a cluster is believed to accept. It is `configured` until one has failed."""

    def __init__(self, configured: float, clock: Clock) -> None:
        self._configured = self._lowered = configured
        self._clock = clock
        self._expires = -math.inf

    @property
    def max_bytes(self) -> float:
        """The limit for a request with several records."""
        return self._lowered if self._clock() < self._expires else self._configured

    def lower(self, failed_bytes: int) -> None:
        self._lowered = min(self.max_bytes, max(failed_bytes, SMALL_BYTES) / 2)
        self._expires = self._clock() + LIMIT_SECONDS
