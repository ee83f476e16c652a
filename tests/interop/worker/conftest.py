"""Fixtures with every store: `memory:`, SQLite in a file, and real servers of PostgreSQL, Redis and Valkey."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack

import pytest
import redis

from support.servers import redis_server as server
from support.servers import redis_setups
from support.sizes import size
from tautolog.experiments.systems.kafka import ApacheKafka
from tautolog.worker.store.memory import MemoryStore
from tautolog.worker.store.postgresql.store import PostgresqlStore
from tautolog.worker.store.redis.store import RedisStore
from tautolog.worker.store.sqlite.store import SqliteStore


class Clock:
    """A clock that tests set."""

    def __init__(self):
        self.now = 1_800_000_000.0

    def __call__(self):
        return self.now


class Stores:
    """Stores of one kind with shared data, as for the workers of one group."""

    def __init__(self, kind, folder, redis, schema=None):
        self.kind = kind
        self.clock = Clock()
        self.path = str(folder / "state.db")
        self.memory = MemoryStore("group", self.clock)
        self.redis = redis
        self.schema = schema

    def another(self, group="group"):
        if self.kind == "sqlite":
            return SqliteStore(group, self.path, self.clock)
        if self.schema:
            return PostgresqlStore(group, self.schema.url)
        if self.redis:
            return RedisStore(group, self.redis.url)
        return self.memory if group == "group" else MemoryStore(group, self.clock)

    def after(self, seconds):
        """Move the clock."""
        self.clock.now += seconds
        # A server has a clock of its own: shorten what is left.
        for table in ("leases", "ids", "workers") if self.schema else ():
            self.schema.ask(f"UPDATE tautolog_{table} SET expires = expires - make_interval(secs => %s)", seconds)
        if self.redis:
            with self.redis.primary.client() as client:
                for key in client.scan_iter():
                    left = client.pttl(key)
                    if left > 0:
                        client.pexpire(key, int(left - seconds * 1000))


@pytest.fixture(scope="session")
def redis_server(tmp_path_factory):
    if server.find() is None:
        pytest.skip(server.MISSING)
    started = server.RedisServer(tmp_path_factory.mktemp("redis")).start()
    yield started
    started.stop()


@pytest.fixture
def empty_redis(redis_server):
    with redis.Redis(port=redis_server.port) as client:
        client.flushall()
    return redis_server


@pytest.fixture(scope="module")
def setups(tmp_path_factory):
    """A function that returns the empty servers of a kind. The tests of a module share them."""
    started = {}
    with ExitStack() as stack:

        def empty(kind):
            if kind not in started:
                started[kind] = stack.enter_context(redis_setups.running(kind, tmp_path_factory.mktemp(kind)))
            started[kind].primary.ask("FLUSHALL")
            return started[kind]

        yield empty


@pytest.fixture(
    params=[
        *("memory", "sqlite", "postgresql", "redis", "redis-sentinel", "redis-cluster", "valkey"),
        *size([], ["valkey-sentinel", "valkey-cluster"]),
    ]
)
def stores(request, tmp_path, setups):
    kind = request.param
    if kind == "postgresql":
        return Stores(kind, tmp_path, None, request.getfixturevalue("postgresql").schema())
    return Stores(kind, tmp_path, None if kind in {"memory", "sqlite"} else setups(kind))


@pytest.fixture
def run():
    """A function that runs coroutines. All calls use the same event loop."""
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture(scope="session")
def apache(tmp_path_factory):
    """A real Apache Kafka."""
    why = ApacheKafka.missing()
    if why is not None:
        pytest.skip(why)
    settings = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4"}
    with ApacheKafka(tmp_path_factory.mktemp("kafka"), settings=settings) as running:
        yield running.bootstrap


@pytest.fixture(params=["tautolog", pytest.param("apache", marks=pytest.mark.apache_kafka)])
def bootstrap(request):
    """The address of our broker, then of a broker of Apache Kafka."""
    return (
        request.getfixturevalue("apache") if request.param == "apache" else request.getfixturevalue("broker").bootstrap
    )
