"""A broker with an older data version never serves beside a current one, but its stopped cluster starts whole."""

from types import SimpleNamespace

import pytest

from support.broker.lone_controller import LoneController
from support.clusters.one_partition import OTHER, SESSION_MS, World
from tautolog.core import lifecycle
from tautolog.core.metadata import data_version
from tautolog.core.runtime.node import Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.broker_registration import Feature

CURRENT_FEATURES = lifecycle.own_features()


def features_of(version):
    """Release 0.1 names no version."""
    others = [feature for feature in CURRENT_FEATURES if feature.name != data_version.FEATURE]
    return others if version is None else [*others, Feature(data_version.FEATURE, 1, version)]


def old_cluster(monkeypatch):
    """A cluster with three records, all of whose nodes have data version 5. Later processes are current."""
    with monkeypatch.context() as old:
        old.setattr(lifecycle, "own_features", lambda: features_of(5))
        old.setattr(data_version, "OLDEST_PEER", 5)
        world = World()
        world.write(3)
    return world


def ways_out(world):
    return [line for line in world.reports if data_version.WAY_OUT in line]


@pytest.mark.parametrize("version", [None, 2, 5])
def test_controller_refuses_an_old_broker(version):
    cluster = LoneController({})
    assert cluster.register(1, features=features_of(version)) is ErrorCode.UNSUPPORTED_VERSION
    assert 1 not in cluster.image.brokers
    assert cluster.register(1, features=features_of(data_version.OLDEST_PEER)) == cluster.image.brokers[1].epoch


def test_running_old_brokers_are_fenced_and_named_once(monkeypatch):
    world = old_cluster(monkeypatch)
    world.kill(OTHER)
    world.restart(OTHER)
    world.run(2 * SESSION_MS)
    brokers = world.processes[OTHER].broker.image.brokers
    assert [node_id for node_id, broker in brokers.items() if not broker.fenced] == [OTHER]
    assert [sum(f"with broker {node_id}," in line for line in ways_out(world)) for node_id in (1, 2, 3)] == [1] * 3
    assert world.problems(OTHER) == [data_version.TOO_OLD] * 3
    world.kill(1, 2, 3)
    world.restart(1)
    assert world.problems(OTHER) == [data_version.TOO_OLD] * 2
    world.run(SESSION_MS)
    assert data_version.TOO_OLD not in world.problems(OTHER)


def test_broker_opens_no_log_beside_old_brokers_of_an_old_controller(monkeypatch):
    world = old_cluster(monkeypatch)
    monkeypatch.setattr("tautolog.core.controller.brokers.data_version", SimpleNamespace(is_too_old=lambda _: False))
    world.kill(3)
    world.processes[3].start()
    world.run(3 * SESSION_MS)
    assert (world.processes[3].ready, world.replica(3), sorted(world.state.isr)) == (False, None, [1, 2])
    (line,) = ways_out(world)
    assert "with broker 1 and broker 2 and broker 4," in line


def test_node_that_does_not_know_the_comparison_is_named():
    world = World()
    process = world.processes[1]
    peers, address = process.broker.peers, world.processes[OTHER].broker.node_endpoint
    peers._asking.add(address)
    process.step(lambda now: peers._answered(address, now.monotonic_ms, Failure(FailureKind.UNSUPPORTED)))
    world.run(100)
    assert (world.problems(1), len(ways_out(world))) == ([data_version.TOO_OLD], 1)


@pytest.mark.parametrize("power", [False, True], ids=["killed", "power cut"])
@pytest.mark.parametrize("order", [(1, 2, 3, OTHER), (OTHER, 3, 2, 1)])
def test_stopped_cluster_starts_one_node_after_the_other(order, power, monkeypatch):
    world = old_cluster(monkeypatch)
    for process in world.processes.values():
        process.disk.sync_all()
        process.power_off() if power else process.kill()
    for node_id in order:
        world.processes[node_id].start()
        world.run(2 * SESSION_MS)
    world.in_sync(1, 2, 3)
    world.write(1)
    assert [world.values(node_id) for node_id in (1, 2, 3)] == [[1, 2, 3, 4]] * 3
    assert not ways_out(world)
