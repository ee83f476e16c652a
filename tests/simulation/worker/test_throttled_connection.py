"""A broker that throttles reads no request for a while. The worker's connection waits for that, and does not time out."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from aiokafka import AIOKafkaProducer

from support.pairs.quotas import set_quotas
from tautolog.client.protocol import FETCH_BY_NAME, METADATA
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.sim import requests
from tautolog.testing import simulated
from tautolog.worker import settings
from tautolog.worker.connections.connection import Address, BrokerConnection

TIMEOUT = 2


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_requests_wait_for_the_end_of_the_throttling(world):
    cluster = await world.kafka(1, {"orders": 1})
    await set_quotas(cluster.bootstrap, "client-id", "team", consumer_byte_rate=100)
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        await producer.send_and_wait("orders", bytes(3000))
    host, _, port = cluster.bootstrap.rpartition(":")
    with contextlib.closing(
        BrokerConnection(Address(host, int(port)), settings.DEFAULTS | {"client_id": "team"})
    ) as one:

        async def fetch():
            _, answer = await one.ask(FETCH_BY_NAME, requests.fetch("orders", 0, limit=10_000), TIMEOUT)
            return answer.throttle_time_ms / 1000

        async def answered_at():
            await one.ask(METADATA, MetadataRequest([]), TIMEOUT)
            return world.now

        for queued in (False, True):  # the later requests begin after the throttled answer, or before it
            begin, throttled = world.now, asyncio.ensure_future(fetch())
            await (asyncio.sleep(0) if queued else throttled)
            ends = await asyncio.gather(answered_at(), answered_at())
            assert await throttled > 2 * TIMEOUT
            assert [round(end - begin - throttled.result()) for end in ends] == [0, 0]
