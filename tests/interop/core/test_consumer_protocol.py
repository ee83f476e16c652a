"""confluent-kafka with `group.protocol=consumer` (KIP-848): the broker assigns the partitions."""

from __future__ import annotations

import signal
import subprocess
import sys
import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.served import TIMEOUT_S

pytestmark = pytest.mark.slow

FAST = {
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.heartbeat.interval.ms": "100",
    "group.consumer.min.session.timeout.ms": "1000",
    "group.consumer.session.timeout.ms": "3000",
    "group.consumer.assignment.interval.ms": "0",
    "group.initial.rebalance.delay.ms": "0",
}
"""Short intervals, so that rebalances take no seconds."""


@pytest.fixture(scope="module")
def bootstrap(serve_session):
    return serve_session(settings=FAST).bootstrap


class Member:
    """A consumer that notes what it gets and what it loses."""

    def __init__(self, bootstrap, group, topic, **options):
        self.revoked = []
        self.lost = []
        self.read = []
        self.consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": group,
                "group.protocol": "consumer",
                "auto.offset.reset": "earliest",
                "log_level": 0,
                **options,
            }
        )
        self.consumer.subscribe([topic], on_revoke=self._revoke, on_lost=self._lose)

    def _revoke(self, _, partitions):
        self.revoked += [partition.partition for partition in partitions]

    def _lose(self, _, partitions):
        self.lost += [partition.partition for partition in partitions]

    def poll(self):
        message = self.consumer.poll(0.02)
        if message is not None:
            assert message.error() is None
            self.read.append((message.partition(), message.offset()))

    def owned(self):
        return sorted(partition.partition for partition in self.consumer.assignment())


def wait(members, goal):
    deadline = time.monotonic() + TIMEOUT_S
    while not goal():
        assert time.monotonic() < deadline, [member.owned() for member in members]
        for member in members:
            member.poll()


def topic_with_records(bootstrap, name, partitions=4, each=5):
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    admin.create_topics([NewTopic(name, partitions, 1)])[name].result(TIMEOUT_S)
    produce(bootstrap, name, partitions, each)
    return name


def produce(bootstrap, name, partitions, each):
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0})
    for partition in range(partitions):
        for _ in range(each):
            producer.produce(name, b"x", partition=partition)
    assert producer.flush(TIMEOUT_S) == 0


def shares(*members):
    return sorted(member.owned() for member in members)


def joining(bootstrap):
    members = []

    def start(topic, **options):
        members.append(Member(bootstrap, topic, topic, **options))
        return members[-1]

    yield start
    for member in members:
        member.consumer.close()


@pytest.fixture
def join(bootstrap):
    """`join(topic)` starts a member. All members leave at the end."""
    yield from joining(bootstrap)


@pytest.fixture
def join_cluster(kafka_cluster):
    """The same with three brokers."""
    yield from joining(kafka_cluster.bootstrap)


def test_only_moved_partitions_stop(bootstrap, join):
    topic = topic_with_records(bootstrap, "cp-moves")
    first = join(topic)
    wait([first], lambda: len(first.read) == 20)
    second = join(topic)
    wait([first, second], lambda: shares(first, second) == [[0, 1], [2, 3]])
    assert first.revoked == [2, 3]
    produce(bootstrap, topic, 4, 5)
    wait([first, second], lambda: len(first.read) + len(second.read) == 40)
    assert sorted(first.read + second.read) == [(partition, offset) for partition in range(4) for offset in range(10)]
    second.consumer.close()
    wait([first], lambda: first.owned() == [0, 1, 2, 3])
    assert (first.revoked, first.lost) == ([2, 3], [])


def test_member_that_commits_all_its_positions_stores_its_own_and_keeps_them(bootstrap, join):
    topic = topic_with_records(bootstrap, "cp-positions")
    first = join(topic, **{"enable.auto.commit": False})
    wait([first], lambda: len(first.read) == 20)
    second = join(topic, **{"enable.auto.commit": False})
    wait([first, second], lambda: shares(first, second) == [[0, 1], [2, 3]])
    positions = [TopicPartition(topic, index, 5) for index in range(4)]
    with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
        first.consumer.commit(offsets=positions, asynchronous=False)
    assert [one.offset == 5 for one in first.consumer.committed(positions, TIMEOUT_S)] == [True, True, False, False]
    produce(bootstrap, topic, 4, 5)
    wait([first, second], lambda: len(first.read) == 30)
    assert (first.owned(), first.lost) == ([0, 1], [])


def test_static_member_returns_without_a_rebalance(bootstrap, join):
    topic = topic_with_records(bootstrap, "cp-static")
    first = join(topic)
    wait([first], lambda: len(first.read) == 20)
    second = join(topic, **{"group.instance.id": "two"})
    wait([first, second], lambda: shares(first, second) == [[0, 1], [2, 3]])
    second.consumer.close()
    again = join(topic, **{"group.instance.id": "two"})
    wait([first, again], lambda: again.owned() == [2, 3])
    assert (first.owned(), first.revoked) == ([0, 1], [2, 3])


def test_regular_expression(bootstrap, join):
    topic = topic_with_records(bootstrap, "cp-regex")
    member = join("^cp-reg.x$")
    wait([member], lambda: len(member.read) == 20)
    assert member.consumer.assignment()[0].topic == topic


@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_group_changes_its_protocol_while_it_runs(bootstrap, join, strategy):
    topic = topic_with_records(bootstrap, f"cp-change-{strategy}")
    classic = {
        "group.protocol": "classic",
        "partition.assignment.strategy": strategy,
        "heartbeat.interval.ms": 100,
        "session.timeout.ms": 6000,
    }
    old = join(topic, **classic)
    wait([old], lambda: len(old.read) == 20)
    new = join(topic)
    wait([old, new], lambda: shares(old, new) == [[0, 1], [2, 3]])
    produce(bootstrap, topic, 4, 5)
    wait([old, new], lambda: len(set(old.read + new.read)) == 40)
    new.consumer.close()
    wait([old], lambda: old.owned() == [0, 1, 2, 3])
    produce(bootstrap, topic, 4, 5)
    wait([old], lambda: len(set(old.read + new.read)) == 60)
    assert old.owned() == [0, 1, 2, 3]


KILLED = """
import sys
from confluent_kafka import Consumer
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2], "group.protocol": "consumer"})
consumer.subscribe([sys.argv[2]])
while True:
    consumer.poll(0.05)
    if consumer.assignment():
        print("assigned", flush=True)
"""


def test_partitions_of_a_killed_member_move(bootstrap, join):
    topic = topic_with_records(bootstrap, "cp-killed")
    with subprocess.Popen([sys.executable, "-c", KILLED, bootstrap, topic], stdout=subprocess.PIPE) as other:
        assert other.stdout.readline() == b"assigned\n"
        member = join(topic)
        wait([member], lambda: len(member.owned()) == 2)
        other.send_signal(signal.SIGKILL)
    wait([member], lambda: len(member.read) == 20)
    assert member.owned() == [0, 1, 2, 3]


@pytest.mark.kafka(partitions=4, config=FAST)
def test_members_continue_when_their_coordinator_is_killed(kafka_cluster, join_cluster):
    topic = kafka_cluster.topic("cp-coordinator")
    produce(kafka_cluster.bootstrap, topic, 4, 5)
    first = join_cluster(topic)
    wait([first], lambda: len(first.read) == 20)
    second = join_cluster(topic)
    wait([first, second], lambda: shares(first, second) == [[0, 1], [2, 3]])
    coordinator = kafka_cluster.leader("__consumer_offsets")
    coordinator.kill()
    produce(kafka_cluster.bootstrap, topic, 4, 5)
    wait([first, second], lambda: len(set(first.read + second.read)) == 40)
    assert shares(first, second) == [[0, 1], [2, 3]]
    assert (first.lost, second.lost) == ([], [])
    second.consumer.close()
    wait([first], lambda: first.owned() == [0, 1, 2, 3])
