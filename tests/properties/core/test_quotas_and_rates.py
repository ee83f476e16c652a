"""Each quota and each rate behaves as a bucket of tokens, and counts only the clients that it names."""

from collections import Counter

import pytest

from support.broker.runtime import FakeRuntime
from support.broker.token_bucket import Bucket
from support.draws import drawn
from support.sizes import size
from tautolog.core import quotas
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS
from tautolog.core.metadata.records import QuotaPart
from tautolog.core.partition import throttles
from tautolog.core.remote import rate
from tautolog.core.runtime.node import ITSELF, Mute, Peer
from tautolog.net.server.client_limits import ClientLimits

ABSENT = "-"
USERS, CLIENTS = ("ann", "bob"), ("app", "ann", "")
RATES = {quotas.PRODUCED: (700, 2000), quotas.CONSUMED: (700, 3000), quotas.REQUESTS: (10, 50)}


def pause_ms(draws):
    return draws.noise.below(draws.pick([1, 30, 400, 400, 3000, 20_000]))


class Clients:
    """Clients of several users share and exceed quotas that come and go."""

    def __init__(self, draws):
        self.draws = draws
        samples, seconds, mutation_samples = draws.between(2, 4), draws.between(1, 2), draws.between(1, 5)
        self.sample_ms, self.burst_ms = 1000 * seconds, 1000 * seconds * (samples - 1)
        self.mutation_ms = 3000 * mutation_samples
        settings = {"quota.window.num": samples, "quota.window.size.seconds": seconds}
        settings |= {"controller.quota.window.num": mutation_samples, "controller.quota.window.size.seconds": 3}
        draws.detail(str(settings))
        self.runtime = FakeRuntime(draws, settings)
        self.quotas = quotas.Quotas(self.runtime, self.runtime.metadata, self.runtime.config)
        self.given = {}
        self.buckets = {}

    def change(self):
        draws = self.draws
        name = draws.pick([*USERS, None, ABSENT]), draws.pick([*CLIENTS, None, ABSENT, ABSENT])
        for key, values in (*RATES.items(), (quotas.MUTATIONS, (2, 5))):
            if name == (ABSENT, ABSENT) or draws.below(3) == 2:
                self.given.pop((name, key), None)
            elif key != quotas.MUTATIONS or name[1] == ABSENT:
                self.given[name, key] = float(draws.pick(values))
        draws.step(
            f"user and client id {name} (None is the default) get { {key: value for (one, key), value in self.given.items() if one == name} }"
        )
        stored = self.runtime.metadata.image.quotas
        stored.clear()
        for ((user, client), key), value in self.given.items():
            parts = (QuotaPart(quotas.CLIENT_ID, client), QuotaPart(quotas.USER, user))
            stored.setdefault(tuple(one for one in parts if one[1] != ABSENT), {})[key] = value

    def bucket(self, key, user, client):
        """The order is that of Kafka's documentation. A default is a quota for each user or client id, and not one for all."""
        names = [(its_user, its_client) for its_user in (user, None, ABSENT) for its_client in (client, None, ABSENT)]
        for name in names:
            if (value := self.given.get((name, key))) is not None:
                sharers = key, name[0] != ABSENT and user, name[1] != ABSENT and f"client {client}", value
                per_second = value * 10 if key == quotas.REQUESTS else value
                window_ms = self.mutation_ms if key == quotas.MUTATIONS else self.burst_ms
                return self.buckets.setdefault(sharers, Bucket(self.runtime, per_second, window_ms))
        return None

    def bytes(self, peer, user, client):
        key, size = self.draws.pick([quotas.PRODUCED, quotas.CONSUMED]), self.draws.noise.below(2500)
        self.draws.detail(f"{size} bytes for {key}")
        bucket, room = self.bucket(key, user, client), self.quotas.room(key, peer, client)
        assert (room is not None) == (bucket is not None), f"whether {key} limits {user} with the client id {client!r}"
        if key == quotas.CONSUMED:
            assert self.quotas.most(peer, client) == (bucket and round(bucket.most)), "the size of the largest fetch"
        if bucket is not None and room is not None:
            assert room == pytest.approx(bucket.tokens, abs=1.001), f"the room of {user} in {key}"
            bucket.take(size)
        wait_ms = self.quotas.count(key, peer, client, size)
        assert wait_ms == pytest.approx(0 if bucket is None else max(bucket.debt_ms, 0), abs=1.001), (
            f"the wait of {user} for {key}"
        )
        assert self.runtime.outbox == [Mute(peer, wait_ms)] * bool(wait_ms), "the effect of a quota"
        self.runtime.outbox.clear()

    def time(self, peer, user, client):
        bucket, spent_ms = (
            self.bucket(quotas.REQUESTS, user, client),
            self.draws.choose("ms of request time", [0, 5, 80, 900]),
        )
        if bucket is not None:
            bucket.take(spent_ms, self.burst_ms + self.sample_ms)
        expected = 0 if bucket is None else min(max(bucket.debt_ms, 0), self.sample_ms)
        assert self.quotas.count_time(peer, client, spent_ms) == pytest.approx(expected, abs=1.001), (
            f"the wait of {user} for its request time"
        )

    def mutations(self, peer, user, client):
        bucket, partitions = (
            self.bucket(quotas.MUTATIONS, user, client),
            self.draws.choose("new partitions", range(1, 13)),
        )
        assert self.quotas.limits_mutations(peer) == (bucket is not None), f"whether the mutations of {user} count"
        if bucket is not None:
            wait_ms = self.quotas.count_mutations(peer, partitions)
            assert wait_ms == pytest.approx(max(bucket.debt_ms, 0), abs=1.001), f"the wait of {user} for its mutations"
            if not wait_ms:
                bucket.take(partitions)


@pytest.mark.slow
@drawn(size(10, 1500))
def test_connection_is_refused_exactly_at_a_limit(draws):
    """A connection is refused exactly if it exceeds a limit, and one that has ended or was refused counts nowhere."""
    of_address, of_listener, of_all, special = (draws.between(1, most) for most in (4, 6, 8, 5))
    settings = {
        "max.connections.per.ip": of_address,
        "max.connections.per.ip.overrides": f"10.0.0.1:{special}",
        "listener.name.outer.max.connections": of_listener,
        "max.connections": of_all,
        "quota.window.num": 2,
    }
    draws.detail(str(settings))
    runtime = FakeRuntime(draws, settings)
    runtime.quotas = quotas.Quotas(runtime, runtime.metadata, runtime.config)
    for address, per_second in ((None, 4.0), ("10.0.0.2", 1.0)):
        runtime.metadata.image.quotas[QuotaPart(quotas.IP, address),] = {quotas.CONNECTIONS: per_second}
    buckets = {f"/10.0.0.{last}": Bucket(runtime, 1 if last == 2 else 4, 1000) for last in (1, 2, 3)}
    limits, admitted = ClientLimits(runtime), []
    for number in range(50):
        peer = Peer(number, draws.pick(list(buckets)), draws.pick(["OUTER", "INNER"]))
        draws.step(f"at {runtime.now_ms} ms, {peer.host} connects to {peer.listener}")
        counts = Counter(name for one in admitted for name in (one.host, one.listener))
        fits = counts[peer.host] < (special if peer.host == "/10.0.0.1" else of_address) and len(admitted) < of_all
        fits = fits and (peer.listener != "OUTER" or counts["OUTER"] < of_listener)
        waits_ms, debt_ms = [], buckets[peer.host].debt_ms
        refusal, beyond_ms = limits.admit(runtime.now, peer, waits_ms.append), debt_ms - quotas.CONNECTION_WAIT_MS
        assert abs(beyond_ms) <= 0.001 or (refusal is None) == (fits and beyond_ms < 0), (
            f"{peer.host} is {refusal or 'admitted'}, beside {dict(counts)} with {settings}"
        )
        if refusal is None:
            assert sum(waits_ms) == pytest.approx(max(debt_ms, 0), abs=1.001), f"the wait of {peer.host}"
            admitted.append(peer)
            buckets[peer.host].take(1)
        else:
            limits.release(peer)
        if admitted and draws.below(5) < 2:
            limits.release(ended := admitted.pop(draws.below(len(admitted))))
            draws.step(f"a connection of {ended.host} to {ended.listener} ends")
        runtime.run(draws.below(120))


@pytest.mark.slow
@drawn(size(10, 1500))
def test_replication_and_uploads_keep_to_their_rates(draws):
    """The throttle of the replication, and the limit for the object store. A new rate begins a new count."""
    prefix, samples, seconds = "remote.log.manager.copy", draws.between(1, 3), draws.between(1, 2)
    settings = {f"{one}.quota.window.num": samples for one in (prefix, "replication")}
    settings |= {f"{one}.quota.window.size.seconds": seconds for one in (prefix, "replication")}
    runtime, window_ms, per_second = FakeRuntime(draws, settings), 1000 * samples * seconds, 0
    throttle = throttles.Throttle(
        runtime, runtime.metadata, runtime.config, FOLLOWER_RATE, FOLLOWER_REPLICAS, node_id=1
    )
    limit = rate.RateLimit(runtime, runtime.config, prefix)
    assert (throttle.wait_ms(), limit.wait_ms()) == (0, 0), "the wait without a rate"
    for number in range(60):
        if not number % 15:
            per_second = draws.pick([one for one in (900, 4000, 70_000) if one != per_second])
            draws.step(f"the rate is {per_second} bytes per second, in a window of {window_ms} ms")
            rates = dict.fromkeys([FOLLOWER_RATE, f"{prefix}.max.bytes.per.second"], str(per_second))
            runtime.config.change(for_all=rates, for_this={})
            copied = Bucket(runtime, per_second, window_ms, throttles.PORTION_MS)
            uploaded = Bucket(runtime, per_second, window_ms, 0)
        expected_ms = min(max(copied.debt_ms + throttles.PORTION_MS, 0), throttles.LOOK_AGAIN_MS)
        assert throttle.wait_ms() == pytest.approx(expected_ms, abs=1.001), "the wait of a throttled replica"
        assert throttle.free_bytes() == pytest.approx(max(copied.tokens, 0), abs=1.001), "the room of a throttle"
        assert limit.wait_ms() == pytest.approx(min(max(uploaded.debt_ms, 0), rate.LOOK_AGAIN_MS), abs=1.001), (
            "the wait of an upload"
        )
        size, in_sync = draws.noise.below(per_second * draws.pick([1, 1, 4, 30]) // 3), draws.below(3) == 0
        draws.step(f"at {runtime.now_ms} ms, {size} bytes" + " of a replica in sync" * in_sync)
        throttle.count(size, in_sync=in_sync)
        copied.take(size, window_ms if in_sync else 1e18)
        limit.count(size)
        uploaded.take(size)
        runtime.run(draws.pick([pause_ms(draws), max(int(copied.debt_ms) - draws.noise.below(400), 0)]))


@pytest.mark.slow
@drawn(size(12, 600))
def test_quota_counts_exactly_the_clients_that_it_names(draws):
    clients = Clients(draws)

    for number in range(60):
        if number < 8 or draws.happens(100_000):
            clients.change()
        user, client = draws.pick(USERS), draws.pick(CLIENTS)
        peer = Peer(draws.below(3), "/10.0.0.1", principal=f"User:{user}", forwarder=ITSELF)
        draws.step(f"at {clients.runtime.now_ms} ms, {user} with the client id {client!r}")
        for _ in range(draws.between(1, 3)):
            draws.pick([clients.bytes, clients.bytes, clients.time, clients.mutations])(peer, user, client)
        clients.runtime.run(pause_ms(draws) // 3)
