"""Creates topics and sends load over one socket, without a client library."""

from __future__ import annotations

from tautolog.experiments.systems.client import Client
from tautolog.experiments.systems.kafka import KafkaClient


class Topic(KafkaClient):
    """An existing topic."""

    def __init__(self, bootstrap: str, name: str) -> None:
        super().__init__(int(bootstrap.rpartition(":")[2]), name)

    def _create(self) -> None:
        pass


def create_topic(bootstrap: str, name: str) -> None:
    """Create a topic with one partition, and wait until it has a leader."""
    KafkaClient(int(bootstrap.rpartition(":")[2]), name).close()


def delete_topic(bootstrap: str, name: str) -> None:
    with Topic(bootstrap, name) as topic:
        topic.delete()


def latency(client: Client, count: int) -> tuple[float, float]:
    """Send `count` messages one at a time. Return the median and the 99th percentile of their times, in ms."""
    client.produce(1, count=1)
    times = client.latencies(max(1, count))
    return times[len(times) // 2], times[len(times) * 99 // 100]
