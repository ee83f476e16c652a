"""Measures requests: their times by API, and their sizes by client. Writes a log line for a slow request.

The time of a request starts when it is decoded, and ends when its answer is encoded. It has three parts:

| part | the broker |
|---|---|
| local | handles the request, and serves nobody else |
| remote | waits for replicas, for the controller, for new records or for other members of a group |
| sync | has the answer, and waits for the disk |

A measurement adds about a tenth to the cost of a small request. So a busy connection passes only a random sample of its produce or
fetch requests through the meter. With `--slow-request-ms` all requests are measured, because none may be missed.

A broker has a meter only with `--metrics` or `--slow-request-ms`. The counters are plain numbers, because those of the Prometheus
library take a lock for each change. Their memory is limited, whichever ids the clients choose.

The sampling begins above `BUSY` requests in a second. A count can then miss the last `MOST_SKIPPED` requests of a connection.
"""

from __future__ import annotations

import logging
import math
import random
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable
from time import perf_counter
from typing import Final

from tautolog.core.runtime.node import ANONYMOUS, CONTROLLERS, Peer, Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages.api_keys import FETCH, NAMES

_log = logging.getLogger("tautolog.request")

BUCKETS_MS: Final = (0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000)
_BUCKETS_S: Final = tuple(bound / 1000 for bound in BUCKETS_MS)
BUSY: Final = 100
"""A connection is busy above this number of produce or fetch requests in a second."""
MOST_SKIPPED: Final = 1000
SKIPPED_S: Final = 0.5
"""A busy connection skips at most the requests of this time, at its last rate."""
MOST_CLIENTS: Final = 1000
LONGEST_ID: Final = 200
OTHERS: Final = "(others)"
"""The name of all clients beyond `MOST_CLIENTS`, and of those with a longer id than `LONGEST_ID`."""
MOST_LINES: Final = 10
"""The maximum number of log lines about slow requests in one second."""
_LONG_POLLS: Final = frozenset({"FetchConsumer", "FetchFollower", "ShareFetch", "JoinGroup", "SyncGroup"})
"""The requests that wait on purpose. The remote part of their time does not count as slow."""


class Times:
    """The histogram of one API. `counts` has a number for each bucket, and one for longer times."""

    __slots__ = ("counts", "name", "seconds")

    def __init__(self, name: str) -> None:
        self.name = name
        self.counts = [0] * (len(BUCKETS_MS) + 1)
        self.seconds = 0.0


class Client:
    """The totals of one client id. Bytes are the sizes of whole requests and answers."""

    __slots__ = ("bytes_in", "bytes_out", "requests")

    def __init__(self) -> None:
        self.requests = self.bytes_in = self.bytes_out = 0


class Sample:
    """Chooses the measured requests of one connection. The connection skips the next `skip` requests with this `key`."""

    __slots__ = ("_busy_until", "_last", "_weight", "key", "skip")

    def __init__(self) -> None:
        self.key = self.skip = 0
        self._weight = 1
        self._busy_until = self._last = 0.0

    def take(self, key: int, seconds: float) -> int:
        """Note that a request is measured, and return its weight.

        The request also counts for the requests that were skipped before it.
        """
        weight = self._weight
        if key != self.key and weight > 1:
            return 1
        self.key = key
        self._busy_until = min(max(self._busy_until, seconds) + weight / BUSY, seconds + 2)
        most = min(MOST_SKIPPED, math.ceil(SKIPPED_S * weight / max(seconds - self._last, 1e-6)))
        self._last = seconds
        self.skip = random.randrange(most) if self._busy_until > seconds + 1 else 0  # noqa: S311  # no secret
        self._weight = self.skip + 1
        return weight


class Meter:
    """Passes requests to `receive`, and measures them. A request is slow from `slow_ms` on.

    On the listeners in `with_login`, a peer counts as a client only after its login, or anybody could fill the table.
    """

    def __init__(
        self, receive: Callable[[Instant, Peer, Request], None], slow_ms: int | None, with_login: Collection[str] = ()
    ) -> None:
        self._with_login = with_login
        self._receive = receive
        self._slow_s = math.inf if slow_ms is None else slow_ms / 1000
        self._of_clients = {key: Times(name.title().replace("_", "")) for key, name in NAMES.items()}
        self._of_clients[FETCH] = Times("FetchConsumer")
        self._of_nodes = self._of_clients | {FETCH: Times("FetchFollower")}
        self._unlisted = Client()
        self._earlier: dict[str | None, int] = {}
        self._second = self._lines = self._left_out = 0
        self.times = [*self._of_clients.values(), self._of_nodes[FETCH]]
        self.clients: dict[str | None, Client] = {}

    def receive(self, now: Instant, peer: Peer, request: Request, size: int, sample: Sample) -> None:
        """Pass on a request of `size` bytes. Its token is an `OpenRequest`. Each request of a bundle counts with the time of the bundle."""
        began = perf_counter()
        self._receive(now, peer, request)
        local = perf_counter() - began
        weight = sample.take(request.key, began) if request.key <= FETCH and self._slow_s == math.inf else 1
        self._count(peer, request, size, weight, began, local)

    def receive_shared(self, now: Instant, peer: Peer, bundle: Request, parts: Iterable[tuple[Peer, Request]]) -> None:
        """Pass on a bundle of several connections. Each of its `parts` counts for its own client."""
        began = perf_counter()
        self._receive(now, peer, bundle)
        local = perf_counter() - began
        for sender, request in parts:
            self._count(sender, request, request.size, 1, began, local)

    def _count(self, peer: Peer, request: Request, size: int, weight: int, began: float, local: float) -> None:
        if peer.listener == CONTROLLERS:
            times, client = self._of_nodes[request.key], self._unlisted
        elif peer.listener in self._with_login and peer.principal == ANONYMOUS:
            times, client = self._of_clients[request.key], self._unlisted
        else:
            times = self._of_clients[request.key]
            client = self.clients.get(request.client_id) or self._client(request.client_id or "")
        requests = weight * (len(request.bundle) or 1)
        client.requests += requests
        client.bytes_in += weight * size
        chunks = request.token.answer_bytes
        timing = Timing(self, times, client, peer, request.client_id, began, local, weight, requests)
        if chunks is not None:
            self.finish(timing, began + local, sum(map(len, chunks)))
            return
        request.token.timing = timing
        if request.token.decided:
            timing.decided = began + local

    def finish(self, timing: Timing, ended: float, size: int) -> None:
        """Count a request that has its answer of `size` bytes."""
        total = ended - timing.began
        timing.times.counts[bisect_left(_BUCKETS_S, total)] += timing.requests
        timing.times.seconds += timing.requests * total
        timing.client.bytes_out += timing.weight * size
        if total >= self._slow_s:
            self._report(timing, ended)

    def forget_idle_clients(self) -> None:
        """Remove the clients that have sent no request since the last call."""
        self.clients = {name: one for name, one in self.clients.items() if one.requests != self._earlier.get(name)}
        self._earlier = {name: one.requests for name, one in self.clients.items()}

    def _client(self, name: str) -> Client:
        if name not in self.clients and (len(self.clients) >= MOST_CLIENTS or len(name) > LONGEST_ID):
            name = OTHERS
        return self.clients.setdefault(name, Client())

    def _report(self, timing: Timing, ended: float) -> None:
        name, total = timing.times.name, ended - timing.began
        sync = 0.0 if timing.decided is None else ended - timing.decided
        if name in _LONG_POLLS and timing.local + sync < self._slow_s:
            return
        if int(ended) != self._second:
            self._second, self._lines = int(ended), 0
        self._lines += 1
        if self._lines > MOST_LINES:
            self._left_out += 1
            return
        parts = {"total": total, "local": timing.local, "remote": max(0.0, total - timing.local - sync), "sync": sync}
        fields = {
            "request": name,
            "client_id": (timing.client_id or "")[:LONGEST_ID],
            "client_host": timing.peer.host.removeprefix("/"),
            **{f"{part}_ms": round(1000 * seconds, 1) for part, seconds in parts.items()},
            "not_logged": self._left_out,
        }
        text = (
            "slow request: %(request)s of %(client_id)r at %(client_host)s took %(total_ms)s ms "
            "(local %(local_ms)s, remote %(remote_ms)s, sync %(sync_ms)s)"
        )
        if self._left_out:
            text += "; %(not_logged)s earlier ones were not logged"
        self._left_out = 0
        _log.warning(text, fields)


class Timing:
    """The times of one request, in seconds. It does not keep the request, which has views of the receive buffer."""

    __slots__ = ("_meter", "began", "client", "client_id", "decided", "local", "peer", "requests", "times", "weight")

    def __init__(
        self,
        meter: Meter,
        times: Times,
        client: Client,
        peer: Peer,
        client_id: str | None,
        began: float,
        local: float,
        weight: int,
        requests: int,
    ) -> None:
        self._meter = meter
        self.times = times
        self.client = client
        self.peer = peer
        self.client_id = client_id
        self.began = began
        self.local = local
        self.weight = weight
        self.requests = requests
        self.decided: float | None = None

    def decide(self) -> None:
        """The answer waits for a sync from now on."""
        self.decided = perf_counter()

    def answer(self, size: int) -> None:
        """The answer is encoded, and has this size."""
        self._meter.finish(self, perf_counter(), size)
