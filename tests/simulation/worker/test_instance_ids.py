"""Static membership: a worker stops if another one has taken its `group_instance_id`, and only then."""

from __future__ import annotations

import asyncio

import pytest

from tautolog.testing import simulated
from tautolog.worker import Worker, WorkerError

pytestmark = pytest.mark.slow


class Pods:
    def __init__(self, world, cluster, guarantee="at-least-once"):
        self.handled, self.errors = [], {}
        self._world, self._bootstrap, self._guarantee = world, cluster.bootstrap, guarantee
        self._sender = Worker("web", bootstrap=cluster.bootstrap)

    def start(self, name, instance_id):
        async def work():
            kafka = {"group_instance_id": instance_id}
            worker = Worker("shop", bootstrap=self._bootstrap, store="memory:", guarantee=self._guarantee, kafka=kafka)

            @worker.on("orders")
            async def handle(order):
                self.handled.append(order.data)

            try:
                await worker.run()
            except WorkerError as error:
                self.errors[name] = str(error)

        return self._world.host(name).run(work)

    async def send(self, numbers):
        for number in numbers:
            await self._sender.send("orders", number)
            await asyncio.sleep(1)


@pytest.mark.parametrize("guarantee", ["at-least-once", "transactional"])
@simulated(seeds=1, faults=())
async def test_older_of_two_workers_with_one_id_stops(world, guarantee):
    pods = Pods(world, await world.kafka(1, {"orders": 1}), guarantee)
    pods.start("older", "pod-1")
    await pods.send(range(6))
    pods.start("newer", "pod-1")
    await pods.send(range(6, 25))
    assert list(pods.errors) == ["older"]
    assert "group_instance_id 'pod-1'" in pods.errors["older"]
    assert set(pods.handled) == set(range(25))
    assert [number for number in pods.handled if number >= 10] == list(range(10, 25))


@simulated(seeds=1, faults=())
async def test_worker_keeps_its_id_through_a_rebalance_and_an_expired_session(world):
    pods = Pods(world, await world.kafka(1, {"orders": 1}))
    first = pods.start("first", "pod-1")
    await pods.send(range(5))
    second = pods.start("second", "pod-2")
    await pods.send(range(5, 10))
    second.kill()
    first.pause()
    await asyncio.sleep(15)
    first.resume()
    await pods.send(range(10, 20))
    assert (pods.errors, set(pods.handled)) == ({}, set(range(20)))
