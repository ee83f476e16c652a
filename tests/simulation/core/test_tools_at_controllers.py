"""Kafka's tools with `--bootstrap-controller` send their requests to the listener for nodes (KIP-919)."""

import pytest

from conformance.talk import Closed
from support.extremes.lab import Lab, LabConnection
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages.create_acls import CreateAclsRequest
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tautolog.sim import requests
from tautolog.sim.cluster import CLUSTER_ID, CONTROLLER_ID, NODE_PORT, Cluster


@pytest.fixture
def lab():
    with Lab("tools", brokers=3) as made:
        assert made.ready()
        yield made


def ask(lab, process, body, version):
    connection = LabConnection(lab, (process.host, NODE_PORT), "tool")
    connection.send(body, version)
    assert connection.ready(5)
    return connection.receive()


def follower(lab):
    return next(process for process in lab.brokers if process.node.quorum.leader is None)


def test_each_controller_names_the_voters_and_the_active_one(lab):
    active = next(process.node.node_id for process in lab.brokers if process.node.quorum.leader)
    for process in lab.brokers:
        answer = ask(lab, process, DescribeClusterRequest(endpoint_type=2), 2)
        assert (answer.endpoint_type, answer.cluster_id, answer.controller_id) == (2, CLUSTER_ID, active)
        listed = [(one.broker_id, one.host, one.port) for one in answer.brokers]
        assert listed == [(number, f"broker-{number}", NODE_PORT) for number in (1, 2, 3)]
    assert ask(lab, process, DescribeClusterRequest(), 2).error_code == ErrorCode.MISMATCHED_ENDPOINT_TYPE


@pytest.mark.parametrize(
    ("kind", "name", "value"), [(Resource.BROKER, "message.max.bytes", "77"), (Resource.BROKER_LOGGER, "root", "ERROR")]
)
def test_controller_that_is_not_active_changes_and_shows_its_configs(lab, kind, name, value):
    process = follower(lab)
    node = str(process.node.node_id)
    change = altering.AlterConfigsResource(kind, node, [altering.AlterableConfig(name, 0, value)])
    assert not ask(lab, process, altering.IncrementalAlterConfigsRequest([change]), 1).responses[0].error_code
    answer = ask(lab, process, DescribeConfigsRequest([DescribeConfigsResource(kind, node, [name])]), 4)
    assert answer.results[0].configs[0].value == value


def test_node_that_is_only_a_controller_uses_its_changed_configs():
    lab = Lab("separate", brokers=0)
    (process,) = Cluster(lab.world, 0, controller="controller").processes
    with lab:
        assert lab.run(3000, lambda: process.is_serving and process.node.quorum.leader)
        node, name = str(CONTROLLER_ID), "max.connections"
        body = requests.alter_configs(node, {name: "77"}, Resource.BROKER)
        assert not ask(lab, process, body, 1).responses[0].error_code
        answer = ask(lab, process, DescribeConfigsRequest([DescribeConfigsResource(Resource.BROKER, node, [name])]), 4)
        assert answer.results[0].configs[0].value == "77"


def test_controller_that_is_not_active_closes_the_connection_if_the_answer_has_no_error_code(lab):
    process = follower(lab)
    with pytest.raises(Closed):
        ask(lab, process, CreateAclsRequest([]), 3)
    assert process.is_serving


def test_voter_without_a_registration_has_configs(lab):
    process = follower(lab)
    active = next(one for one in lab.brokers if one.node.quorum.leader)
    node_id = process.node.node_id
    process.kill()
    assert not ask(lab, active, UnregisterBrokerRequest(node_id), 0).error_code
    for name, error in ((str(node_id), ErrorCode.NONE), ("9", ErrorCode.INVALID_REQUEST)):
        body = requests.alter_configs(name, {"max.connections": "77"}, Resource.BROKER)
        assert ask(lab, active, body, 1).responses[0].error_code == error
