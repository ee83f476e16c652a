"""The configs of brokers and controllers that run on separate nodes."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs import definitions
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Effect
from tautolog.core.configs.roles import Role, role_of
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import ITSELF
from tautolog.net.config_notices import about_other_role
from tautolog.protocol.messages.create_topics import CreatableTopic
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

CONTROLLER = 4
BOTH = "broker,controller"
INTERNAL = [
    (OFFSETS_TOPIC, "offsets.topic", 0, "readers"),
    (TRANSACTIONS_TOPIC, "transaction.state.log", 1, "payments"),
    (SHARE_STATE_TOPIC, "share.coordinator.state.topic", 2, "jobs:AAAAAAAAAAAAAAAAAAAAAQ:0"),
]


class Separate(ClusterWorld):
    """A controller and three brokers, which start one by one. Each role has its own file."""

    def __init__(self, of_brokers=None, of_controller=None):
        super().__init__(0, CONTROLLER)
        self.settings = {f"{prefix}.num.partitions": "1" for _, prefix, _, _ in INTERNAL}
        self.voters = [self.voter(CONTROLLER)]
        for process in self.processes.values():
            process.settings = {"process.roles": "broker"} | (of_brokers or {})
        self.processes[CONTROLLER].settings = {"process.roles": "controller"} | (of_controller or {})

    def add(self, *node_ids):
        for node_id in node_ids:
            self.processes[node_id].start()
        assert self.run(30_000, lambda: all(self.processes[node_id].ready for node_id in node_ids))
        self.run(100)
        return self

    def shape(self, topic):
        """The partitions and the replicas of a topic, or None."""
        known = self.processes[1].broker.image.topics.get(topic)
        return known and (len(known.partitions), len(known.partitions[0].replicas))

    def use(self, topic):
        self.ask(1, MetadataRequest([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=True), 9)
        return self.shape(topic)

    def find_coordinator(self, key_type, key):
        return self.ask(1, FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key]), 6).coordinators[0]

    def lines(self, text):
        return [line for line in self.reports if text in line]


@pytest.mark.parametrize(("topic", "prefix", "key_type", "key"), INTERNAL)
def test_first_broker_waits_for_the_configured_replicas_of_an_internal_topic(topic, prefix, key_type, key):
    world = Separate({f"{prefix}.replication.factor": "3"}).add(CONTROLLER)
    for node_id in (1, 2):
        assert world.add(node_id).find_coordinator(key_type, key).error_code
        assert world.shape(topic) is None
    (warning,) = world.lines(f"{topic} cannot be created")
    assert f"lower {prefix}.replication.factor" in warning
    world.add(3).find_coordinator(key_type, key)
    assert world.shape(topic) == (1, 3)


@pytest.mark.parametrize(
    ("roles", "voters", "configs", "shape"),
    [
        ("broker", [CONTROLLER], {}, (1, 1)),
        (BOTH, [1], {"offsets.topic.replication.factor": "3"}, (1, 1)),
        ("broker", [CONTROLLER], {"default.replication.factor": "1"}, (1, 1)),
        ("broker", [CONTROLLER], {"default.replication.factor": "3"}, None),
        ("broker", [CONTROLLER], {"default.replication.factor": "3", "offsets.topic.replication.factor": "1"}, (1, 1)),
        (BOTH, [1], {"default.replication.factor": "3"}, (1, 1)),
        (BOTH, [1, CONTROLLER], {}, (1, 1)),
        (BOTH, [1, CONTROLLER], {"offsets.topic.replication.factor": "3"}, None),
    ],
)
def test_only_a_whole_cluster_gets_fewer_replicas_than_its_config_asks_for(roles, voters, configs, shape):
    world = Separate(configs | {"process.roles": roles})
    world.voters = [world.voter(node_id) for node_id in voters]
    world.add(*sorted({1, *voters})).find_coordinator(0, "readers")
    assert world.shape(OFFSETS_TOPIC) == shape


@pytest.mark.parametrize(("topic", "prefix", "key_type", "key"), INTERNAL)
def test_client_that_waits_for_a_new_cluster_causes_no_single_replica(topic, prefix, key_type, key):
    """As in the files of `deploy`, the three nodes have both roles, and only `default.replication.factor` is set."""
    request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])

    def first_broker(seed):
        world = ClusterWorld(seed, **{f"{prefix}.num.partitions": 1})
        for process in world.processes.values():
            process.start()
        assert world.run(30_000, lambda: any(process.ready for process in world.processes.values()))
        return world, next(process for process in world.processes.values() if process.ready)

    starts = map(first_broker, range(20))
    world, first = next((world, first) for world, first in starts if len(first.broker.image.brokers) == 1)
    for _ in range(2):
        world.ask(first.node_id, request, 6)
        world.run(3000)
    assert len(first.broker.image.topics[topic].partitions[0].replicas) == 3


@pytest.mark.parametrize(
    ("of_brokers", "shape"),
    [
        ({}, (4, 3)),
        ({"num.partitions": "5"}, (5, 3)),
        ({"default.replication.factor": "2"}, (4, 2)),
        ({"num.partitions": "1", "default.replication.factor": "1"}, (1, 1)),
    ],
)
def test_automatic_topic_has_the_values_of_its_broker_and_else_those_of_the_controller(of_brokers, shape):
    world = Separate(of_brokers, {"num.partitions": "4", "default.replication.factor": "3"}).add(CONTROLLER, 1, 2, 3)
    assert world.use("orders") == shape
    of_streams = [CreatableTopic("changelog", 7, -1, [], []), CreatableTopic("chosen", 7, 3, [], [])]
    broker = world.processes[1].broker
    world.act(1, lambda *_: broker.topic_creation.create_as_given(of_streams, lambda _errors: None, ITSELF))
    world.run(1000)
    assert (world.shape("changelog"), world.shape("chosen")) == ((7, shape[1]), (7, 3))


@pytest.mark.parametrize("factor", [2, 2**31 - 1, -(2**31)])
def test_broker_says_once_that_its_default_factor_prevents_automatic_topics(factor):
    world = Separate({"default.replication.factor": str(factor)}).add(CONTROLLER, 1)
    assert world.use("orders") is world.use("payments") is None
    (warning,) = world.lines("cannot be created")
    assert "default.replication.factor" in warning


@pytest.mark.quick("1-3", "2-0")
@pytest.mark.parametrize(("stored", "warnings"), [("1", 3), ("2", 0), ("3", 0)])
def test_each_broker_warns_of_a_min_insync_replicas_that_the_cluster_does_not_use(stored, warnings):
    world = Separate({"min.insync.replicas": "2"}, {"min.insync.replicas": stored}).add(CONTROLLER, 1, 2, 3)
    world.use("orders")
    assert len(world.lines("run: tautolog cluster config min.insync.replicas=2")) == warnings


def test_each_config_that_works_has_a_role():
    working = [name for name, definition in definitions.broker().items() if definition.effect is Effect.WORKS]
    assert {role_of(name) for name in working} == set(Role)


def test_working_node_reads_no_config_of_the_other_role(monkeypatch):
    world = Separate(of_controller={"default.replication.factor": "3"}).add(CONTROLLER, 1, 2, 3)
    read, usual = set(), BrokerConfig._value

    def recorded(config, name):
        read.update((role, name) for role in usual(config, "process.roles") or ())
        return usual(config, name)

    monkeypatch.setattr(BrokerConfig, "_value", recorded)
    world.use("orders")
    world.produce(world.leader("orders", 0), "orders", 0, b"paid")
    for _, _, key_type, key in INTERNAL:
        world.find_coordinator(key_type, key)
    world.commit(1)
    world.processes[2].kill()
    world.run(12_000)
    world.ask(1, DeleteTopicsRequest(topic_names=["orders"], timeout_ms=1000), 5)
    assert {("controller", "delete.topic.enable"), ("broker", "offsets.topic.replication.factor")} <= read
    wrong = {f"{role} {name}" for role, name in read if role_of(name) not in {Role(role), Role.BOTH}}
    checks_of_new_topics = {f"controller log.cleaner.{bound}.compaction.lag.ms" for bound in ("min", "max")}
    health_of_own_partitions = {"controller log.removals.paused", "controller remote.upload.backlog.bytes"}
    assert wrong <= checks_of_new_topics | health_of_own_partitions


ONE_FILE = {
    "delete.topic.enable": "false",
    "group.share.max.delivery.count.limit": "20",
    "group.max.session.timeout.ms": "60000",
    "log.retention.hours": "1",
    "listener.name.outside.max.connections": "5",
    "log.dirs": "/data",
    "num.io.threads": "8",
}


@pytest.mark.parametrize(
    ("configs", "line"),
    [
        (ONE_FILE | {"process.roles": BOTH}, None),
        ({"process.roles": "broker", "log.retention.hours": "1"}, None),
        (
            ONE_FILE | {"process.roles": "broker"},
            (
                "this node is only a broker; only the controllers use delete.topic.enable, "
                "group.share.max.delivery.count.limit"
            ),
        ),
        (
            ONE_FILE | {"process.roles": "controller", "num.partitions": "3"},
            (
                "this node is only a controller; only the brokers use group.max.session.timeout.ms, "
                "listener.name.outside.max.connections, log.retention.hours"
            ),
        ),
        (
            {"process.roles": "broker", "num.partitions": "3"},
            (
                "this node is only a broker; a topic that is not created automatically gets num.partitions from the "
                "active controller"
            ),
        ),
    ],
)
def test_one_line_names_the_configs_of_the_other_role(configs, line):
    assert about_other_role(BrokerConfig(configs)) == line
