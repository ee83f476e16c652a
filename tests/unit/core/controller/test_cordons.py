"""A broker whose directory is in `cordoned.log.dirs` keeps its replicas, and gets no new ones."""

import pytest

from support.broker.whole_broker import WholeBroker
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.net.disk.directory import Refused
from tautolog.net.options import combine
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from tautolog.sim import requests


def cordon(node_id, value):
    return requests.alter_configs(str(node_id), {"cordoned.log.dirs": value}, Resource.BROKER)


def test_cordoned_broker_gets_no_new_replica_and_keeps_the_old_ones():
    world = ClusterWorld(1).start()
    world.create("old")
    assert not world.ask(1, cordon(3, "*"), 1).responses[0].error_code
    world.create("new", 6, 2)
    assert not world.ask(1, requests.create_partitions("new", 9, timeout_ms=1000), 3).results[0].error_code
    placed = [one.replicas for one in world.processes[1].broker.image.topics["new"].partitions]
    assert [sorted(replicas) for replicas in placed] == [[1, 2]] * 9

    topics = [CreatableTopic("wide", 1, 3), CreatableTopic("manual", -1, -1, [CreatableReplicaAssignment(0, [3])])]
    refused = world.ask(1, CreateTopicsRequest(topics, 1000), 7).topics
    assert [one.error_code for one in refused] == [
        ErrorCode.INVALID_REPLICATION_FACTOR,
        ErrorCode.INVALID_REPLICA_ASSIGNMENT,
    ]
    assert all("cordoned" in one.error_message for one in refused)

    def move(name, replicas):
        answer = world.ask(1, requests.reassign(name, 0, replicas), 0)
        return answer.responses[0].partitions[0].error_code

    assert move("new", [1, 3]) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert move("old", [2, 3, 1]) == ErrorCode.NONE
    assert not world.ask(1, cordon(3, None), 1).responses[0].error_code
    assert move("new", [1, 3]) == ErrorCode.NONE


def test_cordon_of_the_start_counts_until_a_change_lifts_it():
    world = WholeBroker(cordoned_log_dirs="*")
    assert world.controller.create_topic("a", 1, {}) == ErrorCode.INVALID_REPLICATION_FACTOR
    assert world.ask(DescribeLogDirsRequest(None), 5).results[0].is_cordoned
    assert not world.ask(cordon(1, ""), 1).responses[0].error_code
    assert not world.ask(DescribeLogDirsRequest(None), 5).results[0].is_cordoned
    world.controller.create_topic("a", 1, {})
    assert "a" in world.broker.image.topics


@pytest.mark.parametrize(
    ("node_id", "value", "complaint"),
    [(1, "/data/", ""), (1, "/data,/other", "the data directory is /data"), (2, "/data", "only that broker can check")],
)
def test_change_must_name_the_data_directory(node_id, value, complaint):
    answer = WholeBroker(log_dirs="/data").ask(cordon(node_id, value), 1).responses[0]
    assert (bool(answer.error_code), complaint in (answer.error_message or "")) == (bool(complaint), True)


def test_config_of_the_start_must_name_the_data_directory(tmp_path):
    combine({"cordoned.log.dirs": str(tmp_path)}, tmp_path, None, None)
    with pytest.raises(Refused, match="names /other, but the data directory is"):
        combine({"cordoned.log.dirs": "/other"}, tmp_path, None, None)
