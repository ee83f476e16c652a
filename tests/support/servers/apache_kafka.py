"""Any release of Apache Kafka with KRaft, from Maven Central, as a target of the stateful test."""

import os
import signal
from contextlib import contextmanager

from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.experiments.systems.kafka import ApacheKafka, cache_of, download, start_all
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.testing import ExternalKafka

SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.min.session.timeout.ms": "6000",
    "group.consumer.session.timeout.ms": "6000",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.heartbeat.interval.ms": "500",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "1000",
    "log.cleaner.backoff.ms": "1000",
    "log.cleaner.dedupe.buffer.size": str(8 << 20),
}
"""With the default intervals, no example would last long enough for retention or compaction."""
FOR_COMPARISONS = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "share.coordinator.state.topic.num.partitions": "2",
    "log.cleaner.dedupe.buffer.size": str(8 << 20),
}
"""They only save time and memory."""


class Release(ApacheKafka):
    """A JVM that starts cheaply, because the test restarts it often and gives it little load."""

    def __init__(self, version, folder, **options):
        super().__init__(folder, heap="384m", **options)
        self.jars = cache_of(version)

    def java(self, heap, main, *arguments):
        (binding,) = self.jars.glob("log4j-slf4j-impl-*.jar")  # it comes first, because Kafka 3 brings another one
        options = [
            f"-Xmx{heap}",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            f"-Dlog4j2.configurationFile={self._logging}",
        ]
        return [self.program, *options, "-cp", f"{binding}:{self.jars}/*", main, *arguments]

    def signal(self, number):
        for pid in self.pids():
            os.kill(pid, number)


def brokers_known_to(node):
    """A node that has started learns of the others a little later."""
    with RawClient(("127.0.0.1", node.port)) as client:
        return client.ask(api_keys.METADATA, 9, MetadataRequest([])).brokers


@contextmanager
def running(version, folder, brokers=1, settings=SETTINGS):
    """Yield an `ExternalKafka` that can kill and pause the brokers."""
    if (why := download(version)) is not None:
        raise RuntimeError(f"Apache Kafka cannot run: {why}")
    settings = settings | {
        "offsets.topic.replication.factor": str(brokers),
        "transaction.state.log.replication.factor": str(brokers),
        "transaction.state.log.min.isr": str(min(2, brokers)),
    }
    nodes = [Release(version, folder / str(n), settings=settings, node_id=n) for n in range(1, brokers + 1)]
    for node in nodes:
        node.nodes = nodes
    try:
        start_all(nodes)
        wait_for(lambda: all(len(brokers_known_to(node)) == brokers for node in nodes))
        yield ExternalKafka(
            ",".join(node.bootstrap for node in nodes),
            stop=lambda node_id: nodes[node_id - 1].kill(),
            start=lambda node_id: nodes[node_id - 1].start(),
            pause=lambda node_id: nodes[node_id - 1].signal(signal.SIGSTOP),
            resume=lambda node_id: nodes[node_id - 1].signal(signal.SIGCONT),
        )
    finally:
        for node in nodes:
            node.kill()
