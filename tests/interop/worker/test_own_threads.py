"""A worker reaches brokers and stores by their names while the application's threads are busy, and while DNS fails."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
import uvloop

from support.workers import QUICK, Environment, running, until
from tautolog.worker import SendError, Worker
from tautolog.worker.connections import tokens
from tautolog.worker.connections.own_threads import own_threads
from tautolog.worker.handling.attempt_threads import note_default_threads

loops = pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])


@contextlib.contextmanager
def busy_threads():
    loop, finished = asyncio.get_running_loop(), threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(1))
    loop.run_in_executor(None, finished.wait)
    try:
        yield
    finally:
        finished.set()


@pytest.mark.parametrize("kind", ["memory", "postgresql", "redis", "redis-sentinel"])
def test_worker_starts_works_and_stops_without_a_free_thread(broker, request, setups, kind):
    if kind == "memory":
        settings = {"guarantee": "transactional", "metrics": "127.0.0.1:0"}
    else:
        server = request.getfixturevalue("postgresql").schema() if kind == "postgresql" else setups(kind)
        settings = {"guarantee": "inbox", "store": server.url.replace("127.0.0.1", "localhost")}
    shop = Environment(broker.bootstrap)
    worker = shop.worker(bootstrap=broker.bootstrap.replace("127.0.0.1", "localhost"), **settings)

    @worker.on(shop.topic)
    async def count(message):
        for _ in range(1000 if kind == "redis" else 0):  # redis-py packs so many commands in a thread
            message.transaction.incr("orders")

    async def is_committed():
        return await shop.committed() == {0: 1}

    async def scenario():
        await shop.create()
        await shop.send((None, b"order"))
        with busy_threads():
            async with running(worker):
                await until(is_committed)

    asyncio.run(scenario())


class Dns:
    """Knows `kafka.test`, whose first address refuses connections."""

    def __init__(self, monkeypatch):
        self.failure, self.lookups, self.ended = None, 0, threading.Event()
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._getaddrinfo)
        monkeypatch.setattr("tautolog.worker.connections.own_threads.SLOW_SECONDS", 0.05)

    def _getaddrinfo(self, host, *arguments, **options):
        if host != "kafka.test":
            return self._real(host, *arguments, **options)
        self.lookups += 1
        if self.failure == "hangs":
            self.ended.wait()
        elif self.failure is not None:
            raise socket.gaierror(self.failure, "no address")
        return self._real("::1", *arguments, **options) + self._real("127.0.0.1", *arguments, **options)


@pytest.fixture
def dns(monkeypatch):
    dns = Dns(monkeypatch)
    yield dns
    dns.ended.set()


def send_twice(broker, dns, new_loop, failure, timeout_ms):
    """Each send has to connect to the bootstrap server, because it is the first one of its worker."""
    shop = Environment(broker.bootstrap)
    bootstrap = broker.bootstrap.replace("127.0.0.1", "kafka.test")
    first = Worker("web", bootstrap=bootstrap, kafka=QUICK)
    second = Worker("web", bootstrap=bootstrap, kafka=QUICK | {"request_timeout_ms": timeout_ms})

    async def scenario():
        await shop.create()
        await first.send(shop.topic, "before")
        dns.failure, dns.lookups = failure, 0
        await second.send(shop.topic, "after")

    with asyncio.Runner(loop_factory=new_loop) as runner:  # it would wait for a hung thread of the default executor
        runner.run(scenario())


@loops
@pytest.mark.parametrize("failure", [socket.EAI_AGAIN, "hangs"], ids=["fails", "hangs"])
def test_last_address_serves_during_an_outage_of_dns(broker, dns, new_loop, failure):
    send_twice(broker, dns, new_loop, failure, 20_000)
    assert dns.lookups


@loops
def test_deleted_name_loses_its_address(broker, dns, new_loop, monkeypatch):
    monkeypatch.setattr("tautolog.worker.connections.own_threads.SLOW_SECONDS", 60)
    with pytest.raises(SendError):
        send_twice(broker, dns, new_loop, socket.EAI_NONAME, 500)


def test_lookups_of_the_application_are_unchanged(broker, dns):
    async def scenario():
        shop, loop = Environment(broker.bootstrap), asyncio.get_running_loop()
        await shop.create()
        await Worker("web", bootstrap=broker.bootstrap).send(shop.topic, "order")
        await loop.getaddrinfo("kafka.test", 80)
        dns.failure = socket.EAI_AGAIN
        with pytest.raises(socket.gaierror):
            await loop.getaddrinfo("kafka.test", 80)

    asyncio.run(scenario())


async def own_lookup():
    with own_threads():
        return await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 80)


@loops
@pytest.mark.parametrize("target", [lambda loop: loop, type], ids=["loop", "class"])
@pytest.mark.parametrize("is_wrapped_before", [True, False], ids=["wrapped before", "wrapped meanwhile"])
def test_mock_of_the_application_holds_only_within_its_block(new_loop, target, is_wrapped_before):
    async def scenario():
        loop = asyncio.get_running_loop()
        # `mock` must see that our wrapper is async. It cannot see that of the method of an old uvloop.
        kind = None if inspect.iscoroutinefunction(loop.getaddrinfo) else mock.AsyncMock
        if is_wrapped_before:
            await own_lookup()
        with mock.patch.object(target(loop), "getaddrinfo", new_callable=kind, return_value=["mocked"]):
            await own_lookup()
            assert await loop.getaddrinfo("127.0.0.1", 80) == ["mocked"]
        assert await loop.getaddrinfo("127.0.0.1", 80) != ["mocked"]
        assert await own_lookup() != ["mocked"]

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(scenario())


@pytest.mark.quick
def test_resolver_of_the_application_may_return_a_future_and_adds_no_wrappers():
    async def scenario():
        loop = asyncio.get_running_loop()
        note_default_threads()
        run_in_executor = loop.run_in_executor
        loop.getaddrinfo = lambda *_: loop.run_in_executor(None, lambda: ["resolved"])
        with busy_threads():
            assert await own_lookup() == ["resolved"]
        assert loop.run_in_executor is run_in_executor

    asyncio.run(scenario())


def test_token_function_that_was_slow_once_serves_later_event_loops(monkeypatch):
    """A script may call `asyncio.run` for each record, and the end of a loop cancels the calls that are running."""
    monkeypatch.setattr(tokens, "SLOW_SECONDS", 0.05)
    results = [(0, "old"), (600, "late"), (0.001, "new")]

    async def token():
        seconds, text = results.pop(0)
        await asyncio.sleep(seconds)
        return text

    source = tokens.Tokens(mock.Mock(spec=["token"], token=token))
    assert [asyncio.run(source.get())[0].value for _ in range(2)] == ["old", "old"]
    monkeypatch.setattr(tokens, "SLOW_SECONDS", 60)
    assert asyncio.run(source.get())[0].value == "new"
