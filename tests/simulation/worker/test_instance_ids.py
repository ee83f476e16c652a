"""Static membership: a worker stops if another one has taken its `group_instance_id`, and only then.

A restart causes a rebalance only if the assignment no longer fits the topics.
"""

from __future__ import annotations

import asyncio

import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions

from support.sizes import size
from tautolog.testing import simulated
from tautolog.worker import Worker, WorkerError

pytestmark = pytest.mark.slow


class Pods:
    def __init__(self, world, cluster, guarantee="at-least-once"):
        self.handled, self.errors = [], {}
        self._world, self._bootstrap, self._guarantee = world, cluster.bootstrap, guarantee
        self._sender = Worker("web", bootstrap=cluster.bootstrap)

    def start(self, name, instance_id, topics=("orders",)):
        async def work():
            kafka = {"group_instance_id": instance_id}
            worker = Worker("shop", bootstrap=self._bootstrap, store="memory:", guarantee=self._guarantee, kafka=kafka)

            async def handle(order):
                self.handled.append(order.data)

            for topic in topics:
                worker.on(topic)(handle)

            try:
                await worker.run()
            except WorkerError as error:
                self.errors[name] = str(error)

        return self._world.host(name).run(work)

    async def send(self, numbers, topic="orders", partition=None):
        for number in numbers:
            await self._sender.send(topic, number, partition=partition)
            await asyncio.sleep(1)


@pytest.mark.parametrize("guarantee", size(["transactional"], ["at-least-once", "transactional"]))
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


@pytest.mark.quick("handler added")
@pytest.mark.parametrize("change", ["handler added", "handler removed", "partition added", "none"])
@simulated(seeds=1, faults=())
async def test_restart_causes_a_rebalance_only_if_the_assignment_is_outdated(world, change, caplog):
    caplog.set_level("INFO", "tautolog.worker")
    cluster = await world.kafka(1, {"orders": 1, "refunds": 2})
    pods, both = Pods(world, cluster), ("orders", "refunds")
    leader = pods.start("leader", "pod-1", both if change == "handler removed" else ("orders",))
    await asyncio.sleep(1)
    follower = pods.start("follower", "pod-2", both if change == "handler removed" else ("orders",))
    await asyncio.sleep(5)
    (follower if change == "handler added" else leader).kill()
    if change == "partition added":
        admin = AIOKafkaAdminClient(bootstrap_servers=cluster.bootstrap)
        await admin.start()
        await admin.create_partitions({"orders": NewPartitions(2)})
        await admin.close()
    if change == "handler added":
        pods.start("successor", "pod-2", both)
    else:
        pods.start("successor", "pod-1")
    await asyncio.sleep(5)
    partitions = [0] if change == "none" else [0, 1]
    for partition in partitions:
        await pods.send([partition], "refunds" if "handler" in change else "orders", partition)
    assert (pods.errors, pods.handled) == ({}, partitions)
    assert caplog.text.count("causes a rebalance") == (change != "none")
