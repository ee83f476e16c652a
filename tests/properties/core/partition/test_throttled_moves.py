"""New replicas are copied at the rate of their throttle, and nothing else waits for it."""

import pytest

from support.clusters.checked_cluster import CheckedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs import throttles
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.records.record import Record
from tautolog.sim import requests

BATCH_BYTES, BATCHES = 470, 14
FETCH_BYTES = 1000


def write(cluster, topic, index, value_bytes):
    began_ms = cluster.now_ms
    part = cluster.write(topic, index, [Record(0, cluster.instant().wall_ms, None, bytes(value_bytes))])
    assert part.error_code == 0
    assert cluster.now_ms - began_ms <= 100, "a write waits for the throttle"


def moving(cluster, topic):
    return [f"{topic} still moves" for state in cluster.image.topics[topic].partitions if state.adding]


@pytest.mark.quick("leader.replication.throttled.rate")
@pytest.mark.parametrize("side", [throttles.LEADER_RATE, throttles.FOLLOWER_RATE])
@drawn(size(2, 100))
def test_only_the_listed_new_replicas_keep_to_the_rate_and_they_take_turns(side, draws):
    """The topics `slow` and `free` get replicas on broker 3, and `live` has one there."""
    settings = {
        "replica.fetch.max.bytes": FETCH_BYTES,
        "replica.fetch.wait.max.ms": 200,  # a replica that has waited for the throttle also waits for the open fetch
        "replication.quota.window.num": 1,
    }
    cluster, rate = CheckedCluster(draws, (1, 2, 3), settings), draws.choose("bytes per second", [6000, 3000])
    cluster.draw_limits()
    cluster.start()
    leaders = [1, 1 if side == throttles.LEADER_RATE else draws.between(1, 2)]
    lists = {throttles.LEADER_REPLICAS: draws.pick(["*", f"0:1,1:{leaders[1]}"])}
    lists[throttles.FOLLOWER_REPLICAS] = draws.pick(["*", "0:3, 01:3"])
    cluster.create("live", [[1, 3]], draws.pick([{}, dict.fromkeys(lists, "*")]))
    cluster.create("slow", [[one] for one in leaders], lists)
    cluster.create("free", [[1]], draws.pick([{}, dict.fromkeys(lists, "0:2,1:3,1:1")]))
    for place in [("slow", 0), ("slow", 1), ("free", 0)] * BATCHES:
        write(cluster, *place, BATCH_BYTES - 70)
    cluster.admin(requests.alter_configs("", {side: rate}, Resource.BROKER))
    for index, leader in enumerate(leaders):
        cluster.admin(requests.reassign("slow", index, [leader, 3]))
    began_ms, total = cluster.now_ms, 2 * BATCHES * BATCH_BYTES
    cluster.admin(requests.reassign("free", 0, [1, 3]))
    cluster.wait(lambda: moving(cluster, "free"), 600)
    while moving(cluster, "slow"):
        write(cluster, "live", 0, 1)
        cluster.run(200)
        copied = [one.log.size_bytes for one in cluster.up[3].node.replicas.of_topic("slow")]
        seconds = (cluster.now_ms - began_ms) / 1000
        # An idle throttle has saved some bytes, and each fetch may exceed it by one part for each partition.
        assert min(0.7 * rate * (seconds - 1), total) <= sum(copied) <= rate * (seconds + 0.2) + 4 * FETCH_BYTES
        assert seconds <= 2 * total / rate + 3
        assert sum(copied) <= 0.7 * total or all(copied)
