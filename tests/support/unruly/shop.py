"""The application: workers whose handlers do what each message asks for."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from functools import partial

from tautolog.client.redriving import REDRIVEN
from tautolog.worker import Reject, Retry, Worker
from tautolog.worker.errors import NeedsOperatorError

from .ledger import ORDER_ID, Effect

TOPICS = ("orders", "refunds")
HOSTS = ("worker-1", "worker-2")
PASSING = ("slow", "hangs", "outlives", "fails after its effect", "asks for a retry")
"""These happen in the first run of a message."""
LASTING = ("rejects", "raises", "exits", "cancels itself")
"""These happen in each run, and so does `CRASHES`."""
CRASHES = "ends the process"
KAFKA = {"session_timeout_ms": 3000, "heartbeat_interval_ms": 500, "metadata_max_age_ms": 2000}


class Shop:
    """The workers of one run. They do not run while `closed` is set."""

    def __init__(self, world, choose, ledger, bootstrap, url):
        self.ledger = ledger
        self.effects = []
        """The effects that are neither in Redis nor in Kafka."""
        self.closed = False
        self.calm = False
        """No further handler hangs."""
        self.question = ""
        """Why a worker has last stopped for the operator."""
        self.latest = choose.random() < 0.25
        self.has_ids = {topic: ledger.guarantee != "transactional" and choose.random() < 0.9 for topic in TOPICS}
        self._world = world
        self._waiting = set()
        self._crashing = []
        self._settings = {
            "bootstrap": bootstrap,
            "store": url,
            "guarantee": ledger.guarantee,
            "concurrency": choose.choice([3, 16]),
            "in_flight": choose.choice([5, 10_000]),
            "stop_seconds": 1,
            "kafka": KAFKA | {"auto_offset_reset": "latest" if self.latest else "earliest"},
        }
        batches = choose.sample([None, choose.choice([3, 10])], 2)
        self._options = {
            topic: {"batch": batch, "retries": choose.choice([0, 2, 3, 3]), "first_delay": 0.1}
            for topic, batch in zip(TOPICS, batches, strict=True)
        }

    async def run(self):
        """Start the workers, and kill each one whose handler asks for it."""
        for host in HOSTS:
            self._world.host(host).run(partial(self._work, host))
        while True:
            if await self._world.until(lambda: self._crashing):
                self._world.host(self._crashing.pop()).restart()

    @contextlib.asynccontextmanager
    async def stopped(self):
        """Stop all workers, and start them after the block."""
        self.closed = True
        assert await self._world.until(lambda: len(self._waiting) == len(HOSTS)), "a worker does not stop"
        yield
        self.closed = False
        self._waiting.clear()

    async def _work(self, host):
        while True:
            while self.closed:
                self._waiting.add(host)
                await asyncio.sleep(0.1)
            worker = Worker("shop", **self._settings)
            handle = partial(self._handle, host, len(self.ledger.resets))
            for topic, options in self._options.items():
                worker.on(topic, id=_order_id if self.has_ids[topic] else None, **options)(handle)
            stopping = asyncio.create_task(self._stop_when_closed(worker))
            try:
                await worker.run()
            except NeedsOperatorError as error:
                self.question = str(error)
                raise
            if not stopping.done():  # SIGTERM
                return

    async def _stop_when_closed(self, worker):
        while not self.closed:  # noqa: ASYNC110  # an event cannot be shared by two hosts
            await asyncio.sleep(0.1)
        worker.stop()

    async def _handle(self, host, resets, given):
        await asyncio.sleep(0.02)
        for message in given if isinstance(given, list) else [given]:
            one = self.ledger.of(message)
            assert (message.key, message.value) == (one.key, one.value)
            conduct = one.conduct
            if conduct in PASSING:
                one.conduct = "behaves"
            await self._before_effect(host, one, conduct)
            effect = Effect(one.name, message.offset, REDRIVEN in dict(message.headers), resets)
            if self.ledger.guarantee == "transactional":
                message.transaction.send("effects", json.dumps(effect).encode())
            elif self.ledger.guarantee == "inbox":
                message.transaction.rpush("effects", json.dumps(effect))
            else:
                self.effects.append(effect)
            if conduct == "fails after its effect":
                one.guilty = True
                raise OSError(conduct)

    async def _before_effect(self, host, one, conduct):
        one.guilty |= conduct in {*LASTING, CRASHES, "asks for a retry"}
        match conduct:
            case "slow":
                await asyncio.sleep(1.5)
            case "hangs" if not self.calm:
                await asyncio.Event().wait()
            case "outlives" if not self.calm:
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
                await asyncio.sleep(2)
            case "asks for a retry":
                raise Retry(after=1)
            case "rejects":
                raise Reject("no such article")
            case "raises":
                raise ValueError("cake \ud83c\0" * 10)
            case "exits":
                sys.exit(0)
            case "cancels itself":
                asyncio.current_task().cancel()
                await asyncio.sleep(1)
            case "ends the process":
                self._crashing.append(host)
                await asyncio.Event().wait()


def _order_id(message):
    return dict(message.headers).get(ORDER_ID)
