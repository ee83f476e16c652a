"""A node applies the stored ACLs until its operator switches authorization off."""

import pytest

from support.broker.permissions import GuardedBroker, creating, deleting, peer_of
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

ACL = "allow shop all topic orders"
DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def restart_without_authorizer(world, **settings):
    del world.settings["authorizer.class.name"]
    world.restart(**settings)


def error_of_reading(world, topic):
    return world.ask_as(peer_of("shop"), MetadataRequest([MetadataRequestTopic(name=topic)]), 9).topics[0].error_code


def error_of_creation(world, peer):
    return world.ask_as(peer, CreateTopicsRequest([CreatableTopic("new", 1, 1)]), 5).topics[0].error_code


@pytest.fixture
def world():
    made = GuardedBroker()
    for topic in ("orders", "salaries"):
        made.controller.create_topic(topic, 1, {})
    made.ask(creating(ACL), 3)
    return made


def test_acls_apply_and_health_warns(world):
    restart_without_authorizer(world)
    assert (error_of_reading(world, "orders"), error_of_reading(world, "salaries")) == (0, DENIED)
    assert error_of_creation(world, peer_of("shop")) == DENIED
    assert [problem.kind for problem in world.broker.problems.now()] == ["config-forgotten"]
    world.ask(deleting(ACL), 3)
    assert error_of_reading(world, "orders") == DENIED


def test_node_that_is_only_a_controller_authorizes_forwarded_requests_and_serves_each_node(world):
    del world.settings["super.users"]
    restart_without_authorizer(world, process_roles="controller")
    while world.broker.quorum.leader is None:
        world.monotonic_ms = world.broker.next_wake()
        world.broker.wake(world.now())
        world.settle()
    assert error_of_creation(world, peer_of("shop", CONTROLLERS, peer_of("node", CONTROLLERS))) == DENIED
    assert world.broker.may_act_as_node("User:node")


def test_empty_value_switches_authorization_off(world):
    world.restart(authorizer_class_name="")
    assert (error_of_reading(world, "salaries"), world.broker.problems.now()) == (0, [])


def test_deleted_acls_do_not_count(world):
    world.ask(deleting(ACL), 3)
    restart_without_authorizer(world)
    assert (error_of_reading(world, "salaries"), world.broker.problems.now()) == (0, [])
