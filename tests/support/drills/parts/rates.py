"""The drills of the quotas and of the rates: each limit behaves as a bucket of tokens, and counts only the clients that it names."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Any, Final, TypeAlias

from support.drills.expecting import expect, expect_near, fail
from support.runtime import FakeRuntime
from tautolog.core import quotas
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS
from tautolog.core.metadata.records import QuotaPart
from tautolog.core.partition import throttles
from tautolog.core.remote import rate
from tautolog.core.runtime.node import ITSELF, Mute, Peer
from tautolog.net.server.client_limits import ClientLimits
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_ABSENT: Final = "-"
_Name: TypeAlias = tuple[str | None, str | None]
"""A user and a client id. None is the default."""
_USERS, _CLIENTS = ("ann", "bob"), ("app", "ann", "")
_RATES: Final = {quotas.PRODUCED: (700, 2000), quotas.CONSUMED: (700, 3000), quotas.REQUESTS: (10, 50)}

_near = partial(expect_near, guarantee=Guarantee.LIMITS)
_same = partial(expect, guarantee=Guarantee.LIMITS)


class Bucket:
    """It gains `per_second` tokens, up to those of `window_ms`. It may be overdrawn."""

    def __init__(self, runtime: FakeRuntime, per_second: float, window_ms: int, first_ms: int | None = None) -> None:
        self.per_ms = per_second / 1000
        self.most = window_ms * self.per_ms
        self._runtime, self._filled_ms = runtime, runtime.now_ms
        self._tokens = self.most if first_ms is None else first_ms * self.per_ms

    @property
    def tokens(self) -> float:
        """What it has now."""
        return min(self._tokens + (self._runtime.now_ms - self._filled_ms) * self.per_ms, self.most)

    @property
    def debt_ms(self) -> float:
        """The time until it has tokens again. It is negative if there are some."""
        return -self.tokens / self.per_ms

    def take(self, tokens: float, most_debt_ms: float = 1e18) -> None:
        """The limit of the debt forgives nothing that was there before."""
        before = self.tokens
        self._tokens = min(before, max(before - tokens, -most_debt_ms * self.per_ms))
        self._filled_ms = self._runtime.now_ms


def _pause_ms(stream: Stream) -> int:
    return stream.below(stream.pick([1, 30, 400, 400, 3000, 20_000]))


class QuotaDrill:
    """Clients of several users share and exceed quotas that come and go."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        samples, seconds, mutation_samples = stream.between(2, 4), stream.between(1, 2), stream.between(1, 5)
        self._sample_ms, self._burst_ms = 1000 * seconds, 1000 * seconds * (samples - 1)
        self._mutation_ms = 3000 * mutation_samples
        settings = {"quota.window.num": samples, "quota.window.size.seconds": seconds}
        settings |= {"controller.quota.window.num": mutation_samples, "controller.quota.window.size.seconds": 3}
        self._runtime = FakeRuntime(stream, settings)
        self._quotas = quotas.Quotas(self._runtime, self._runtime.metadata, self._runtime.config)
        self._given: dict[tuple[_Name, str], float] = {}
        self._buckets: dict[object, Bucket] = {}

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream = self._stream
        for number in range(150):
            if number < 8 or stream.happens(100_000):
                self._change()
            user, client = stream.pick(_USERS), stream.pick(_CLIENTS)
            peer = Peer(stream.below(3), "/10.0.0.1", principal=f"User:{user}", forwarder=ITSELF)
            for _ in range(stream.between(1, 3)):
                stream.pick([self._bytes, self._bytes, self._time, self._mutations])(peer, user, client)
            self._runtime.run(_pause_ms(stream) // 3)

    def _change(self) -> None:
        stream = self._stream
        name = stream.pick([*_USERS, None, _ABSENT]), stream.pick([*_CLIENTS, None, _ABSENT, _ABSENT])
        for key, values in (*_RATES.items(), (quotas.MUTATIONS, (2, 5))):
            if name == (_ABSENT, _ABSENT) or not stream.below(3):
                self._given.pop((name, key), None)
            elif key != quotas.MUTATIONS or name[1] == _ABSENT:
                self._given[name, key] = float(stream.pick(values))
        stored = self._runtime.metadata.image.quotas
        stored.clear()
        for ((user, client), key), value in self._given.items():
            parts = (QuotaPart(quotas.CLIENT_ID, client), QuotaPart(quotas.USER, user))
            stored.setdefault(tuple(one for one in parts if one[1] != _ABSENT), {})[key] = value

    def _bucket(self, key: str, user: str, client: str) -> Bucket | None:
        """The order is that of Kafka's documentation. A default is a quota for each user or client id, and not one for all."""
        names = [(its_user, its_client) for its_user in (user, None, _ABSENT) for its_client in (client, None, _ABSENT)]
        for name in names:
            if (value := self._given.get((name, key))) is not None:
                sharers = key, name[0] != _ABSENT and user, name[1] != _ABSENT and f"client {client}", value
                per_second = value * 10 if key == quotas.REQUESTS else value
                window_ms = self._mutation_ms if key == quotas.MUTATIONS else self._burst_ms
                return self._buckets.setdefault(sharers, Bucket(self._runtime, per_second, window_ms))
        return None

    def _bytes(self, peer: Peer, user: str, client: str) -> None:
        key, size = self._stream.pick([quotas.PRODUCED, quotas.CONSUMED]), self._stream.below(2500)
        bucket, room = self._bucket(key, user, client), self._quotas.room(key, peer, client)
        _same(f"whether {key} limits {user} with the client id {client!r}", room is not None, bucket is not None)
        if key == quotas.CONSUMED:
            _same("the size of the largest fetch", self._quotas.most(peer, client), bucket and round(bucket.most))
        if bucket is not None and room is not None:
            _near(f"the room of {user} in {key}", room, bucket.tokens)
            bucket.take(size)
        wait_ms = self._quotas.count(key, peer, client, size)
        _near(f"the wait of {user} for {key}", wait_ms, 0 if bucket is None else max(bucket.debt_ms, 0))
        _same("the effect of a quota", self._runtime.outbox, [Mute(peer, wait_ms)] * bool(wait_ms))
        self._runtime.outbox.clear()

    def _time(self, peer: Peer, user: str, client: str) -> None:
        bucket, spent_ms = self._bucket(quotas.REQUESTS, user, client), self._stream.pick([0, 5, 80, 900])
        if bucket is not None:
            bucket.take(spent_ms, self._burst_ms + self._sample_ms)
        expected = 0 if bucket is None else min(max(bucket.debt_ms, 0), self._sample_ms)
        _near(f"the wait of {user} for its request time", self._quotas.count_time(peer, client, spent_ms), expected)

    def _mutations(self, peer: Peer, user: str, client: str) -> None:
        bucket, partitions = self._bucket(quotas.MUTATIONS, user, client), self._stream.between(1, 12)
        _same(f"whether the mutations of {user} count", self._quotas.limits_mutations(peer), bucket is not None)
        if bucket is not None:
            wait_ms = self._quotas.count_mutations(peer, partitions)
            _near(f"the wait of {user} for its mutations", wait_ms, max(bucket.debt_ms, 0))
            if not wait_ms:
                bucket.take(partitions)


def drill_connection_limits(stream: Stream) -> None:
    """A connection is refused exactly if it exceeds a limit, and one that has ended or was refused counts nowhere."""
    of_address, of_listener, of_all, special = (stream.between(1, most) for most in (4, 6, 8, 5))
    settings = {
        "max.connections.per.ip": of_address,
        "max.connections.per.ip.overrides": f"10.0.0.1:{special}",
        "listener.name.outer.max.connections": of_listener,
        "max.connections": of_all,
        "quota.window.num": 2,
    }
    runtime: Any = FakeRuntime(stream, settings)
    runtime.quotas = quotas.Quotas(runtime, runtime.metadata, runtime.config)
    for address, per_second in ((None, 4.0), ("10.0.0.2", 1.0)):
        runtime.metadata.image.quotas[QuotaPart(quotas.IP, address),] = {quotas.CONNECTIONS: per_second}
    buckets = {f"/10.0.0.{last}": Bucket(runtime, 1 if last == 2 else 4, 1000) for last in (1, 2, 3)}
    limits, admitted = ClientLimits(runtime), list[Peer]()
    for number in range(80):
        peer = Peer(number, stream.pick(list(buckets)), stream.pick(["OUTER", "INNER"]))
        counts = Counter(name for one in admitted for name in (one.host, one.listener))
        fits = counts[peer.host] < (special if peer.host == "/10.0.0.1" else of_address) and len(admitted) < of_all
        fits = fits and (peer.listener != "OUTER" or counts["OUTER"] < of_listener)
        refusal, debt_ms = limits.admit(runtime.now, peer), buckets[peer.host].debt_ms
        if abs(debt_ms) > 0.001 and (refusal is None) != (fits and debt_ms < 0):
            fail(f"{peer.host} is {refusal or 'admitted'}, beside {dict(counts)} with {settings}", Guarantee.LIMITS)
        if refusal is None:
            admitted.append(peer)
            buckets[peer.host].take(1)
        else:
            limits.release(peer)
        if admitted and stream.below(5) < 2:
            limits.release(admitted.pop(stream.below(len(admitted))))
        runtime.run(stream.below(120))


def drill_rates(stream: Stream) -> None:
    """The throttle of the replication, and the limit for the object store. A new rate begins a new count."""
    prefix, samples, seconds = "remote.log.manager.copy", stream.between(1, 3), stream.between(1, 2)
    settings = {f"{one}.quota.window.num": samples for one in (prefix, "replication")}
    settings |= {f"{one}.quota.window.size.seconds": seconds for one in (prefix, "replication")}
    runtime, window_ms, per_second = FakeRuntime(stream, settings), 1000 * samples * seconds, 0
    throttle = throttles.Throttle(
        runtime, runtime.metadata, runtime.config, FOLLOWER_RATE, FOLLOWER_REPLICAS, node_id=1
    )
    limit = rate.RateLimit(runtime, runtime.config, prefix)
    _same("the wait without a rate", (throttle.wait_ms(), limit.wait_ms()), (0, 0))
    for number in range(120):
        if not number % 30:
            per_second = stream.pick([one for one in (900, 4000, 70_000) if one != per_second])
            rates = dict.fromkeys([FOLLOWER_RATE, f"{prefix}.max.bytes.per.second"], str(per_second))
            runtime.config.change(for_all=rates, for_this={})
            copied = Bucket(runtime, per_second, window_ms, throttles.PORTION_MS)
            uploaded = Bucket(runtime, per_second, window_ms, 0)
        expected_ms = min(max(copied.debt_ms + throttles.PORTION_MS, 0), throttles.LOOK_AGAIN_MS)
        _near("the wait of a throttled replica", throttle.wait_ms(), expected_ms)
        _near("the room of a throttle", throttle.free_bytes(), max(copied.tokens, 0))
        _near("the wait of an upload", limit.wait_ms(), min(max(uploaded.debt_ms, 0), rate.LOOK_AGAIN_MS))
        size, in_sync = stream.below(per_second * stream.pick([1, 1, 4, 30]) // 3), stream.below(3) == 0
        throttle.count(size, in_sync=in_sync)
        copied.take(size, window_ms if in_sync else 1e18)
        limit.count(size)
        uploaded.take(size)
        runtime.run(stream.pick([_pause_ms(stream), max(int(copied.debt_ms) - stream.below(400), 0)]))
