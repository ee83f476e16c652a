"""What time and the network do to the connections of a worker."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter

import pytest

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import HEARTBEAT, JOIN_GROUP
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.group.member import Member

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())


class Nat:
    """Forgets a connection that was idle for a minute, or that carries the next request with the key `drops_next`."""

    def __init__(self, world):
        self.drops_next = None
        self.requests, self.dropped = Counter(), []
        self._world, self._used = world, {}
        world._world.network.observers.append(self._forward)

    def _forward(self, pipe, data):
        now, key = self._world.now, int.from_bytes(data[4:6])
        if pipe.link.source == "test":
            self.requests[key] += 1
            if now - self._used.get(pipe, now) > 60 or key == self.drops_next:
                pipe.stalled, self.drops_next = True, None
                self.dropped.append(key)
            self._used[pipe] = now


@contextlib.asynccontextmanager
async def copying(cluster, group, topic, **options):
    """Run a worker, and yield a list that gets its messages."""
    worker, handled = Worker(group, bootstrap=cluster.bootstrap, store="memory:", **options), []

    @worker.on(topic)
    async def copy(message):
        await worker.send("copies", message.value)
        handled.append(message.data)

    ready = asyncio.Event()
    running = asyncio.create_task(worker.run(lambda _: ready.set()))
    await ready.wait()
    yield handled
    worker.stop()
    await running


@calm
async def test_forgotten_connections_cost_no_request_and_no_rebalance(world):
    cluster = await world.kafka(1, {"orders": 1, "copies": 1}, {"transaction.state.log.num.partitions": 1})
    nat, web = Nat(world), Worker("web", bootstrap=cluster.bootstrap)
    async with (
        copying(cluster, "plain", "orders") as plain,
        copying(cluster, "transactional", "orders", guarantee="transactional") as transactional,
    ):
        joins = nat.requests[JOIN_GROUP]
        for number in range(2):
            await web.send("orders", number)
            await asyncio.sleep(70)
        assert (plain, transactional, nat.dropped) == ([0, 1], [0, 1], [])
        nat.drops_next = HEARTBEAT
        await asyncio.sleep(60)
        assert (nat.dropped, nat.requests[JOIN_GROUP]) == ([HEARTBEAT], joins)


@calm
async def test_topic_of_another_member_is_assigned_soon_after_an_error_in_its_metadata(world, monkeypatch):
    cluster = await world.kafka(1, {"orders": 1, "refunds": 1, "copies": 1})
    describe, errors = Member._describe, [ErrorCode.LEADER_NOT_AVAILABLE]

    async def fail_once(member, names):
        metadata = await describe(member, names)
        if errors and names == ["orders", "refunds"]:
            (topic,) = (topic for topic in metadata.topics if topic.name == "refunds")
            topic.error_code, topic.partitions = errors.pop(), []
        return metadata

    monkeypatch.setattr(Member, "_describe", fail_once)
    await Worker("web", bootstrap=cluster.bootstrap).send("refunds", 1)
    async with copying(cluster, "shop", "orders"), copying(cluster, "shop", "refunds") as refunds:
        assert await world.until(lambda: refunds, 30)
    assert not errors
