"""Replication throttles (KIP-73) in a cluster with simulated time."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.core.partition.leader import followers
from tautolog.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.sim import requests

pytestmark = pytest.mark.slow

BOTH_SIDES = pytest.mark.parametrize("side", ["leader", "follower"])


def cluster(topics, **settings):
    """Broker 1 leads each topic, which has 40 batches of about 1,000 bytes."""
    settings.setdefault("replica_fetch_response_max_bytes", 2000)  # a follower takes a whole answer before it waits
    world = ClusterWorld(1, min_insync_replicas=1, **settings).start()
    wanted = [CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, nodes)]) for name, nodes in topics.items()]
    world.ask(1, CreateTopicsRequest(wanted, 5000), 7)
    world.run(200)
    for name in topics:
        write(world, name, 40)
    return world


def write(world, topic, batches):
    goal = len(world.acknowledged.get((topic, 0), ())) + batches
    for _ in range(batches):
        world.produce(1, topic, 0, bytes(930))
    assert world.run(400, lambda: len(world.acknowledged.get((topic, 0), ())) == goal)


def configure(world, kind, name, config, value):
    answer = world.ask(1, requests.alter_configs(name, {config: value}, kind), 1)
    world.run(50)
    return answer.responses[0].error_code


def throttle(world, side, rate, *topics):
    assert not configure(world, Resource.BROKER, "", f"{side}.replication.throttled.rate", rate)
    for topic in topics:
        assert not configure(world, Resource.TOPIC, topic, f"{side}.replication.throttled.replicas", "*")


def move(world, topic, replicas):
    body = requests.reassign(topic, 0, replicas)
    assert not world.ask(1, body, 0).responses[0].partitions[0].error_code


def copied(world, topic, node_id=2):
    partition = world.processes[node_id].broker.replicas.get(topic, 0)
    return 0 if partition is None else partition.log.size_bytes


def has_moved(world, topic):
    return not world.processes[1].broker.image.partition(topic, 0).adding


@pytest.mark.parametrize(
    ("node", "rate", "replicas"),
    [
        ("1", "leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
        ("2", "follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
    ],
)
def test_move_keeps_to_the_rate(node, rate, replicas):
    world = cluster({"a": [1], "b": [1], "free": [1]})
    configure(world, Resource.BROKER, node, rate, "10000")
    for topic, listed in (("a", f"7:7, 00:{node}"), ("b", "*"), ("free", f"0:3,1:{node}")):
        configure(world, Resource.TOPIC, topic, replicas, listed)
    for topic in ("a", "b", "free"):
        move(world, topic, [1, 2])
    assert world.run(1000, lambda: has_moved(world, "free"))
    world.run(4000)
    assert 35_000 < copied(world, "a") + copied(world, "b") < 55_000
    assert min(copied(world, "a"), copied(world, "b")) > 12_000
    assert world.run(5000, lambda: has_moved(world, "a") and has_moved(world, "b"))


@BOTH_SIDES
def test_bytes_of_replicas_in_sync_count_for_one_window(side):
    world = cluster({"busy": [1, 2], "a": [1]}, replication_quota_window_num=2, replication_quota_window_size_seconds=2)
    throttle(world, side, "2000", "busy", "a")
    write(world, "busy", 40)  # the bytes of 20 s, and they do not wait
    move(world, "a", [1, 2])
    world.run(3500)
    assert not copied(world, "a")
    assert world.run(1500, lambda: copied(world, "a"))


@BOTH_SIDES
def test_batches_above_the_rate_pass_one_by_one_without_a_busy_loop(side, monkeypatch):
    world = cluster({"a": [1]})
    throttle(world, side, "500", "a")
    move(world, "a", [1, 2])
    world.run(500)
    move(world, "a", [2, 1])  # the leader expects the follower to ask for a partition that has changed
    fetches, fetch = [], followers.Followers.fetch
    monkeypatch.setattr(followers.Followers, "fetch", lambda *arguments: fetches.append(1) or fetch(*arguments))
    for _ in range(50):
        write(world, "a", 1)
        world.run(100)
    assert 2000 < copied(world, "a") < 5000
    assert len(fetches) < 25


@pytest.mark.quick("higher rate-leader")
@BOTH_SIDES
@pytest.mark.parametrize("change", ["higher rate", "no rate", "no list"])
def test_change_of_the_configs_ends_the_wait(side, change):
    world = cluster({"a": [1]})
    throttle(world, side, "0", "a")
    move(world, "a", [1, 2])
    assert not world.run(1000, lambda: has_moved(world, "a"))
    if change == "no list":
        configure(world, Resource.TOPIC, "a", f"{side}.replication.throttled.replicas", None)
    else:
        throttle(world, side, "1000000" if change == "higher rate" else None)
    assert world.run(1500, lambda: has_moved(world, "a"))


def test_followers_share_the_rate_of_their_leader():
    world = cluster({"a": [1]})
    throttle(world, "leader", "10000", "a")
    move(world, "a", [1, 2, 3])
    world.run(3000)
    assert [12_000 < copied(world, "a", node_id) < 18_000 for node_id in (2, 3)] == [True, True]


def test_rate_is_checked_and_shown_while_it_is_set():
    world, name = cluster({}), "leader.replication.throttled.rate"

    def shown():
        answer = world.ask(1, DescribeConfigsRequest([DescribeConfigsResource(Resource.BROKER, "1", [name])]), 4)
        return [(one.value, one.is_sensitive) for one in answer.results[0].configs]

    assert all(configure(world, Resource.BROKER, "1", name, value) for value in ("fast", "-1"))
    assert shown() == []
    configure(world, Resource.BROKER, "1", name, "10000")
    assert shown() == [("10000", False)]


def test_invalid_rate_of_an_older_release_is_no_throttle():
    world = cluster({"a": [1]})
    throttle(world, "leader", "1", "a")
    world.processes[1].broker.config.change(for_all={"leader.replication.throttled.rate": "10MB"}, for_this={})
    move(world, "a", [1, 2])
    assert world.run(1000, lambda: has_moved(world, "a"))
