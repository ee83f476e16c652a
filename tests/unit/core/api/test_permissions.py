"""Permissions, in the cases that the comparison with Apache Kafka does not show."""

from functools import partial

import pytest

from conformance.permissions import InProcess, UserTalk, join, refusals
from support.broker.permissions import AUTHORIZER, GuardedBroker, creating, deleting, peer_of
from support.broker.whole_broker import WholeBroker
from tautolog.common.steps import finish
from tautolog.core import api
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.acls import Operation, ResourceType
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.permissions.authorizer import Authorizer
from tautolog.core.permissions.check import MOST_LINES
from tautolog.core.permissions.rules import OPEN, RULES
from tautolog.core.runtime.node import CONTROLLERS, Disconnect
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest

ANNA = peer_of("anna")


@pytest.fixture
def world():
    return GuardedBroker(
        offsets_topic_num_partitions=1,
        share_coordinator_state_topic_num_partitions=1,
        group_consumer_assignment_interval_ms=0,
        group_share_assignment_interval_ms=0,
    )


@pytest.fixture
def talk(world):
    talk = UserTalk(partial(InProcess, world))
    talk.topic("open"), talk.topic("secret")
    world.controller.ensure("__consumer_offsets")
    talk.change(creating("allow anna all topic x.open", "allow anna all group open"))
    return talk


def refused(talk, name, **values):
    return refusals(talk, talk.quietly(*talk.request(name, **{"about": ["x.open", "x.secret"]} | values), "anna"))


def test_each_api_of_clients_has_a_rule():
    assert {handler.name.title().replace("_", "") for handler in api.handlers().values()} - OPEN - RULES.keys() == set()


def test_api_without_a_rule_is_only_for_super_users(world, talk, monkeypatch):
    monkeypatch.delitem(RULES, "Metadata")
    assert isinstance(world.ask_as(ANNA, *talk.request("metadata")), Disconnect)
    assert world.ask(*talk.request("metadata")).topics


def test_broker_without_an_authorizer_refuses_acls():
    (result,) = WholeBroker().ask(creating("deny anna all topic *"), 3).results
    assert result.error_code == ErrorCode.SECURITY_DISABLED


def test_refused_part_has_no_effect_and_is_one_audit_line(world, talk):
    assert refused(talk, "produce", about=["x.secret", "x.open", "x.secret"]) == ["x.secret:29"]
    assert refused(talk, "metadata", topics=None) == []
    assert [world.broker.replicas.get(name, 0).log_end_offset for name in ("x.open", "x.secret")] == [1, 0]
    assert world.audit == [
        "denied principal=User:anna host=127.0.0.1 listener=PLAINTEXT request=Produce operation=Write resource=Topic:x.secret"
    ]


def test_client_cannot_forge_audit_lines_or_write_many_with_one_request(world, talk):
    refused(talk, "metadata", about=[f"{number}\ndenied" * 100 for number in range(100)])
    assert len("\n".join(world.audit).splitlines()) == MOST_LINES
    assert max(map(len, world.audit)) < 500


def test_transactional_records_need_the_transactional_id(talk):
    assert refused(talk, "produce", transactional_id="other") == ["x.open:53", "x.secret:53"]


def test_answers_do_not_show_whether_a_forbidden_topic_exists(world, talk):
    """The first versions have names instead of ids."""
    requests = [talk.request(one.name, one.first, about=["z", "x.secret", "a"]) for one in api.handlers().values()]
    before = [world.ask_as(ANNA, *request) for request in requests if "'x.secret'" in repr(request)]
    world.controller.delete_topic("x.secret")
    assert [world.ask_as(ANNA, *request) for request in requests if "'x.secret'" in repr(request)] == before
    assert len(before) > 20


def test_topics_are_created_automatically_only_with_create(world, talk):
    talk.change(creating("allow anna write topic new...", "allow anna create topic new-1"))
    assert refused(talk, "metadata", about=["new-1", "new-2", "other"], allow_auto_topic_creation=True) == [
        "new-2:29",
        "other:29",
    ]
    assert world.broker.image.topics.keys() & {"new-1", "new-2", "other"} == {"new-1"}


@pytest.mark.parametrize("name", ["fetch", "share_fetch"])
def test_waiting_fetch_gets_no_records_after_its_permission_has_ended(world, talk, name):
    join(talk, "share_group_heartbeat", "anna")
    limits = {"max_wait_ms": 5000, "min_bytes": 1, "max_records": 10}
    world.send(ANNA, *talk.request(name, about=["x.open"], share_session_epoch=0, acknowledgement_batches=[], **limits))
    world.ask(deleting("allow anna all topic x.open"), 3)
    assert not world.answers
    world.ask(*talk.request("produce"))
    (part,) = world.receive().responses[0].partitions
    assert (part.error_code, bool(part.records)) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, False)


def test_regular_expression_follows_the_permissions(world, talk):
    def matches():
        join(talk, "consumer_group_heartbeat", "anna", subscribed_topic_names=[], subscribed_topic_regex="x.*")
        return world.broker.groups.groups["open"].matches["x.*"]

    assert matches() == ("x.open",)
    world.restart()
    join(talk, "consumer_group_heartbeat", "setup", member_id="other", subscribed_topic_names=["x.secret"])
    assert world.broker.groups.groups["open"].matches["x.*"] == matches() == ("x.open",)
    talk.change(creating("allow anna read topic x.secret"))
    assert matches() == ("x.open", "x.secret")


class PatternMembers:
    """Users in one group with the same regular expression. Each one reports the partitions that it was told."""

    def __init__(self, talk):
        self.talk = talk
        self.requests = {}
        self.topics = {}

    def join(self, user):
        subscription = {"subscribed_topic_names": [], "subscribed_topic_regex": "x.*", "rebalance_timeout_ms": 60_000}
        self.requests[user] = self.talk.request(
            "consumer_group_heartbeat", member_id=user, member_epoch=0, **subscription
        )

    def leave(self, user):
        body, version = self.requests.pop(user)
        body.member_epoch = -1
        self.talk.quietly(body, version, user)
        del self.topics[user]

    def beat(self):
        """Send a heartbeat for each member, and return the topics of each."""
        for user, (body, version) in self.requests.items():
            response = self.talk.until(partial(self.talk.quietly, body, version, user), lambda it: not it.error_code)
            body.member_epoch = response.member_epoch
            if response.assignment is not None:
                body.topic_partitions = response.assignment.topic_partitions
            assigned = {part.topic_id for part in body.topic_partitions}
            self.topics[user] = sorted(name for name, topic_id in self.talk.ids.items() if topic_id in assigned)
        return self.topics

    def settle(self):
        for _ in range(4):
            self.beat()
        return self.beat()


def test_member_without_an_acl_neither_gets_a_matching_topic_nor_takes_it_from_the_others(world, talk):
    talk.change(creating("allow bob all group open"))
    members = PatternMembers(talk)
    members.join("setup")
    members.settle()
    members.join("bob")
    everything = {"setup": ["x.open", "x.secret"], "bob": []}
    assert [dict(members.beat()) for _ in range(3)] == [everything] * 3
    world.restart()
    assert [dict(members.beat()) for _ in range(3)] == [everything] * 3
    talk.topic("later")
    assert members.settle() == {"setup": ["x.later", "x.open", "x.secret"], "bob": []}


def test_member_is_not_given_a_new_forbidden_topic_while_the_next_target_waits(world, talk):
    world.restart(group_consumer_assignment_interval_ms=1000)
    talk.change(creating("allow bob all group open"))
    members = PatternMembers(talk)
    members.join("setup")
    members.join("bob")
    for name in ("first", "second", "third"):
        talk.topic(name)
        for _ in range(4):
            world.monotonic_ms += 2000
            assert members.beat()["bob"] == []
    assert members.topics["setup"] == ["x.first", "x.open", "x.second", "x.secret", "x.third"]


def test_restart_of_the_coordinator_does_not_rebalance_members_with_different_permissions(world, talk):
    talk.change(creating("allow bob all group open", "allow carl all group open"))
    members = PatternMembers(talk)
    for user in ("bob", "carl", "setup"):
        members.join(user)
    topics = dict(members.settle())
    epoch = world.broker.groups.groups["open"].epoch
    world.restart()
    assert [dict(members.beat()) for _ in range(3)] == [topics] * 3
    assert world.broker.groups.groups["open"].epoch == epoch


def test_matching_topics_follow_the_permissions_of_each_member(world, talk):
    talk.change(creating("allow bob all group open", "allow bob read topic x.secret"))
    members = PatternMembers(talk)
    members.join("anna")
    members.join("bob")
    assert members.settle() == {"anna": ["x.open"], "bob": ["x.secret"]}
    epoch = world.broker.groups.groups["open"].epoch
    talk.change(creating("allow carl read topic x.open"))
    members.settle()
    assert world.broker.groups.groups["open"].epoch == epoch
    talk.change(creating("allow bob read topic x.open"))
    talk.change(deleting("allow anna all topic x.open"))
    assert members.settle() == {"anna": [], "bob": ["x.open", "x.secret"]}
    members.leave("bob")
    assert members.settle() == {"anna": []}
    assert world.broker.groups.groups["open"].matches["x.*"] == ()


def test_acls_survive_a_restart_and_a_snapshot(world, talk):
    talk.change(creating("allow anna all topic x...", "deny anna write topic x.op..."))
    talk.change(deleting("allow anna all topic x.open"))
    before = talk.acls()
    world.restart()
    finish(world.broker.restoring(world.broker.snapshot(), world.broker.metadata.end_offset))
    assert (talk.acls(), refused(talk, "produce")) == (before, ["x.open:29"])


def test_everyone_may_use_only_resources_without_any_acl(world, talk):
    world.restart(allow_everyone_if_no_acl_found="true")
    assert refused(talk, "produce") == []
    talk.change(creating("allow ben read topic x.sec..."))
    assert refused(talk, "produce") == ["x.secret:29"]


def test_only_super_users_are_served_before_the_acls_are_loaded():
    authorizer = Authorizer(Metadata(), BrokerConfig(AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"}))
    assert [
        authorizer.allows(peer, Operation.READ, ResourceType.TOPIC, "a") for peer in (ANNA, peer_of("ANONYMOUS"))
    ] == [False, True]


def test_listener_for_nodes_needs_cluster_action(world, talk):
    node = peer_of("node", CONTROLLERS)
    forwarded = creating("allow anna all cluster"), 3
    assert isinstance(world.ask_as(node, *talk.request("fetch")), Disconnect)
    assert isinstance(world.ask_as(peer_of("ANONYMOUS", CONTROLLERS, node), *forwarded), Disconnect)
    talk.change(creating("allow node cluster_action cluster"))
    client = peer_of("anna", CONTROLLERS, node)
    assert world.ask_as(node, AllocateProducerIdsRequest(), 0).error_code == ErrorCode.STALE_BROKER_EPOCH
    assert world.ask_as(client, AllocateProducerIdsRequest(), 0) is ErrorCode.INVALID_REQUEST  # of the envelope
    assert refusals(talk, world.ask_as(client, *forwarded)) == ["31"]


def test_refused_node_is_logged_once_in_a_minute(world, talk):
    def is_logged(user):
        return bool(world.ask_as(peer_of(user, CONTROLLERS), *talk.request("fetch")).reason)

    assert [is_logged(user) for user in ("node", "node", "other", "node")] == [True, False, True, False]
    assert len(world.audit) == 2
    world.monotonic_ms += 60_000
    world.broker.wake(world.now())
    assert is_logged("node")
    assert len(world.audit) == 3


@pytest.mark.parametrize(
    "setting",
    [
        "authorizer.class.name=my.Authorizer",
        "super.users=admin",
        "super.users=User:a,User:b",
        "max.connections.per.ip.overrides=here:1",
    ],
)
def test_settings_that_would_not_work_are_refused(setting):
    assert BrokerConfig.check(dict([setting.split("=")])).startswith("Invalid value")


@pytest.mark.parametrize("pattern", ["x.*", "other.*"])
@pytest.mark.parametrize("member_id", ["first", "second"])
def test_static_member_that_returns_as_another_user_is_told_no_forbidden_topic(world, talk, member_id, pattern):
    def beat(user, **fields):
        own = {"instance_id": "host-1", "subscribed_topic_names": [], "rebalance_timeout_ms": 60_000}
        body, version = talk.request("consumer_group_heartbeat", **own | fields)
        response = talk.until(partial(talk.quietly, body, version, user), lambda it: not it.error_code)
        parts = response.assignment.topic_partitions if response.assignment else []
        told = {name for name, topic_id in talk.ids.items() if any(part.topic_id == topic_id for part in parts)}
        return response.member_epoch, told

    world.restart(group_consumer_assignment_interval_ms=1000)  # so that the next target does not come at once
    epoch = 0
    for _ in range(3):
        world.monotonic_ms += 2000
        epoch, told = beat("setup", member_id="first", member_epoch=epoch, subscribed_topic_regex="x.*")
    assert told == {"x.open", "x.secret"}
    talk.topic("later")
    world.monotonic_ms += 2000
    beat("setup", member_id="first", member_epoch=epoch, subscribed_topic_regex="x.*")
    beat("setup", member_id="first", member_epoch=-2)
    epoch = 0
    for _ in range(3):
        epoch, told = beat("anna", member_id=member_id, member_epoch=epoch, subscribed_topic_regex=pattern)
        assert told <= {"x.open"}
        world.monotonic_ms += 2000
    assert told == ({"x.open"} if pattern == "x.*" else set())
