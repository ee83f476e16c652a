"""Measures three brokers and three brokers of Apache Kafka: `python -m benchmarks.cluster [--rounds N] [--seconds S]`.

All topics have three replicas, `min.insync.replicas=2` and `acks=all`. Both clusters run at the same time on the same
disk. This process sends the load to one of them at a time. A figure is the median of its rounds. The ratio compares
Tautolog with Apache Kafka.
"""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any, NamedTuple, Protocol, Self

from benchmarks import coordinators, librdkafka, raw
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

    name: str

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

    name = "Tautolog"

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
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

    name = "Apache Kafka"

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


class Row(NamedTuple):
    """One load. `titles` has a title for each figure that it measures, with the target of Tautolog: a ratio (with an x) or a limit."""

    titles: dict[str, str]
    measure: Callable[[Cluster, float], tuple[float, ...]]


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


def produce(size: int, batch: int, unit: float) -> Callable[[Cluster, float], tuple[float]]:
    settings = {"acks": "all", "batch.size": str(batch), "batch.num.messages": "100000", "linger.ms": "5"}

    def measure(cluster: Cluster, seconds: float) -> tuple[float]:
        topic, _ = new_topic(cluster)
        bootstrap, ahead = ",".join(cluster.addresses), max(20_000, 32 * batch // size)
        sent, took = librdkafka.produce(bootstrap, topic, size=size, seconds=seconds, ahead=ahead, settings=settings)
        return (sent / took * unit,)

    return measure


def latency(partitions: int = 1, *, consumer: bool = False) -> Callable[[Cluster, float], tuple[float, float]]:
    """The median and the 99th percentile."""

    def measure(cluster: Cluster, seconds: float) -> tuple[float, float]:
        topic, leader = new_topic(cluster, partitions)
        with consuming(cluster, topic) if consumer else nullcontext():
            times = raw.latency(cluster.addresses[leader - 1], topic, int(1000 * seconds))
        return times[len(times) // 2], times[len(times) * 99 // 100]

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


def transactions(cluster: Cluster, seconds: float) -> tuple[float]:
    topic, _ = new_topic(cluster, 3)
    return (coordinators.transactions(",".join(cluster.addresses), topic, partitions=3, records=100, seconds=seconds),)


def rebalance(cluster: Cluster, _: float) -> tuple[float]:
    topic = new_topic(cluster, 100)[0]
    return (1000 * coordinators.rebalance(",".join(cluster.addresses), topic, partitions=100, members=50),)


def share_group(cluster: Cluster, seconds: float) -> tuple[float]:
    topic, _ = new_topic(cluster)
    return (coordinators.share(",".join(cluster.addresses), topic, count=int(50_000 * seconds)) / 1000,)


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


def leader_dies(cluster: Cluster, seconds: float) -> tuple[float]:
    """Kill the leader with kill -9 under load."""
    topic, leader = new_topic(cluster)
    with Sending(cluster, topic) as load:
        load.go_on(seconds)
        os.kill(cluster.pid(leader), signal.SIGKILL)
        load.go_on(SETTLED_S)
    cluster.restart(leader)
    return (load.longest_gap,)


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
    Row({"acks=all, 1 MB batches, MB/s": ">= 2x"}, produce(1000, 1_000_000, 1e-3)),
    Row({"acks=all, 16 KB batches, MB/s": ">= 3x"}, produce(1000, 16_384, 1e-3)),
    Row({"acks=all, 100 B records, M records/s": ">= 1.5x"}, produce(100, 262_144, 1e-6)),
    Row({"one at a time, acks=all, p50, ms": "<= 1.3x", "the same, p99, ms": "<= 1.5x"}, latency()),
    Row({"with 300 partitions, p50, ms": "<= 1.3x", "with 300 partitions, p99, ms": "<= 1.5x"}, latency(300)),
    Row({"with a consumer, p50, ms": "<= 1.3x", "with a consumer, p99, ms": "<= 1.5x"}, latency(consumer=True)),
    Row({"coordinator: transactions of 100 records, 1/s": ">= 1x"}, transactions),
    Row({"coordinator: rebalance of 50 members (KIP-848), ms": "<= 1x"}, rebalance),
    Row({"coordinator: share group, k records/s": ">= 1x"}, share_group),
    Row({"leader killed: longest time without acknowledgements, s": "<= 1"}, leader_dies),
    Row(
        {"rolling restart: failed messages": "0", "rolling restart: longest time without acknowledgements, s": ""},
        rolling_restart,
    ),
)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cluster", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each row (default 3)")
    parser.add_argument("--seconds", type=float, default=2.0, help="length of one load (default 2)")
    parser.add_argument("--only", metavar="TEXT", default="", help="only the rows whose title has this text")
    parser.add_argument("--without-kafka", action="store_true", help="only Tautolog")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))  # so that all brokers are stopped
    folder = Path(tempfile.mkdtemp(prefix="tautolog-bench-"))
    clusters: list[Cluster] = [Ours(folder / "ours")]
    why = "not asked for" if options.without_kafka else kafka.ApacheKafka.missing()
    if why is None:
        clusters.append(Kafka(folder / "kafka"))
    else:
        print(f"without Apache Kafka: {why}")
    print(f"{'':58}" + "".join(f"{cluster.name:>15}" for cluster in clusters) + "      ratio   target")
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        for cluster in clusters:
            stack.callback(cluster.close)
        show("start of three brokers, s", [cluster.start() for cluster in clusters], "<= 0.8")
        for row in ROWS:
            if not any(options.only in title for title in row.titles):
                continue
            rounds = [[row.measure(cluster, options.seconds) for cluster in clusters] for _ in range(options.rounds)]
            for number, (title, target) in enumerate(row.titles.items()):
                values = zip(*([figures[number] for figures in one] for one in rounds), strict=True)
                show(title, [statistics.median(found) for found in values], target)
        memory = [max(resident_mb(cluster.pid(number)) for number in NUMBERS) for cluster in clusters]
        show("memory of the largest broker, MB", memory, "<= 150")
    return 0


def show(title: str, figures: list[float], target: str) -> None:
    """Print one line: the figure of each cluster, and the ratio."""
    ratio = f"{figures[0] / figures[1]:.2f}x" if len(figures) > 1 and figures[1] else ""
    print(f"{title:58}" + "".join(f"{figure:15.3g}" for figure in figures) + f"{ratio:>11}   {target}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
