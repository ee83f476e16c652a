"""The sender of the commands writes each record once and in order, whatever becomes of its requests."""

import time
from collections import defaultdict

import pytest

from support.sizes import seeds
from tautolog.client import partitioners, positions, sending
from tautolog.client.admin.topics import add_partitions
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput, Unconfirmed
from tautolog.client.link import connect
from tautolog.client.reading.fetching import TopicReader
from tautolog.client.records import NewRecord
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())


def client(kafka, **configs):
    return Cluster(kafka.bootstrap, {"request.timeout.ms": "3000", **configs}, warn=lambda _: None)


def numbered(number, key=None, partition=None):
    return NewRecord(key, b"%d" % number, [], partition)


def stored(kafka, topic):
    """The partition, the offset and the number of each record."""
    with connect(client(kafka)) as link:
        starts, ends = map(positions.by_index, positions.bounds(link, positions.partitions_of(link, topic)))
        reader = TopicReader(link, topic, ends, committed=False, unreadable=pytest.fail)
        return sorted((record.partition, record.offset, int(record.value)) for record in reader.read(starts))


def numbers(kafka, topic):
    return [number for _, _, number in stored(kafka, topic)]


def hold_responses(world, broker):
    """Let no response of a broker reach the test, until the returned function is called."""

    def hold(pipe, _):
        pipe.stalled |= (pipe.link.source, pipe.link.target) == (broker.name, "test")

    world._world.network.observers.append(hold)
    return lambda: world._world.network.observers.remove(hold)


@simulated(seeds=seeds(1, 10), faults=())
def test_kills_leader_changes_and_lost_responses_lose_and_double_nothing(world):
    kafka = world.kafka(3, {"orders": 3})
    acknowledged = []

    def note(number, partition, offset):
        acknowledged.append((partition, offset, number))

    of_application = {"enable.idempotence": "false", "retries": "0"}  # a redrive or a restore must not obey these
    with sending.sender(client(kafka, **of_application), on_acknowledged=note) as sender:
        unsent = iter(range(10_000))

        def send_for(seconds):
            for _ in range(10 * seconds):
                number = next(unsent)
                sender.send("orders", numbered(number, key=b"%d" % (number % 7)), token=number)
                time.sleep(0.1)

        send_for(1)
        for partition, fault, repair in ((0, "kill", "restart"), (1, "pause", "resume")):
            leader = kafka.leader("orders", partition)
            release = hold_responses(world, leader)
            send_for(4)  # the leader gets a batch twice, and its followers copy it
            getattr(leader, fault)()
            release()
            send_for(12)
            assert kafka.leader("orders", partition) is not leader
            getattr(leader, repair)()
            send_for(3)
        sender.finish()
    assert sorted(acknowledged) == stored(kafka, "orders")
    expected = defaultdict(list)
    for number in range(next(unsent)):
        expected[partitioners.partition_of_key(b"%d" % (number % 7), 3)].append(number)
    assert numbers(kafka, "orders") == expected[0] + expected[1] + expected[2]


@calm
def test_refusal_ends_only_its_topic_and_no_record_overtakes_it(world):
    kafka = world.kafka(1, {"orders": 1})
    kafka.create_topic("accounts", 1, {"cleanup.policy": "compact"})
    tokens = []
    with sending.sender(client(kafka), on_acknowledged=lambda token, *_: tokens.append(token)) as sender:
        for number in range(10):
            for topic in ("accounts", "orders"):
                sender.send(topic, numbered(number, key=None if number == 6 else b"k"), token=(topic, number))
        sender.flush()
        with pytest.raises(Failed, match="INVALID_RECORD"):
            sender.send("accounts", numbered(10, key=b"k"))
        sender.send("orders", numbered(10), token=("orders", 10))
        sender.flush()
    assert (list(sender.failures), sender.acknowledged) == (["accounts"], {"accounts": 6, "orders": 11})
    assert sorted(tokens) == [(topic, number) for topic in ("accounts", "orders") for number in numbers(kafka, topic)]


@calm
def test_sender_gives_up_at_its_deadline_and_then_sends_nothing(world):
    """No request has left, so the outcome is known."""
    kafka = world.kafka(1, {"orders": 2})
    warnings = []
    cluster = client(kafka, **{"delivery.timeout.ms": "20000"})
    cluster.warn = warnings.append
    with sending.sender(cluster) as sender:
        sender.send("orders", numbered(0, partition=0))
        sender.flush()
        kafka.brokers[0].kill()
        time.sleep(1)
        began = time.monotonic()
        for partition in (0, 1):
            sender.send("orders", numbered(1, partition=partition))
        with pytest.raises(Failed, match="did not acknowledge a record in time") as failure:
            sender.finish()
    assert not isinstance(failure.value, Unconfirmed)
    assert 20 <= time.monotonic() - began < 30
    assert [text.startswith("still waiting") for text in warnings] == [True]
    kafka.brokers[0].restart()
    time.sleep(10)
    assert numbers(kafka, "orders") == [0]


@calm
def test_outcome_is_unknown_if_a_response_was_lost_before_the_deadline(world):
    kafka = world.kafka(1, {"orders": 1})
    with sending.sender(client(kafka, **{"delivery.timeout.ms": "8000"})) as sender:
        sender.send("orders", numbered(0))
        sender.flush()
        release = hold_responses(world, kafka.brokers[0])
        sender.send("orders", numbered(1))
        with pytest.raises(Unconfirmed, match="did not acknowledge a record in time"):
            sender.finish()
    release()
    assert numbers(kafka, "orders") == [0, 1]


@calm
def test_record_does_not_wait_for_the_next_one_and_keys_follow_added_partitions(world):
    kafka = world.kafka(1, {"orders": 1})
    with sending.sender(client(kafka)) as sender:
        sender.send("orders", numbered(0, key=b"Ada"))
        time.sleep(1)
        assert numbers(kafka, "orders") == [0]
        with connect(client(kafka)) as link:
            add_partitions(link, "orders", 12)
        time.sleep(301)
        for number in (1, 2):  # the first one finds the metadata expired
            sender.send("orders", numbered(number, key=b"Ada"))
            sender.finish()
    assert stored(kafka, "orders")[-1] == (3, 0, 2)


@calm
def test_partitioner_of_the_configs_is_obeyed_or_refused(world):
    kafka = world.kafka(1, {"orders": 12})
    for number, configs in enumerate(({}, {"partitioner": "consistent_random"})):
        with sending.sender(client(kafka, **configs)) as sender:
            sender.send("orders", numbered(number, key=b"Ada"))
            sender.finish()
    for configs in ({"partitioner": "fnv1a"}, {"partitioner.class": "shop.ByRegion"}):
        with sending.sender(client(kafka, **configs)) as sender:
            sender.send("orders", numbered(2, key=b"Ada", partition=11))
            with pytest.raises(InvalidInput, match="is not supported"):
                sender.send("orders", numbered(3, key=b"Ada"))
            sender.finish()
    assert stored(kafka, "orders") == [(3, 0, 0), (4, 0, 1), (11, 0, 2), (11, 1, 2)]
