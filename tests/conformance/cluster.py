"""Conversations with three brokers. A conversation can stop and start brokers.

The first character of a connection's name is the number of its broker: `talk.ask(body, 9, "2")`, `talk.ask(body, 9, "2 again")`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from conformance.talk import Connection, Talk
from support.forking import Served
from support.served import wait_for
from tautolog.experiments.systems.kafka import ApacheKafka
from tautolog.protocol.messages import create_topics, metadata
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest

NUMBERS = (1, 2, 3)


class Cluster(Protocol):
    """Three brokers, 1 to 3."""

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The addresses of broker 1, 2 and 3 for clients."""

    def stop(self, number: int) -> None:
        """Shut a broker down with SIGTERM, and wait until it has ended."""

    def kill(self, number: int) -> None:
        """End a broker with SIGKILL."""

    def start(self, number: int) -> None:
        """Start it again, and wait until it answers."""


class Kafka:
    """A cluster of Apache Kafka."""

    def __init__(self, nodes: list[ApacheKafka]) -> None:
        self.nodes = nodes
        self.addresses = [("127.0.0.1", node.port) for node in nodes]

    def stop(self, number: int) -> None:
        """Send SIGTERM and wait for the end."""
        self.nodes[number - 1].stop()

    def kill(self, number: int) -> None:
        """Send SIGKILL."""
        self.nodes[number - 1].kill()

    def start(self, number: int) -> None:
        """Start it with its old data."""
        self.nodes[number - 1].start()


class Ours:
    """A cluster of Tautolog."""

    def __init__(self, brokers: Served) -> None:
        self.brokers = brokers
        pairs = [address.split(":") for address in brokers.bootstrap.split(",")]
        self.addresses = [(host, int(port)) for host, port in pairs]

    def stop(self, number: int) -> None:
        """Send SIGTERM and wait for the end."""
        self.brokers.end(number)

    def kill(self, number: int) -> None:
        """Send SIGKILL."""
        self.brokers.kill(number)

    def start(self, number: int) -> None:
        """Start it with its own configuration."""
        self.brokers.restart(number)


class ClusterTalk(Talk):
    """The notes of a conversation with three brokers."""

    def __init__(self, name: str, cluster: Cluster) -> None:
        super().__init__(name, "{}:{}".format(*cluster.addresses[0]))
        self.cluster = cluster
        self.stopped: set[int] = set()
        for broker in NUMBERS:  # the numbers of hosts and ports follow the node ids
            self.symbol("port", cluster.addresses[broker - 1][1])
        self.settle()

    def __getitem__(self, who: str) -> Connection:
        if who not in self.connections:
            self.connections[who] = Connection(self.cluster.addresses[int(who[0]) - 1], who)
        return self.connections[who]

    def stop(self, number: int) -> None:
        """Shut a broker down, and wait until all others know this. Connections to it end."""
        for who in [who for who in self.connections if who.startswith(str(number))]:
            self.connections.pop(who).socket.close()
        self.cluster.stop(number)
        self.stopped.add(number)
        self.settle()

    def start(self, number: int) -> None:
        """Start a broker again, and wait until all brokers know this."""
        self.cluster.start(number)
        self.stopped.remove(number)
        self.settle()

    def close(self) -> None:
        """Start all stopped brokers again, also after an error."""
        super().close()
        for number in self.stopped:
            self.cluster.start(number)

    def settle(self) -> None:
        """Wait until each running broker knows all running brokers."""
        running = [number for number in NUMBERS if number not in self.stopped]
        for number in running:
            self.eventually(
                lambda who=f"{number} setup": self.quietly(DescribeClusterRequest(False, 1, False), 1, who),
                lambda answer: sorted(broker.broker_id for broker in answer.brokers) == running,
            )

    def eventually(self, ask: Callable[[], Any], good: Callable[[Any], bool]) -> Any:
        """Ask without a note until the answer is good, because brokers on a busy machine need time."""
        found: list[Any] = []

        def holds() -> bool:
            found[:] = [ask()]
            return good(found[0])

        wait_for(holds)
        return found[0]

    def topic(self, suffix: str = "topic", *replicas: list[int], **configs: str) -> str:  # type: ignore[override]  # places, not numbers
        """Create a topic with the given replicas for each partition, the leader first. Wait until all brokers know it."""
        name = f"{self.name}.{suffix}".replace("_", "-")
        places = [create_topics.CreatableReplicaAssignment(index, brokers) for index, brokers in enumerate(replicas)]
        entries = [create_topics.CreatableTopicConfig(k.replace("_", "."), v) for k, v in configs.items()]
        wanted = create_topics.CreatableTopic(name, -1, -1, places, entries)
        answer = self.quietly(create_topics.CreateTopicsRequest([wanted], 30000), 7, "1 setup")
        assert answer.topics[0].error_code == 0, answer
        self.ids[name] = answer.topics[0].topic_id
        for index, brokers in enumerate(replicas):
            self.led(name, brokers[0], brokers, index=index)
        return name

    def led(
        self, topic: str, leader: int, in_sync: list[int] | None, index: int = 0, asked: tuple[int, ...] = NUMBERS
    ) -> None:
        """Wait until these brokers know that `leader` leads the partition, with these in-sync replicas if some are given."""
        wanted = metadata.MetadataRequest([metadata.MetadataRequestTopic(bytes(16), topic)], False, False, False)

        def good(answer: Any) -> bool:
            found = [p for p in answer.topics[0].partitions if p.partition_index == index and p.leader_id == leader]
            return bool(found) and (in_sync is None or sorted(found[0].isr_nodes) == sorted(in_sync))

        for number in asked:
            self.eventually(lambda who=f"{number} setup": self.quietly(wanted, 9, who), good)
