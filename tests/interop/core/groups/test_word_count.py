"""The word count of Kafka Streams on three brokers, with exactly-once. It needs a JDK, and Maven downloads the jars.

Each word must get the counts 1, 2, 3, … in the output, while an instance joins, the coordinator is killed, and an instance is killed.
"""

import os
import shutil
import subprocess
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.drivers import JAVA
from support.forking import Served
from support.served import TIMEOUT_S, wait_for
from support.sizes import size
from support.wire.raw_client import RawClient
from tautolog.core.groups.classic.subscription import read_assignment
from tautolog.experiments.systems.kafka import VERSION
from tautolog.local.served import QUICK_GROUPS
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
GROUP = "word-count"
LINES = ["one two three four", "two four six eight", "three six nine twelve"] * 10
SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "group.streams.heartbeat.interval.ms": 500,
    "group.streams.session.timeout.ms": 15_000,
    "group.streams.num.standby.replicas": 1,
    "group.streams.topology.description.plugin.class": "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
}
CONFIGS = [
    f"application.id={GROUP}",
    "processing.guarantee=exactly_once_v2",
    "statestore.cache.max.bytes=0",
    "replication.factor=3",
]
PROTOCOLS = {"classic": ["session.timeout.ms=15000", "num.standby.replicas=1"], "streams": []}


@pytest.fixture(scope="module")
def class_path(tmp_path_factory):
    if not all(map(shutil.which, ("javac", "mvn"))):
        pytest.skip("this test needs a JDK and Maven")
    folder = tmp_path_factory.mktemp("classes")
    options = [f"-Dkafka.version={VERSION}", f"-Dmdep.outputFile={folder / 'jars'}"]
    subprocess.run(
        ["mvn", "-q", "-B", "-f", HERE / "pom.xml", *options, "dependency:build-classpath"], check=True, timeout=600
    )
    jars = (folder / "jars").read_text()
    subprocess.run(["javac", "-cp", jars, "-d", folder, HERE / "WordCount.java"], check=True, timeout=TIMEOUT_S)
    return f"{jars}{os.pathsep}{folder}"


class Application:
    """The brokers, the instances, and the clients of the test. `stack` ends them."""

    def __init__(self, stack, folder, class_path, protocol):
        self.stack, self.folder, self.class_path, self.protocol = stack, folder, class_path, protocol
        self.brokers = stack.enter_context(Served(folder, QUICK_GROUPS | SETTINGS, brokers=3))
        self.alive = [1, 2, 3]
        self.ask(1, 19, 7, CreateTopicsRequest([CreatableTopic("lines", 2, 3), CreatableTopic("counts", 1, 3)], 30_000))
        address = {"bootstrap.servers": self.brokers.bootstrap}
        self.producer = Producer(address | {"enable.idempotence": True})
        reading = {"group.id": "test", "enable.auto.commit": False, "isolation.level": "read_committed"}
        self.consumer = stack.enter_context(closing(Consumer(address | reading)))
        self.consumer.assign([TopicPartition("counts", 0, 0)])
        self.sent, self.counted = Counter(), Counter()

    def ask(self, node_id, key, version, body):
        with RawClient(self.brokers.address_of(node_id)) as client:
            return client.ask(key, version, body)

    def start(self, name):
        own = [
            f"state.dir={self.folder / name}",
            f"bootstrap.servers={self.brokers.bootstrap}",
            f"application.server={name}:1",
        ]
        command = [*JAVA, f"-Djava.io.tmpdir={self.folder}", "-cp", self.class_path, "WordCount"]
        command += [*CONFIGS, *own, f"group.protocol={self.protocol}", *PROTOCOLS[self.protocol]]
        with (self.folder / f"{name}.log").open("w") as log:
            process = self.stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stderr=log))
        self.stack.callback(process.kill)
        return process

    def send(self):
        for number, line in enumerate(LINES):
            self.producer.produce("lines", line, partition=number % 2)
            self.sent.update(line.split())
        assert self.producer.flush(TIMEOUT_S) == 0

    def has_counted(self):
        for record in self.consumer.consume(1000, 0.3):
            if record.error() is None:
                word = record.key().decode()
                self.counted[word] += 1
                assert int(record.value()) == self.counted[word] <= self.sent[word], word
        return self.counted == self.sent

    def coordinator(self):
        return self.ask(self.alive[0], 10, 3, FindCoordinatorRequest(GROUP)).node_id

    def described(self):
        return self.ask(self.coordinator(), 89, 1, StreamsGroupDescribeRequest([GROUP], False, True)).groups[0]

    def busy_members(self):
        if self.protocol == "streams":
            return sum(bool(member.assignment.active_tasks) for member in self.described().members)
        members = self.ask(self.coordinator(), 15, 5, DescribeGroupsRequest([GROUP])).groups[0].members
        return sum(bool(read_assignment(member.member_assignment)) for member in members)

    def count(self, members):
        """Send lines. Wait until they are counted, and this number of members has tasks."""
        self.send()
        wait_for(lambda: self.has_counted() and self.busy_members() == members)


@pytest.mark.parametrize("protocol", size(["streams"], [*PROTOCOLS]))
def test_each_word_is_counted_once(tmp_path, class_path, protocol):
    with ExitStack() as stack:
        application = Application(stack, tmp_path, class_path, protocol)
        first = application.start("first")
        application.count(members=1)
        second = application.start("second")
        application.count(members=2)

        coordinator = application.coordinator()
        application.send()
        application.brokers.kill(coordinator)
        application.alive.remove(coordinator)
        application.count(members=2)

        application.send()
        first.kill()
        application.count(members=1)
        second.communicate(timeout=TIMEOUT_S)
        assert second.returncode == 0
        if protocol == "streams":
            group = application.described()
            assert (group.group_state, len(group.topology_description.subtopologies)) == ("Empty", 2)
