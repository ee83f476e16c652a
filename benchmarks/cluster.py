"""Measures three brokers and three brokers of Apache Kafka: `python -m benchmarks.cluster [--rounds N] [--seconds S]`.

All topics have three replicas, `min.insync.replicas=2` and `acks=all`. Both clusters run at the same time on the same
disk. This process sends the load to one of them at a time.
"""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any, Protocol, Self

from benchmarks import coordinators, librdkafka, raw
from benchmarks.framework import OURS, CommandLine, Row, Table, scratch
from tautolog.experiments.systems import kafka
from tautolog.local.process import resident_mb
from tautolog.local.served import QUICK_GROUPS, Served

NUMBERS = (1, 2, 3)
SETTLED_S = 5.0
"""After a broker's death, the load goes on for so long with the new leader."""
TIMEOUT_S = 120.0
SMALL_TOPICS = {
    f"{topic}.num.partitions": 3
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
}
"""With the default of 50 partitions, the brokers would still create these topics during a measurement."""


class Cluster(Protocol):
    """Three brokers, 1 to 3."""

    @property
    def addresses(self) -> list[str]:
        """The address of each broker for clients."""

    def start(self) -> float:
        """Start all brokers, and return the seconds until each has answered."""

    def pid(self, number: int) -> int:
        """The process id of a broker."""

    def stop(self, number: int) -> None:
        """Shut a broker down with SIGTERM, and wait until it has ended."""

    def restart(self, number: int) -> None:
        """Start a broker that has ended."""

    def close(self) -> None:
        """End all brokers."""


class Ours:
    """Tautolog. One command starts three processes."""

    def __init__(self, folder: Path) -> None:
        self._brokers = Served(
            folder,
            {"min.insync.replicas": 2, **QUICK_GROUPS, **SMALL_TOPICS},
            brokers=3,
            arguments=("--log-level", "warning"),
        )
        self.pid = self._brokers.pid_of
        self.stop = self._brokers.end
        self.restart = self._brokers.restart
        self.close = self._brokers.stop

    @property
    def addresses(self) -> list[str]:
        return self._brokers.bootstrap.split(",")

    def start(self) -> float:
        began = time.monotonic()
        self._brokers.start()
        return time.monotonic() - began


class Kafka:
    """Apache Kafka 4.4.0. Each node is both a broker and a controller."""

    def __init__(self, folder: Path) -> None:
        settings = {"min.insync.replicas": "2", "offsets.topic.replication.factor": "3"}
        settings |= {name: str(value) for name, value in SMALL_TOPICS.items()}
        for topic in ("transaction.state.log", "share.coordinator.state.topic"):
            settings |= {f"{topic}.replication.factor": "3", f"{topic}.min.isr": "2"}
        self._nodes = kafka.cluster(folder, settings, heap="512m")
        self.addresses = [node.bootstrap for node in self._nodes]

    def start(self) -> float:
        return kafka.start_all(self._nodes)

    def pid(self, number: int) -> int:
        process = self._nodes[number - 1].process
        assert process is not None
        return process.pid

    def stop(self, number: int) -> None:
        self._nodes[number - 1].stop()

    def restart(self, number: int) -> None:
        self._nodes[number - 1].start()

    def close(self) -> None:
        for node in self._nodes:
            node.stop()


@contextmanager
def admin(cluster: Cluster) -> Iterator[Any]:
    from kafka import KafkaAdminClient

    client = KafkaAdminClient(bootstrap_servers=cluster.addresses)
    try:
        yield client
    finally:
        client.close()


def new_topic(cluster: Cluster, partitions: int = 1) -> tuple[str, int]:
    """Create a topic with three replicas. Return its name, and the broker that leads its first partition."""
    from confluent_kafka import Producer
    from kafka.admin import NewTopic

    name = f"bench-{time.monotonic_ns()}"
    with admin(cluster) as client:
        client.create_topics([NewTopic(name, partitions, 3)])
        producer = Producer({"bootstrap.servers": ",".join(cluster.addresses), "acks": "all", "log_level": 0})
        for partition in range(partitions):
            producer.produce(name, b"first", partition=partition)
        assert producer.flush(TIMEOUT_S) == 0  # now all replicas of all partitions work
        (topic,) = client.describe_topics([name])
    return name, next(int(found["leader_id"]) for found in topic["partitions"] if found["partition_index"] == 0)


def produce(size: int, batch: int, unit: float) -> Callable[[Cluster, float], float]:
    settings = {"acks": "all", "batch.size": str(batch), "batch.num.messages": "100000", "linger.ms": "5"}

    def measure(cluster: Cluster, seconds: float) -> float:
        topic, _ = new_topic(cluster)
        bootstrap, ahead = ",".join(cluster.addresses), max(20_000, 32 * batch // size)
        sent, took = librdkafka.produce(bootstrap, topic, size=size, seconds=seconds, ahead=ahead, settings=settings)
        return sent / took * unit

    return measure


def latency(partitions: int = 1, *, consumer: bool = False) -> Callable[[Cluster, float], tuple[float, float]]:
    """The median and the 99th percentile."""

    def measure(cluster: Cluster, seconds: float) -> tuple[float, float]:
        topic, leader = new_topic(cluster, partitions)
        with (
            consuming(cluster, topic) if consumer else nullcontext(),
            raw.Topic(cluster.addresses[leader - 1], topic) as client,
        ):
            return raw.latency(client, int(1000 * seconds))

    return measure


@contextmanager
def consuming(cluster: Cluster, topic: str) -> Iterator[None]:
    """Another process reads the topic in this block."""
    command = [sys.executable, "-m", "tautolog", "consume", topic, "--follow"]
    with subprocess.Popen([*command, "--bootstrap", ",".join(cluster.addresses)], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()  # it has begun to read
        reader = threading.Thread(target=process.stdout.read)
        reader.start()
        try:
            yield
        finally:
            process.terminate()
            reader.join()


def transactions(cluster: Cluster, seconds: float) -> float:
    topic, _ = new_topic(cluster, 3)
    return coordinators.transactions(",".join(cluster.addresses), topic, partitions=3, records=100, seconds=seconds)


def rebalance(cluster: Cluster, _: float) -> float:
    topic = new_topic(cluster, 100)[0]
    return 1000 * coordinators.rebalance(",".join(cluster.addresses), topic, partitions=100, members=50)


def share_group(cluster: Cluster, seconds: float) -> float:
    topic, _ = new_topic(cluster)
    return coordinators.share(",".join(cluster.addresses), topic, count=int(50_000 * seconds)) / 1000


class Sending:
    """Sends messages with acks=all and the defaults of librdkafka, in a thread, until the block ends.

    `acknowledged` has the time of each acknowledgement, and `failed` the error of each message that failed.
    """

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.acknowledged: list[float] = []
        self.failed: list[object] = []
        self._bootstrap = ",".join(cluster.addresses)
        self._topic = topic
        self._ending = False
        self._news = threading.Condition()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ending = True
        self._thread.join()

    @property
    def longest_gap(self) -> float:
        """The longest time between two acknowledgements, in seconds."""
        return max(after - before for before, after in itertools.pairwise(self.acknowledged))

    def go_on(self, seconds: float) -> None:
        """Return when messages have been acknowledged for `seconds` from now on."""
        with self._news:
            first = len(self.acknowledged)
            if not self._news.wait_for(lambda: self._span(first) >= seconds, TIMEOUT_S):
                raise TimeoutError(f"{self._bootstrap} acknowledged nothing for a long time")

    def _span(self, first: int) -> float:
        return self.acknowledged[-1] - self.acknowledged[first] if first < len(self.acknowledged) else -1.0

    def _run(self) -> None:
        from confluent_kafka import Producer

        producer = Producer({"bootstrap.servers": self._bootstrap, "acks": "all", "linger.ms": 1, "log_level": 0})
        while not self._ending:
            producer.produce(self._topic, bytes(100), on_delivery=self._delivered)
            producer.poll(0.002)
        producer.flush(TIMEOUT_S)

    def _delivered(self, error: object, _: object) -> None:
        with self._news:
            if error is None:
                self.acknowledged.append(time.monotonic())
            else:
                self.failed.append(error)
            self._news.notify_all()


def leader_dies(cluster: Cluster, seconds: float) -> float:
    """Kill the leader with kill -9 under load."""
    topic, leader = new_topic(cluster)
    with Sending(cluster, topic) as load:
        load.go_on(seconds)
        os.kill(cluster.pid(leader), signal.SIGKILL)
        load.go_on(SETTLED_S)
    cluster.restart(leader)
    return load.longest_gap


def rolling_restart(cluster: Cluster, seconds: float) -> tuple[float, float]:
    """Stop each broker with SIGTERM and start it again, under load. The next one follows when all replicas are in sync."""
    topic, _ = new_topic(cluster)
    with Sending(cluster, topic) as load, admin(cluster) as client:
        for number in NUMBERS:
            load.go_on(seconds)
            cluster.stop(number)
            cluster.restart(number)
            while len(client.describe_topics([topic])[0]["partitions"][0]["isr_nodes"]) < len(NUMBERS):
                load.go_on(0.1)
        load.go_on(seconds)
    return len(load.failed), load.longest_gap


ROWS = (
    Row({"produce-1mb": "acks=all, 1 MB batches, MB/s"}, produce(1000, 1_000_000, 1e-3)),
    Row({"produce-16kb": "acks=all, 16 KB batches, MB/s"}, produce(1000, 16_384, 1e-3)),
    Row({"produce-100b": "acks=all, 100 B records, M records/s"}, produce(100, 262_144, 1e-6)),
    Row({"latency-p50": "one at a time, acks=all, p50, ms", "latency-p99": "the same, p99, ms"}, latency()),
    Row({"wide-p50": "with 300 partitions, p50, ms", "wide-p99": "with 300 partitions, p99, ms"}, latency(300)),
    Row({"read-p50": "with a consumer, p50, ms", "read-p99": "with a consumer, p99, ms"}, latency(consumer=True)),
    Row({"transactions": "coordinator: transactions of 100 records, 1/s"}, transactions),
    Row({"rebalance": "coordinator: rebalance of 50 members (KIP-848), ms"}, rebalance),
    Row({"share": "coordinator: share group, k records/s"}, share_group),
    Row({"leader-killed": "leader killed: longest time without acknowledgements, s"}, leader_dies),
    Row(
        {
            "rolling-failed": "rolling restart: failed messages",
            "rolling-gap": "rolling restart: longest time without acknowledgements, s",
        },
        rolling_restart,
    ),
)


def main() -> None:
    parser = CommandLine("benchmarks.cluster", __doc__, seconds=2.0)
    parser.add_argument("--without-kafka", action="store_true", help="only Tautolog")
    options = parser.parse_args()
    rows = parser.choose(ROWS, options.only)
    with scratch() as folder, ExitStack() as stack:
        clusters: dict[str, Cluster] = {OURS: Ours(folder / "ours")}
        if why := "not asked for" if options.without_kafka else kafka.ApacheKafka.missing():
            print(f"without Apache Kafka: {why}")
        else:
            clusters[kafka.ApacheKafka.name] = Kafka(folder / "kafka")
        for cluster in clusters.values():
            stack.callback(cluster.close)
        table = Table(options, list(clusters), [kafka.ApacheKafka.name])
        table.add("start", "start of three brokers, s", {name: [one.start()] for name, one in clusters.items()})
        table.compare(rows, clusters, options.seconds)
        memory = {name: [max(resident_mb(one.pid(number)) for number in NUMBERS)] for name, one in clusters.items()}
        table.add("memory", "memory of the largest broker, MB", memory)


if __name__ == "__main__":
    main()
