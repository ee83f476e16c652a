"""Fetches and replication do not become slower unnoticed. The limits are about a fifth above the counts of calls."""

import pytest

from support.broker.small_broker import SmallBroker, batch, found
from support.calls import calls
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.leader.followers import Followers


def with_topic(partitions):
    broker = SmallBroker()
    broker.controller.add("orders", partitions)
    return broker


@pytest.mark.parametrize("batch_bytes", [1_000_000, 16_000])
def test_megabyte_for_a_consumer(batch_bytes):
    broker, count = with_topic(1), 1_000_000 // batch_bytes
    for _ in range(3 * count + 1):
        broker.produce("orders", batch(size=batch_bytes))
    wanted = {"partition_max_bytes": count * len(batch(size=batch_bytes))}

    def fetch(offset):
        assert found(broker.fetch([("orders", 0, offset, wanted)]))["orders", 0][2] == wanted["partition_max_bytes"]
        broker.wait(1)

    fetch(0)
    assert calls(lambda: fetch(count)) < 220


def test_each_small_batch_of_old_data():
    broker = with_topic(1)
    for _ in range(201):
        broker.produce("orders", batch())
    log = broker.replicas.get("orders", 0).log
    log.reader.read_checked(0, 1, 201, at_least_one=True)
    assert calls(lambda: log.reader.read_checked(1, 1 << 20, 201, at_least_one=True)) / 200 < 3
    assert log.reader.read_end == 201


def test_each_small_batch_of_a_backlog_is_looked_at_once():
    broker = with_topic(1)
    for _ in range(401):
        broker.produce("orders", batch())
    broker.replicas.get("orders", 0).log.local.roll(broker.now)
    broker.fetch([("orders", 0, 0, {"partition_max_bytes": 1})])
    assert calls(lambda: broker.fetch([("orders", 0, 1)])) / 400 < 3


def cost_of_a_record(partitions, consumers, *, session):
    """The calls for one record, for consumers that wait at the end of all partitions."""
    broker = with_topic(partitions)
    broker.produce("orders", batch())
    wanted, record = [("orders", index, int(not index)) for index in range(partitions)], batch()
    fields = {"session_id": broker.fetch(wanted, session_epoch=0).session_id, "session_epoch": 1} if session else {}

    def deliver():
        for _ in range(consumers):
            assert broker.fetch([] if session else wanted, max_wait_ms=500, **fields) is None
        broker.produce("orders", record)

    cost = calls(deliver)
    assert [found(answer)["orders", 0][2] for _, answer in broker.answers()] == [len(record)] * consumers
    return cost


@pytest.mark.parametrize(("session", "most"), [(True, 10), (False, 21)])
def test_each_idle_partition_of_a_waiting_fetch(session, most):
    few, many = (cost_of_a_record(partitions, 1, session=session) for partitions in (2, 102))
    assert (many - few) / 100 < most


def test_each_consumer_that_waits_for_the_same_record():
    few, many = (cost_of_a_record(1, consumers, session=False) for consumers in (2, 102))
    assert (many - few) / 100 < 120


@pytest.mark.parametrize(
    ("owner", "method", "batches", "most"),
    [
        (Followers, "fetch", 1, 115),
        (Followers, "fetch", 50, 120),
        (Fetcher, "_fetched", 1, 185),
        (Fetcher, "_fetched", 50, 1300),
    ],
)
def test_one_answer_to_a_follower(monkeypatch, owner, method, batches, most):
    world = ClusterWorld(1, brokers=2, default_replication_factor=2).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.produce(leader, "orders", 0, b"the first batch creates the files")
    world.run(50)
    follower = world.processes[3 - leader]
    follower.paused = True
    for _ in range(1 + batches):  # the first one ends the waiting fetch
        world.produce(leader, "orders", 0, bytes(16_000), acks=1)
    world.run(20)
    real, costs = getattr(owner, method), []

    def counted(*arguments):
        results = []
        costs.append(calls(lambda: results.append(real(*arguments))))
        return results[0]

    monkeypatch.setattr(owner, method, counted)
    follower.resume()
    world.run(50)
    assert follower.broker.replicas.get("orders", 0).log.end_offset == 2 + batches
    assert max(costs) < most
