"""How many replicas a topic gets, and how many of them a write needs, if nobody has chosen these numbers."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.client.admin import stopping
from tautolog.client.reading.partitions import PartitionState
from tautolog.core.configs.broker import KAFKAS_REPLICAS
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.min_insync import AUTO, MIN_INSYNC
from tautolog.core.controller import creation
from tautolog.core.metadata.records import BrokerRegistrationChangeRecord, ConfigRecord
from tautolog.net.monitor import health
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records.record import build
from tautolog.sim import requests

OK, REFUSED = ErrorCode.NONE, ErrorCode.NOT_ENOUGH_REPLICAS


class Defaults(ClusterWorld):
    """Node 1 is the only voter, so the others can stop. `started` of the brokers run."""

    def __init__(self, brokers=3, started=None, settings=()):
        super().__init__(0, brokers)
        self.voters = self.voters[:1]
        self.settings = dict(settings)
        for process in list(self.processes.values())[1:]:
            process.settings = {"process.roles": "broker"}
        self.start_brokers(*range(1, (started or brokers) + 1))

    def start_brokers(self, *node_ids):
        for node_id in node_ids:
            self.processes[node_id].start()
        assert self.run(20_000, lambda: all(self.processes[node_id].ready for node_id in node_ids)), self.reports
        self.run(1000)

    def stop_brokers(self, *node_ids):
        for node_id in node_ids:
            assert self.run(20_000, self.leave(node_id).copy)
            self.processes[node_id].stop()
            self.run(1000)

    def create(self, name, factor=-1):
        assert self.ask(1, requests.create_topic(name, 1, replication_factor=factor), 7).topics[0].error_code == OK
        self.run(1000)

    def place(self, replicas):
        created = self.ask(1, requests.place_topic("orders", [replicas]), 7).topics[0]
        assert created.error_code == OK
        self.run(1000)
        return next(int(config.value) for config in created.configs if config.name == MIN_INSYNC)

    def reassign(self, replicas):
        assert self.ask(1, requests.reassign("orders", 0, replicas), 0).responses[0].partitions[0].error_code == OK
        self.run(1000)

    def write(self):
        body = requests.produce("orders", build([(None, b"order")], timestamp=self.instant().wall_ms), acks=-1)
        return self.ask(self.leader("orders", 0), body, 9).responses[0].partition_responses[0].error_code

    def configure(self, configs, resource=""):
        response = self.ask(1, requests.alter_configs(resource, configs, kind=Resource.BROKER), 1)
        self.run(1000)
        return response.responses[0].error_code

    def described(self, kind, name):
        (result,) = self.ask(1, DescribeConfigsRequest([DescribeConfigsResource(kind, name, None)]), 4).results
        return {config.name: config.value for config in result.configs}

    def needed(self):
        return int(self.described(Resource.TOPIC, "orders")[MIN_INSYNC])

    def problems(self):
        return [problem for process in self.up.values() for problem in process.broker.problems.now()]

    @property
    def state(self):
        return self.image.partition("orders", 0)


def factor_of(world, topic):
    return len(world.image.partition(topic, 0).replicas)


@pytest.mark.parametrize(
    ("brokers", "settings", "factor"), [(1, {}, 1), (2, {}, 2), (4, {}, 3), (3, KAFKAS_REPLICAS, 1)]
)
def test_topic_gets_three_replicas_or_one_on_each_broker(brokers, settings, factor):
    world = Defaults(brokers, settings=settings)
    world.create("orders")
    world.ask(brokers, MetadataRequest([MetadataRequestTopic(name="events")], allow_auto_topic_creation=True), 12)
    assert (factor_of(world, "orders"), factor_of(world, "events")) == (factor, factor)
    assert world.described(Resource.BROKER, "1")["default.replication.factor"] == str(factor)
    assert world.problems() == []


@pytest.mark.parametrize("brokers", [2, 3, 4])
def test_topic_that_is_created_while_a_broker_shuts_down_gets_all_its_replicas(brokers):
    world = Defaults(brokers)
    stopping_broker = world.image.brokers[2]
    change = BrokerRegistrationChangeRecord(2, stopping_broker.epoch, in_controlled_shutdown=1)
    world.act(1, lambda broker: broker.controller.write([change]))
    world.create("orders")
    assert len(world.state.replicas) == min(brokers, 3)
    assert world.state.leader != 2
    assert brokers < 4 or 2 not in world.state.replicas, "it is the last choice"


def test_health_names_the_topics_that_were_created_too_early():
    world = Defaults(started=1)
    world.create("orders")
    world.create("chosen", factor=1)
    assert world.problems() == []
    world.start_brokers(2, 3)
    world.create("late")
    assert [factor_of(world, topic) for topic in ("orders", "chosen", "late")] == [1, 1, 3]
    (problem,) = world.problems()
    assert (problem.kind, problem.partitions) == ("few-replicas", [("orders", 0)])
    assert problem.advice.endswith("tautolog topic alter orders --replication-factor 3")
    assert world.image.copy().topics["orders"].early_factor == 1, "a snapshot keeps it"
    world.reassign([1, 2, 3])
    assert world.problems() == []


def test_health_names_a_topic_that_got_one_replica_before_the_brokers_for_the_chosen_default_came():
    """The first container of three does so with `KAFKA_CREATE_TOPICS`, if it is the only voter."""
    world = Defaults(started=1, settings={"default.replication.factor": "3"})
    world.create("orders", factor=1)
    assert world.problems() == []
    world.start_brokers(2, 3)
    world.create("chosen", factor=1)
    (problem,) = world.problems()
    assert (problem.kind, problem.partitions) == ("few-replicas", [("orders", 0)])
    world.reassign([1, 2, 3])
    assert world.problems() == []


def test_one_replica_is_not_named_if_it_is_the_chosen_default():
    world = Defaults(started=1, settings={"default.replication.factor": "1"})
    world.create("orders")
    world.start_brokers(2, 3)
    assert world.problems() == []


def upgraded(monkeypatch, **options):
    """A cluster whose topics `orders` and `wide` have the records of 0.13."""
    world = Defaults(**options)
    with monkeypatch.context() as patch:
        patch.setattr(creation, "NOT_EARLY", 0)
        world.create("orders", factor=1)
        world.create("wide", factor=2)
    return world


@pytest.mark.parametrize("settings", [{}, {"default.replication.factor": "3"}])
@pytest.mark.parametrize("choice", ["replicate", "confirm"])
def test_health_names_old_topics_with_one_replica(choice, settings, monkeypatch):
    world = upgraded(monkeypatch, settings=settings)
    world.create("chosen", factor=1)
    (problem,) = world.problems()
    assert (problem.kind, problem.partitions) == ("few-replicas", [("orders", 0)])
    assert problem.advice.endswith("run: tautolog cluster config old.single.replicas.confirmed=true")
    if choice == "replicate":
        world.reassign([1, 2, 3])
    else:
        assert world.configure({"old.single.replicas.confirmed": "true"}) == OK
    assert world.problems() == []


@pytest.mark.parametrize("options", [{"brokers": 2}, {"settings": KAFKAS_REPLICAS}])
def test_old_topics_are_not_named_in_a_small_cluster_or_if_one_replica_is_the_chosen_default(options, monkeypatch):
    assert upgraded(monkeypatch, **options).problems() == []


def test_new_topic_that_an_operator_reduces_to_one_replica_is_not_named():
    world = Defaults()
    world.create("orders")
    world.reassign([1])
    assert (world.state.replicas, world.problems()) == ([1], [])


@pytest.mark.parametrize(("brokers", "chosen", "shown"), [(1, None, "1"), (3, None, "2"), (3, "1", "1"), (3, "3", "3")])
def test_broker_shows_the_min_insync_replicas_of_a_new_topic(brokers, chosen, shown):
    world = Defaults(brokers)
    if chosen:
        assert world.configure({MIN_INSYNC: chosen}) == OK
    world.create("orders")
    assert world.described(Resource.BROKER, "1")[MIN_INSYNC] == str(world.needed()) == shown


@pytest.mark.parametrize(
    ("replicas", "settings", "needed"),
    [([1, 2, 3], {}, 2), ([1, 2], {}, 1), ([1, 2, 3], {MIN_INSYNC: "1"}, 1), ([1, 2, 3], KAFKAS_REPLICAS, 1)],
)
def test_write_needs_two_of_three_replicas_and_one_of_two(replicas, settings, needed):
    world = Defaults(settings=settings)
    assert world.place(replicas) == world.needed() == needed
    world.stop_brokers(3)
    assert world.write() == OK
    world.stop_brokers(2)
    assert world.write() == (REFUSED if needed == 2 else OK)
    assert world.state.elr == ([2] if needed == 2 else []), "the controller agrees with the leader"
    assert health.problems(world.processes[1].broker)["under-min-isr"] == (needed == 2)
    assert world.problems() == []


def test_ok_to_stop_objects_to_the_stop_that_would_refuse_writes():
    world = Defaults()
    world.place([1, 2, 3])
    world.stop_brokers(3)
    partition = PartitionState("orders", 0, 1, world.state.replicas, world.state.isr, {})
    (objection,) = stopping.of_partitions([partition], [2], [1, 2], {"orders": world.needed()})
    assert objection.kind == "under-min-isr"


def test_topic_that_grows_accepts_writes_and_needs_two_replicas_only_afterwards():
    world = Defaults()
    world.place([1])
    world.stop_brokers(2, 3)
    world.reassign([1, 2, 3])
    assert (world.state.adding, world.needed(), world.write()) == ([2, 3], 1, OK)
    world.start_brokers(2)
    assert world.state.isr == [1, 2]
    world.stop_brokers(2)
    assert (world.write(), world.state.elr) == (OK, [])
    world.start_brokers(2, 3)
    assert (world.state.adding, world.needed()) == ([], 2)
    world.stop_brokers(3, 2)
    assert (world.write(), world.state.elr) == (REFUSED, [2])


def test_topic_that_shrinks_to_two_replicas_survives_a_rolling_restart():
    world = Defaults()
    world.place([1, 2, 3])
    world.reassign([1, 2])
    world.stop_brokers(2)
    assert (world.needed(), world.write(), world.state.elr) == (1, OK, [])


@pytest.mark.parametrize("kind", [Resource.TOPIC, Resource.BROKER])
def test_chosen_one_replaces_the_default_and_ends_the_eligibility(kind):
    world = Defaults()
    world.place([1, 2, 3])
    world.stop_brokers(3, 2)
    resource = "orders" if kind == Resource.TOPIC else ""
    world.ask(1, requests.alter_configs(resource, {MIN_INSYNC: "1"}, kind=kind), 1)
    world.run(1000)
    assert (world.needed(), world.state.elr, world.write()) == (1, [], OK)


def test_all_nodes_use_what_the_first_controller_has_stored():
    world = Defaults(started=1)
    world.processes[2].settings |= {MIN_INSYNC: "1", AUTO: "false"}
    world.start_brokers(2, 3)
    world.place([2, 1, 3])
    assert world.processes[2].broker.replicas.get("orders", 0).min_isr == 2
    assert world.configure({AUTO: "false"}, "2") == world.configure({AUTO: None}) == ErrorCode.INVALID_CONFIG
    assert world.described(Resource.BROKER, "") == {MIN_INSYNC: "1", AUTO: "true"}


@pytest.mark.parametrize(("choice", "needed"), [({"min.insync.replicas.auto": "true"}, 2), ({MIN_INSYNC: "1"}, 1)])
def test_upgraded_cluster_keeps_its_value(choice, needed):
    world = Defaults()
    world.act(1, lambda broker: broker.controller.write([ConfigRecord(Resource.BROKER, "", AUTO, None)]))
    world.run(1000)
    assert world.problems() == []
    assert world.place([1, 2, 3]) == 1
    (problem,) = world.problems()
    assert problem.advice.endswith(f"run: tautolog cluster config {AUTO}=true")
    assert world.configure(choice) == OK
    assert (world.needed(), world.problems()) == (needed, [])
