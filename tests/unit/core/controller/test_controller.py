"""Commands of the controller: changes, refusals, and the state after a restart."""

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller import creation, from_clock
from tautolog.core.controller.config_changes import Change, ConfigOperation
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.metadata.records import PartitionRecord
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_partitions import CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic


@pytest.fixture
def world():
    return WholeBroker()


def epochs(topic):
    return [partition.leader_epoch for partition in topic.partitions]


def seen(world):
    """The state of the controller, without the parts that a restart changes on purpose."""
    controller = world.controller
    topics = [
        (t.name, t.topic_id, len(t.partitions), list(t.configs.items()), t.internal) for t in controller.topics.values()
    ]
    return topics, controller.state.configs, controller.state.features, list(controller.by_id)


def more(world, name, count):
    return world.controller.create_partitions([CreatePartitionsTopic(name, count, None)])[0]


def test_created_topic_has_its_partitions(world):
    topic = world.controller.create_topic("orders", 3, {"retention.ms": "1000"})
    assert (topic.name, len(topic.partitions), topic.configs, topic.internal) == (
        "orders",
        3,
        {"retention.ms": "1000"},
        False,
    )
    assert epochs(topic) == [0, 0, 0]
    assert world.controller.by_id[topic.topic_id] is topic
    assert [p.index for p in world.broker.replicas.of_topic("orders")] == [0, 1, 2]


def test_topic_ids_are_not_reserved_ids(world):
    topic = world.controller.create_topic("orders", 1, {})
    assert int.from_bytes(topic.topic_id, "big") > 1


def test_recreated_topic_has_a_new_id(world):
    controller = world.controller
    first = controller.create_topic("orders", 1, {})
    assert controller.create_topic("orders", 1, {}) is ErrorCode.TOPIC_ALREADY_EXISTS
    assert controller.delete_topic("orders") is ErrorCode.NONE
    assert (list(controller.topics), list(controller.by_id)) == ([], [])
    assert world.broker.replicas.of_topic("orders") == []
    assert controller.create_topic("orders", 1, {}).topic_id != first.topic_id
    assert controller.delete_topic("nothing") is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_restart_restores_the_metadata(world):
    controller = world.controller
    controller.create_topic("b", 2, {"cleanup.policy": "compact"})
    controller.create_topic("a", 1, {})
    controller.create_topic("c", 1, {"retention.ms": "1"})
    more(world, "a", 4)
    controller.delete_topic("b")
    controller.alter_configs(Resource.TOPIC, "a", [Change("segment.ms", ConfigOperation.SET, "5")])
    controller.alter_configs(Resource.TOPIC, "c", [Change("retention.ms", ConfigOperation.DELETE, None)])
    controller.alter_configs(Resource.BROKER, "", [Change("log.retention.ms", ConfigOperation.SET, "7")])
    controller.alter_configs(Resource.BROKER, "1", [Change("log.segment.bytes", ConfigOperation.SET, "1048577")])
    controller.alter_configs(
        Resource.GROUP, "g", [Change("share.isolation.level", ConfigOperation.SET, "read_committed")]
    )
    before = seen(world)
    assert [topic[0] for topic in before[0]] == ["a", "c"]
    world.restart()
    assert seen(world) == before
    config = world.controller.topic_config("a")
    assert (config.segment_ms, config.retention_ms, config.segment_bytes) == (5, 7, 1048577)


def test_restart_raises_leader_epochs(world):
    world.controller.create_topic("orders", 2, {})
    for epoch in (2, 4, 6):
        world.restart()
        assert epochs(world.controller.topics["orders"]) == [epoch, epoch]
        assert [p.leader_epoch for p in world.broker.replicas.of_topic("orders")] == [epoch, epoch]


def test_internal_topics_have_the_configs_of_kafka(world):
    controller = world.controller
    offsets = controller.ensure(OFFSETS_TOPIC)
    assert (len(offsets.partitions), offsets.internal) == (50, True)
    assert offsets.configs == {
        "cleanup.policy": "compact",
        "compression.type": "producer",
        "segment.bytes": "104857600",
    }
    assert controller.ensure(OFFSETS_TOPIC) is offsets
    transactions = controller.ensure(TRANSACTIONS_TOPIC)
    assert transactions.configs == {
        "cleanup.policy": "compact",
        "compression.type": "uncompressed",
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": "2",
        "segment.bytes": "104857600",
    }
    assert controller.ensure(SHARE_STATE_TOPIC).configs["cleanup.policy"] == "compact"
    assert controller.ensure("orders").internal is False


def test_topic_inherits_broker_configs():
    world = WholeBroker(log_retention_hours=5, log_roll_ms=9, num_partitions=4, log_flush_scheduler_interval_ms=77)
    controller = world.controller
    topic = controller.create_topic("orders", -1, {})
    config = controller.topic_config("orders")
    assert (len(topic.partitions), config.retention_ms, config.segment_ms) == (4, 5 * 3_600_000, 9)
    assert controller.topic_config("orders").segment_bytes == 1 << 30


@pytest.mark.parametrize(("hours", "ms"), [("-1", -1), ("1", 3_600_000)])
def test_unlimited_retention_is_inherited(hours, ms):
    world = WholeBroker(log_retention_hours=hours)
    world.controller.create_topic("orders", 1, {})
    assert world.controller.topic_config("orders").retention_ms == ms


def test_internal_segment_bytes_allows_small_segments(world):
    world.controller.create_topic("orders", 1, {"internal.segment.bytes": "2000"})
    assert world.controller.topic_config("orders").segment_bytes == 2000


def test_config_changes_reach_the_logs(world):
    controller = world.controller
    controller.create_topic("orders", 2, {})
    controller.alter_configs(Resource.TOPIC, "orders", [Change("retention.ms", ConfigOperation.SET, "5")])
    assert [p.log.config.retention_ms for p in world.broker.replicas.of_topic("orders")] == [5, 5]
    controller.alter_configs(Resource.BROKER, "", [Change("log.segment.bytes", ConfigOperation.SET, "2000000")])
    assert [p.log.config.segment_bytes for p in world.broker.replicas.of_topic("orders")] == [2000000, 2000000]


def test_validate_only_changes_nothing(world):
    controller = world.controller
    made = controller.create_topics([CreatableTopic("orders", 2, 1)], validate_only=True)
    assert sum(isinstance(record, PartitionRecord) for record in made[0]) == 2
    assert controller.topics == {}
    controller.create_topic("orders", 1, {})
    wish = [CreatePartitionsTopic("orders", 3, None)]
    assert controller.create_partitions(wish, validate_only=True) == [None]
    change = [Change("retention.ms", ConfigOperation.SET, "5")]
    assert controller.alter_configs(Resource.TOPIC, "orders", change, validate_only=True) is None
    assert (len(controller.topics["orders"].partitions), controller.topics["orders"].configs) == (1, {})


# producer ids


def test_producer_ids_are_unique_after_restarts(world):
    given = []
    for _ in range(3):
        given += [world.controller.next_producer_id() for _ in range(SHIPPED.producer_id_block + 1)]
        world.restart()
    assert len(set(given)) == len(given)
    assert given[: SHIPPED.producer_id_block] == list(range(given[0], given[0] + SHIPPED.producer_id_block))


def test_clock_that_is_behind_costs_one_skip_for_each_controller_and_not_for_each_block(world, monkeypatch):
    world.controller.next_producer_id()
    monkeypatch.setattr(from_clock, "producer_id", lambda _: 0)
    world.restart()
    given = [world.controller.next_producer_id() for _ in range(3 * SHIPPED.producer_id_block)]
    assert given == list(range(given[0], given[0] + len(given)))


@pytest.mark.parametrize("wall_ms", [-1, 0, 1_800_000_000_000, 2**53 // 1000, 2**63 - 1])
def test_producer_ids_are_exact_in_javascript_whatever_the_clock_shows(wall_ms):
    assert 0 <= from_clock.producer_id(wall_ms) < 2**53 - 10**15


def test_no_producer_id_is_given_if_the_disk_fails(world):
    world.disk.failing = True
    assert world.controller.next_producer_id() is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.disk.failing = False
    assert type(world.controller.next_producer_id()) is int


# a disk that refuses


def refused_everywhere(world):
    controller = world.controller
    full = ErrorCode.KAFKA_STORAGE_ERROR
    assert controller.create_topic("more", 1, {}) is full
    assert more(world, "orders", 5).error is full
    assert controller.alter_configs(Resource.TOPIC, "orders", [Change("retention.ms", 0, "5")]).error is full
    assert controller.alter_configs(Resource.BROKER, "", [Change("log.retention.ms", 0, "5")]).error is full
    assert controller.ensure(OFFSETS_TOPIC) is full
    assert controller.delete_topic("orders") is full


@pytest.mark.parametrize("state", ["failing", "full"])
def test_failed_write_changes_nothing(world, state):
    controller = world.controller
    controller.create_topic("orders", 2, {})
    before = seen(world)
    setattr(world.disk, state, True)
    refused_everywhere(world)
    assert seen(world) == before
    assert [p.index for p in world.broker.replicas.of_topic("orders")] == [0, 1]
    setattr(world.disk, state, False)
    assert controller.create_topic("more", 1, {}).name == "more"
    before = seen(world)
    world.restart()
    assert seen(world) == before


# how much


@pytest.mark.slow
def test_more_than_ten_thousand_partitions_are_refused(world):
    controller = world.controller
    outcome = controller.create_topics([CreatableTopic("a", 5000, 1), CreatableTopic("b", 5001, 1)])
    assert outcome == [creation.TOO_MANY_PARTITIONS] * 2
    assert controller.create_topics([CreatableTopic("a", 10_000, 1)]) == [creation.TOO_MANY_RECORDS]
    assert controller.create_topics([CreatableTopic("a", 2**31 - 1, 1)] * 2) == [creation.TOO_MANY_PARTITIONS] * 2
    assert controller.topics == {}
    controller.create_topic("a", 1, {})
    controller.create_topic("b", 1, {})
    assert more(world, "a", 10_002) == creation.TOO_MANY_PARTITIONS
    wishes = [CreatePartitionsTopic("a", 6001, None), CreatePartitionsTopic("b", 6001, None)]
    assert controller.create_partitions(wishes, validate_only=True) == [None, creation.TOO_MANY_PARTITIONS]
    assert [len(topic.partitions) for topic in controller.topics.values()] == [1, 1]


@pytest.mark.slow
def test_metadata_log_size_is_bounded(world):
    controller = world.controller
    controller.create_topic("orders", 1, {})
    for number in range(3000):
        value = str(number).zfill(300)
        assert controller.alter_configs(Resource.TOPIC, "orders", [Change("segment.ms", 0, f"1{value[-9:]}")]) is None
        assert controller.alter_configs(Resource.CLIENT_METRICS, value[:90], [Change("metrics", 0, value)]) is None
        assert controller.alter_configs(Resource.CLIENT_METRICS, value[:90], [Change("metrics", 1, None)]) is None
    assert sum(name.endswith(".checkpoint") for name in world.disk.list(METADATA_FOLDER)) == 1
    assert world.broker.quorum.log.unsnapshotted_bytes < 300_000
    before = seen(world)
    world.restart()
    assert seen(world) == before


def test_topic_names_that_differ_only_in_dot_and_underscore_collide(world):
    controller = world.controller
    controller.create_topic("a.b", 1, {})
    assert controller.create_topic("a_b", 1, {}) is ErrorCode.INVALID_TOPIC_EXCEPTION
    world.restart()
    assert world.controller.create_topic("a_b", 1, {}) is ErrorCode.INVALID_TOPIC_EXCEPTION
    world.controller.delete_topic("a.b")
    assert world.controller.create_topic("a_b", 1, {}).name == "a_b"


def test_snapshot_keeps_leader_epochs(world):
    world.controller.create_topic("orders", 1, {})
    world.restart()
    world.broker.quorum.log.write_snapshot(world.broker.snapshot(), world.broker.metadata.end_offset)
    world.settle()
    world.restart()
    assert epochs(world.controller.topics["orders"]) == [4]


@pytest.mark.slow
def test_old_snapshots_are_deleted(world):
    controller = world.controller
    for number in range(1000):
        value = f"{number}," * 5000
        assert (
            controller.alter_configs(Resource.CLIENT_METRICS, "m", [Change("metrics", 0, value[:32_000] + "x")]) is None
        )
    assert sum(world.disk.size(f"{METADATA_FOLDER}/{name}") for name in world.disk.list(METADATA_FOLDER)) < 10 << 20
    world.restart()
    assert world.controller.state.configs[Resource.CLIENT_METRICS, "m"]["metrics"].startswith("999,")


@pytest.mark.slow
def test_changes_continue_if_the_disk_refuses_a_snapshot(world):
    world.disk.fail("replace", f"{METADATA_FOLDER}/*.checkpoint", full=True)
    names = [f"{number}-".ljust(200, "x") for number in range(200)]
    for name in names:
        assert world.controller.create_topic(name, 40, {}).name == name
        while world.broker.quorum.log.writes_snapshot:
            world.broker.wake(world.now())
            world.settle()
    assert sum("no snapshot was written" in report for report in world.reports) == 1
    assert any(name.endswith(".checkpoint") for name in world.disk.list(METADATA_FOLDER))
    world.restart()
    assert list(world.controller.topics) == names


def test_too_large_change_is_refused(world):
    controller = world.controller
    value = ",".join(f"m{number}" for number in range(6000))
    assert controller.alter_configs(Resource.CLIENT_METRICS, "m", [Change("metrics", 0, value[:40_000])]).error == 40
    controller.create_topic("orders", 1, {})
    names = [f"listener.name.l{number}.ssl.keystore.location" for number in range(300)]
    changes = [Change(name, 0, "x" * 32_000) for name in names]
    assert controller.alter_configs(Resource.BROKER, "1", changes) == creation.TOO_MANY_RECORDS
    assert (Resource.BROKER, "1") not in controller.state.configs


def test_restart_raises_epochs_in_several_batches(world, monkeypatch):
    monkeypatch.setattr(creation, "MAX_RECORDS", 7)
    for name in "abcde":
        world.controller.create_topic(name, 5, {})
    world.restart()
    assert [epochs(topic) for topic in world.controller.topics.values()] == [[2] * 5] * 5
