"""A worker replaces its connections while its threads are busy, and while its tokens expire, fail or are refused."""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiokafka.abc import AbstractTokenProvider

from support.sizes import size
from tautolog.core.broker import Broker
from tautolog.core.runtime.node import Disconnect
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import SASL_AUTHENTICATE, SASL_HANDSHAKE
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from tautolog.protocol.messages.sasl_handshake import SaslHandshakeResponse
from tautolog.testing import simulated
from tautolog.worker import OAuthToken, SendError, Worker, WorkerError

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())
GUARANTEES = ["at-least-once", "transactional"]
guarantees = pytest.mark.parametrize("guarantee", size(GUARANTEES[1:], GUARANTEES))
outages = pytest.mark.parametrize("outage", size(["hangs"], ["hangs", "fails"]))
KINDS = ["tuple", "provider", "text", "async", "no expiry"]
IDLE = 5
"""After this time, a send needs a new connection."""
FEW_FETCHES = {"fetch_max_wait_ms": 2500}


class Shop:
    """A simulated broker has no SASL, so this class adds the logins. It also issues tokens, which are numbers."""

    def __init__(self, world, monkeypatch, lifetime=3600):
        self.world, self.lifetime = world, lifetime
        self.outage = None
        self.calls, self.expiries, self.revoked = 0, [], set()
        self.accepted, self.refused, self.messages = [], [], []
        self.refusal = "challenge"
        self.has_sessions = True
        self._sessions = {}
        receive = Broker.receive

        def with_logins(broker, now, sender, request):
            if request.key == SASL_HANDSHAKE:
                broker.reply(request.token, SaslHandshakeResponse(0, ["PLAIN", "OAUTHBEARER"]))
            elif request.key == SASL_AUTHENTICATE and (response := self._log_in(sender, request)):
                broker.reply(request.token, response)
            elif request.key == SASL_AUTHENTICATE or world.now > self._sessions.get(sender.connection, math.inf):
                broker.outbox.append(Disconnect(sender, ""))
            else:
                receive(broker, now, sender, request)

        monkeypatch.setattr(Broker, "receive", with_logins)

    def _log_in(self, sender, request):
        message = bytes(request.body.auth_bytes)
        if message.endswith(b"\0shop\0secret"):
            return SaslAuthenticateResponse(0)
        if message == b"\1":
            return SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, "invalid_token")
        self.messages.append(message)
        number = int(re.search(rb"Bearer (\d+)", message)[1])
        seconds = self.expiries[number] - time.time()
        if number in self.revoked or seconds <= 0:
            self.refused.append(number)
            self._sessions[sender.connection] = -math.inf
            return {
                "challenge": SaslAuthenticateResponse(0, None, b'{"status":"invalid_token"}'),
                "error": SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, "invalid_token"),
                "close": None,
            }[self.refusal]
        self.accepted.append(number)
        if not self.has_sessions:
            return SaslAuthenticateResponse(0)
        self._sessions[sender.connection] = self.world.now + seconds
        return SaslAuthenticateResponse(0, None, b"", math.ceil(seconds * 1000))

    def text(self):
        self.calls += 1
        if self.outage == "hangs":
            threading.Event().wait()
        if self.outage == "fails":
            raise ConnectionError("503")
        self.expiries.append(time.time() + self.lifetime)
        return str(len(self.expiries) - 1)

    def token(self, **more):
        return OAuthToken(self.text(), expires_at=time.time() + self.lifetime, **more)

    async def start(self):
        topics = {"orders": 1, "reports": 1, "invoices": 1}
        self.cluster = await self.world.kafka(1, topics, {"transaction.state.log.num.partitions": 1})
        self._web = Worker("web", bootstrap=self.cluster.bootstrap)
        return self

    def worker(self, provider, guarantee="at-least-once"):
        login = {"sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": provider}
        if provider is None:
            login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "shop", "sasl_plain_password": "secret"}
        kafka = {"security_protocol": "SASL_PLAINTEXT", "connections_max_idle_ms": 3000, **FEW_FETCHES, **login}
        worker = Worker("shop", bootstrap=self.cluster.bootstrap, store="memory:", guarantee=guarantee, kafka=kafka)

        @worker.on("orders")
        async def bill(order):
            await worker.send("invoices", order.value)

        return worker

    @contextlib.asynccontextmanager
    async def running(self, worker):
        """Run the worker from its first invoice on. Yield a function that returns whether a new order is billed."""
        invoices = []
        reader = Worker("reader", bootstrap=self.cluster.bootstrap, store="memory:", kafka=FEW_FETCHES)

        @reader.on("invoices")
        async def note(invoice):
            invoices.append(invoice.data)

        async def is_billed(seconds=8):
            number = self.world.now
            await self._web.send("orders", number)
            return await self.world.until(lambda: number in invoices, seconds)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(worker.run(lambda _: None))
            tasks.create_task(reader.run(lambda _: None))
            assert await is_billed(30)
            yield is_billed
            worker.stop()
            reader.stop()


@guarantees
@calm
async def test_busy_threads_of_handlers_delay_no_login(world, monkeypatch, guarantee):
    shop = await Shop(world, monkeypatch).start()
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1, "application"))
    worker, threads, finished = shop.worker(None, guarantee), [], threading.Event()

    @worker.on("reports")
    async def render(_):
        await asyncio.to_thread(lambda: (threads.append(threading.current_thread().name), finished.wait()))

    async with shop.running(worker) as is_billed:
        await worker.send("reports", 1)
        await asyncio.sleep(IDLE)
        was_billed = await is_billed()
        finished.set()
    assert was_billed
    assert threads == ["application_0"], "handlers keep the application's executor"


@guarantees
@outages
@calm
async def test_one_token_serves_all_connections_during_an_outage_of_its_server(world, monkeypatch, guarantee, outage):
    shop = await Shop(world, monkeypatch).start()
    async with shop.running(shop.worker(shop.token, guarantee)) as is_billed:
        shop.outage = outage
        await asyncio.sleep(IDLE)
        logins = len(shop.accepted)
        assert await is_billed()
        assert len(shop.accepted) > logins
    assert (shop.calls, set(shop.accepted)) == (1, {0})


@guarantees
@calm
async def test_sessions_outlive_several_tokens(world, monkeypatch, guarantee):
    shop = await Shop(world, monkeypatch, lifetime=10).start()
    began = world.now
    async with shop.running(shop.worker(shop.token, guarantee)) as is_billed:
        for _ in range(7):
            await asyncio.sleep(4)
            assert await is_billed()
    assert shop.refused == []
    assert 4 <= shop.calls <= (world.now - began) / 8 + 2
    calls = shop.calls
    await asyncio.sleep(20)
    assert shop.calls == calls, "a stopped worker renews no token"


@calm
async def test_connection_without_a_session_ends_before_its_token_if_there_is_a_later_one(world, monkeypatch):
    """Some such brokers deny each request after the token's expiry, and others never look at the token again."""
    shop = await Shop(world, monkeypatch, lifetime=20).start()
    shop.has_sessions = False
    worker = shop.worker(shop.token)

    async def send_for(seconds):
        for _ in range(seconds):
            await worker.send("invoices", 1)
            await asyncio.sleep(1)

    await worker.send("invoices", 1)
    await asyncio.sleep(10)
    await send_for(10)
    assert shop.accepted[-1] == 1
    shop.outage = "fails"
    logins = len(shop.accepted)
    await send_for(25)
    assert len(shop.accepted) == logins


@pytest.mark.quick("hangs")
@outages
@calm
async def test_idle_sender_renews_its_token_and_tries_again(world, monkeypatch, caplog, outage):
    shop = await Shop(world, monkeypatch, lifetime=100).start()
    worker = shop.worker(shop.token)
    await worker.send("invoices", 1)
    shop.outage = outage
    await asyncio.sleep(90)
    await worker.send("invoices", 2)
    assert 3 <= shop.calls <= 12
    assert "cannot get a token" in caplog.text
    shop.outage = None
    await asyncio.sleep(8)
    shop.outage = outage
    await asyncio.sleep(20)
    await worker.send("invoices", 3)
    assert (shop.accepted[-1], shop.refused) == (1, [])


@calm
async def test_refused_token_is_replaced_at_once_and_only_a_new_one_is_reported(world, monkeypatch, caplog):
    """At its start, a worker gives up after a refusal."""
    caplog.set_level("INFO", "tautolog.worker")
    shop = await Shop(world, monkeypatch).start()
    worker = shop.worker(shop.token)
    await worker.run(lambda _: worker.stop())
    for number, shop.refusal in enumerate(["close", "error", "challenge"]):
        shop.revoked = {number}
        await worker.run(lambda _: worker.stop())
    assert (shop.refused, shop.calls) == ([0, 1, 2], 4)
    assert "the broker at" not in caplog.text
    shop.revoked = range(100)
    with pytest.raises(WorkerError, match="does not accept the token"):
        await worker.run()
    assert shop.refused == [0, 1, 2, 3, 4]


@calm
async def test_transactional_producer_replaces_a_refused_token(world, monkeypatch):
    shop = await Shop(world, monkeypatch).start()
    worker = shop.worker(shop.token, "transactional")
    worker.kafka["connections_max_idle_ms"] = 15_000  # only the producer is idle for so long
    async with shop.running(worker) as is_billed:
        await asyncio.sleep(20)
        shop.revoked.add(0)
        assert await is_billed()
    assert (set(shop.refused), shop.accepted[-1]) == ({0}, 1)


@pytest.mark.quick
@calm
async def test_token_survives_a_refusal_while_no_other_is_available(world, monkeypatch):
    shop = await Shop(world, monkeypatch).start()
    worker = shop.worker(shop.token)
    await worker.send("invoices", 1)
    shop.revoked, shop.outage = {0}, "fails"
    await asyncio.sleep(IDLE)
    with pytest.raises(SendError, match=r"cannot get a token.*503"):
        await worker.send("invoices", 2)
    shop.revoked = set()
    await worker.send("invoices", 3)


@pytest.mark.parametrize("kind", size(KINDS[:2], KINDS))
@calm
async def test_token_without_an_expiry_is_new_for_each_connection_unless_that_fails(world, monkeypatch, kind):
    shop = await Shop(world, monkeypatch).start()

    class Provider(AbstractTokenProvider):
        async def token(self):
            return await asyncio.to_thread(shop.text)

        def extensions(self):
            return {"team_number": 7}  # more than RFC 7628 allows

    provider = {
        "text": shop.text,
        "tuple": lambda: (shop.text(), int(time.time() * 1000) + 900_000),
        "async": Provider().token,
        "provider": Provider(),
        "no expiry": lambda: OAuthToken(shop.text()),
    }[kind]
    async with shop.running(shop.worker(provider, "transactional")) as is_billed:
        assert len(set(shop.accepted)) == len(shop.accepted) > 3
        for shop.outage in ("fails", "hangs"):
            await asyncio.sleep(IDLE)
            assert await is_billed()
        await asyncio.sleep(IDLE)
        assert await is_billed(1), "only the first connection waits for a hung function"
    assert {b"\1team_number=7\1" in message for message in shop.messages} == {kind == "provider"}


@calm
async def test_function_that_keeps_hanging_takes_few_threads_and_is_called_again(world, monkeypatch):
    shop = await Shop(world, monkeypatch, lifetime=10).start()
    worker = shop.worker(shop.token)
    await worker.send("invoices", 1)
    shop.outage = "hangs"
    await asyncio.sleep(20)
    for _ in range(2):
        with pytest.raises(SendError):
            await worker.send("invoices", 2)
    assert shop.calls < 20
    shop.outage = None
    await worker.send("invoices", 3)


@calm
async def test_hung_async_function_frees_its_lock(world, monkeypatch):
    shop = await Shop(world, monkeypatch).start()
    lock, delays = asyncio.Lock(), [10_000]

    async def token():
        async with lock:
            await asyncio.sleep(delays.pop() if delays else 0)
            return shop.token()

    await shop.worker(token).send("invoices", 1)
