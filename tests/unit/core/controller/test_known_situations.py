"""Situations in which the controller of Apache Kafka was once wrong, and their relatives."""

import pytest

from support.clusters.operated_cluster import TOPIC, OperatedCluster
from tautolog.core.configs.definitions import Resource
from tautolog.core.lifecycle import own_features
from tautolog.core.metadata import features
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import incremental_alter_configs as configs
from tautolog.protocol.messages.alter_replica_log_dirs import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, Feature, Listener
from tautolog.sim.stepped.cluster import directory_id

pytestmark = pytest.mark.slow


def cluster(replicas=(2, 3, 4), brokers=4, **settings):
    world = OperatedCluster(brokers, **settings)
    assert world.place(list(replicas)) == 0
    world.write(b"first")
    return world


def register(world, node_id, levels):
    """Register a process with these feature levels at a new address, and return the error code."""
    controller, answers = world.controller(), []
    listeners = [Listener(CONTROLLERS, "elsewhere", 2, 0)]
    supported = [Feature(name, *both) for name, both in levels.items()]
    supported += [feature for feature in own_features() if feature.name not in features.SUPPORTED]
    body = BrokerRegistrationRequest(
        node_id, "cluster", b"the next process", listeners, supported, log_dirs=[directory_id(node_id)]
    )
    controller.request(body, 4, answers.append, peer=Peer(99, "/host", CONTROLLERS))
    assert world.run(100, lambda: answers)
    return answers[0].error_code


def test_partitions_of_a_topic_get_the_same_number_of_replicas():
    world = cluster((2, 3))
    assert world.place([1], [1, 2], name="uneven") == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert world.add_partition([1]) == world.add_partition([1, 2, 3]) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert world.add_partition([1, 2]) == 0


@pytest.mark.parametrize("replicas", [None, [1, 2]])
def test_new_partition_does_not_count_the_replicas_that_a_move_removes(replicas):
    world = cluster((2, 3))
    world.stop(4)
    assert world.reassign([2, 4]) == 0
    assert world.add_partition(replicas) == 0
    assert len(world.image.partition(TOPIC, 1).replicas) == 2


@pytest.mark.quick
def test_log_directory_of_a_replica_on_another_broker_is_not_available():
    world = cluster((2, 3))
    directory = AlterReplicaLogDir(
        world.processes[1].broker.config.data_directory, [AlterReplicaLogDirTopic(TOPIC, [0, 1])]
    )
    results = world.ask(1, AlterReplicaLogDirsRequest([directory]), 2).results[0].partitions
    assert [one.error_code for one in results] == [
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]


@pytest.mark.parametrize(
    ("kind", "name"), [(Resource.TOPIC, "segment.ms"), (Resource.CLIENT_METRICS, "interval.ms")], ids=str
)
def test_stored_config_that_no_longer_exists_blocks_no_change(kind, name):
    """KAFKA-19851."""
    world = cluster()
    controller = world.controller()
    controller.step(lambda _: controller.broker.controller.write([ConfigRecord(kind, TOPIC, "former.name", "1")]))
    assert world.configure({name: "100000"}, kind) == 0
    assert world.configure({"former.name": "2"}, kind) != 0
    assert world.configure({"former.name": None}, kind) == 0


@pytest.mark.parametrize(("added", "removed"), [("compact,delete", "delete"), ("compact, delete", " delete ")])
def test_several_items_are_added_to_a_list_and_one_is_removed(added, removed):
    """KAFKA-13862. With a space in the list, the topic would go on deleting records."""
    world = cluster()
    for operation, value in (2, added), (3, removed):
        resource = configs.AlterConfigsResource(2, TOPIC, [configs.AlterableConfig("cleanup.policy", operation, value)])
        assert world.ask(1, configs.IncrementalAlterConfigsRequest([resource]), 1).responses[0].error_code == 0
    assert world.image.topics[TOPIC].configs == {"cleanup.policy": "compact"}


@pytest.mark.parametrize(("stopped", "error"), [(True, 0), (False, ErrorCode.DUPLICATE_BROKER_REGISTRATION)])
def test_broker_that_has_shut_down_registers_at_once_from_another_address(stopped, error):
    """KAFKA-19047. The old address answers nothing, so only the session timeout would fence the broker."""
    world = cluster()
    if stopped:
        left = world.leave(2)
        assert world.run(500, lambda: left)
    world.processes[2].paused = True
    assert register(world, 2, features.SUPPORTED) == error


@pytest.mark.parametrize("levels", [{}, features.SUPPORTED | {"share.version": (0, 1)}], ids=["unknown", "too low"])
def test_broker_that_lacks_a_feature_level_of_the_cluster_is_refused(levels):
    """KAFKA-17305."""
    world = cluster()
    assert register(world, 5, levels) == ErrorCode.UNSUPPORTED_VERSION
    assert register(world, 5, features.SUPPORTED) == 0


def test_controller_that_stood_still_fences_only_the_silent_broker():
    """KAFKA-17793. The heartbeats of the others wait in their connections."""
    world = cluster()
    controller = world.controller()
    controller.paused = world.processes[4].paused = True
    world.run(5000)
    controller.resume()
    world.run(2000)
    assert (world.state.leader, world.state.leader_epoch, world.state.isr) == (2, 0, [2, 3])
    assert world.image.brokers[4].fenced


def test_brokers_whose_sessions_end_together_all_leave_the_isr():
    """KAFKA-13173."""
    world = cluster()
    world.processes[2].paused = world.processes[3].paused = True
    world.run(4000)
    assert (world.state.leader, world.state.isr) == (4, [4])


@pytest.mark.parametrize("target", [[2, 3, 4, 5], [4, 5, 6]])
def test_move_ends_although_a_replica_that_stays_is_down(target):
    """KAFKA-19975."""
    world = cluster(brokers=6)
    world.stop(4)
    assert world.reassign(target) == 0
    assert world.run(3000, lambda: world.state.replicas == target and not world.state.adding)


def test_second_move_cannot_remove_the_new_replica_that_alone_has_all_records():
    """KAFKA-14808."""
    world = cluster((2, 3), brokers=6, min_insync_replicas=1)
    world.stop(5)
    assert world.reassign([4, 5]) == 0
    assert world.run(2000, lambda: 4 in world.state.isr)
    world.stop(2, 3)
    world.write(b"second")
    assert world.reassign([6, 2]) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert (world.state.leader, world.values(4)) == (4, [b"first", b"second"])


def test_broker_stops_and_starts_while_the_metadata_changes_all_the_time():
    """KAFKA-14292 and KAFKA-13959."""
    world = cluster()
    world.keep_changing_metadata()
    left = world.leave(2)
    assert world.run(500, lambda: left)
    world.processes[2].kill()
    world.processes[2].start()
    assert world.run(1000, lambda: world.processes[2].ready)
