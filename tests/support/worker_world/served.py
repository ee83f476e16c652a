"""One simulated broker for a test of workers, which reach it with aiokafka. The test reads the logs inside of the broker."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final

from support.clusters.served_cluster import ServedCluster
from support.draws import Draws
from support.worker_world.kafka import GROUP, PARTITIONS, Kafka
from tautolog.core.transactions.transaction import DECIDED
from tautolog.net.server.node import Fsync
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.cluster import PORT

_COMMIT: Final = b"\0\0\0\1"
"""The key of a marker that commits."""
_BROKER: Final = {
    "group.min.session.timeout.ms": 1000,
    "group.initial.rebalance.delay.ms": 0,
    "log.message.timestamp.after.max.ms": 1 << 60,
    "auto.create.topics.enable": "false",
}


class ServedKafka(Kafka):
    """`Kafka` describes the methods."""

    def __init__(self, seed: int, fsync: Fsync = Fsync.ALWAYS) -> None:
        self._cluster = ServedCluster(seed, 1, _BROKER, fsync, checked=False)
        self._broker = self._cluster.brokers[0]
        self._logs: dict[TopicPartition, _Log] = {}
        self.world = self._cluster.world
        self.bootstrap = f"{self._broker.host}:{PORT}"

    def running(self) -> AbstractContextManager[None]:
        return self._cluster.running()

    def create(self, topic: str, configs: Mapping[str, str] | None = None) -> None:
        self._cluster.ask(requests.create_topic(topic, PARTITIONS, configs, timeout_ms=5000), 7)

    def reset_config(self, topic: str, name: str) -> None:
        self._cluster.wait(self._cluster.is_ready, "the broker serves")
        self._cluster.ask(requests.alter_configs(topic, {name: None}), 1)

    def produce(self, topic: str, partition: int, record: Record) -> int | None:
        if not self._cluster.is_ready():
            return None
        answer = self._cluster.ask(requests.produce(topic, build([record]), partition), 9)
        part = answer.responses[0].partition_responses[0]
        return None if part.error_code else int(part.base_offset)

    def follow(self) -> bool:
        replicas, broker = self._replicas(), self._broker
        if not replicas or broker.node.groups.journal.unread or broker.node.transactions.journal.unread:
            return False
        with broker.disk.without_faults():
            for key, replica in replicas.items():
                if not key[0].startswith("__"):
                    self._logs.setdefault(key, _Log()).follow(replica.log)
        return not any(one.state in DECIDED for one in broker.node.transactions.transactions.values())

    def records(self, topic: str, partition: int | None = None) -> list[Record]:
        logs = (log for key, log in self._logs.items() if key[0] == topic and partition in {None, key[1]})
        return [record for log in logs for record in log.committed]

    def start_offset(self, topic: str, partition: int) -> int:
        replica = self._replicas().get((topic, partition))
        return 0 if replica is None else int(replica.log_start_offset)

    def written(self, topics: Sequence[str]) -> int:
        return sum(replica.log.end_offset for key, replica in self._replicas().items() if key[0] in topics)

    def committed(self, topic: str, partition: int) -> int:
        group = self._broker.node.groups.groups.get(GROUP)
        found = group and group.offsets.get(topic, {}).get(partition)
        return int(found.offset) if found else 0

    def silence(self, host: str) -> None:
        """Do nothing, because the broker misses the heartbeats."""

    def disturb(self, draws: Draws, topics: Sequence[str]) -> None:  # it has one fault
        """Kill the broker, and start it again."""
        self._broker.kill()
        self._broker.start()

    def cut_power(self) -> None:
        """Let the broker lose some of its unsynced writes, and wait until it serves again."""
        self._broker.machine.power_off()
        self._broker.machine.power_on()
        self._logs.clear()
        self._cluster.wait(lambda: self._cluster.is_ready() and self._replicas(), "the broker serves")

    def _replicas(self) -> dict[TopicPartition, Any]:
        broker = self._broker
        return broker.node.replicas.partitions if broker.is_serving and not broker.node.replicas.opening else {}


class _Log:
    """What a consumer of committed records gets from one partition, and the committed records behind open transactions."""

    def __init__(self) -> None:
        self.committed: list[Record] = []
        self._open: dict[int, list[Record]] = {}
        self._end = 0

    def follow(self, log: Any) -> None:
        for batch, data in (
            log.reader.batches(max(self._end, log.start_offset)) if self._end < log.high_watermark else ()
        ):
            if batch.next_offset > log.high_watermark:
                break
            found, self._end = list(batch_records(data, batch)), batch.next_offset
            if batch.is_control:
                self.committed += self._open.pop(batch.producer_id, []) * (found[0].key == _COMMIT)
                self.committed.sort()
            elif batch.is_transactional:
                self._open.setdefault(batch.producer_id, []).extend(found)
            else:
                self.committed += found
