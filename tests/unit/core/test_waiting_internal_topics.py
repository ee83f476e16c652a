"""A broker reports an internal topic that a client needs, while too few brokers are registered for it."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.topic_creation import WAITING_MS
from tautolog.net.monitor import health
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest


def waiting(world):
    return health.problems(world.processes[1].broker)["internal-topic-waits"]


@pytest.fixture
def world():
    world = ClusterWorld(0)
    for node_id in (1, 2):
        world.processes[node_id].start()
    assert world.run(20_000, lambda: world.processes[1].ready and world.processes[2].ready)
    assert not waiting(world)
    assert world.ask(1, FindCoordinatorRequest(coordinator_keys=["readers"]), 4).coordinators[0].error_code
    return world


def test_problem_ends_when_enough_brokers_have_registered(world):
    (problem,) = world.processes[1].broker.problems.now()
    assert "no group can work: it needs 3 brokers that take replicas, and the cluster has 2" in problem.text
    assert problem.advice.endswith("offsets.topic.replication.factor=2")
    world.processes[3].start()
    assert world.run(20_000, lambda: not waiting(world))


def test_problem_ends_when_no_client_has_asked_for_long(world):
    broker = world.processes[1].broker
    broker.now = broker.now._replace(monotonic_ms=broker.now.monotonic_ms + WAITING_MS - 1000)
    assert waiting(world)
    broker.now = broker.now._replace(monotonic_ms=broker.now.monotonic_ms + 2000)
    assert not waiting(world)
