"""The traces of one simulated run. They see brokers and producers after each of their steps. These do not know it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.core.broker import Broker
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.records import MetadataRecord
from tautolog.invariants.refinement.consumer_groups import ConsumerGroupsTrace
from tautolog.invariants.refinement.disks import RecordOnDisks
from tautolog.invariants.refinement.groups import GroupsTrace
from tautolog.invariants.refinement.healing import RecordInLogs
from tautolog.invariants.refinement.idempotence import IdempotenceTrace, Number
from tautolog.invariants.refinement.lines import Line, files_of
from tautolog.invariants.refinement.quorum import QuorumTrace
from tautolog.invariants.refinement.replication import ReplicationTrace
from tautolog.invariants.refinement.stored_records import StoredRecords
from tautolog.invariants.refinement.transactions import TransactionsTrace, Written
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import probes
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.producer import Producer
from tautolog.sim.steps import after_each_step


def documents_of(stored: StoredRecords) -> dict[str, list[Line]]:
    """The traces that follow single stored records, by the name of each model. Call this after the run."""
    return {part.model: stored.document(part) for part in (RecordInLogs, RecordOnDisks)}


class Traces:
    """One trace for each model. `now_ns` returns the simulated time, and `make_broker` creates a broker.

    The trace of `replication-elr` follows the first partition of `topic`.
    """

    def __init__(self, now_ns: Callable[[], int], make_broker: Callable[..., Any], topic: str) -> None:
        self._now_ns = now_ns
        self._make_broker = make_broker
        self._topic = topic
        self._quorum = QuorumTrace()
        self._replication = ReplicationTrace(topic, 0)
        self._idempotence = IdempotenceTrace()
        self._groups = GroupsTrace()
        self._consumer_groups = ConsumerGroupsTrace()
        self._transactions = TransactionsTrace()
        self._brokers: dict[int, Any] = {}

    def make_broker(self, *arguments: Any, **options: Any) -> Any:
        """Create a broker, and observe it from its start on."""
        broker = self._make_broker(*arguments, **options)
        self._brokers[broker.node_id] = broker

        def observe(message: Any) -> None:
            self._quorum.observe(broker.quorum, self._now_ns())
            self._observe_replica(broker)
            self._groups.observe_broker(broker, message, self._now_ns())
            self._consumer_groups.observe(broker, message, self._now_ns())
            self._transactions.observe(broker, self._now_ns())

        def applied(apply: Callable[..., None], records: list[MetadataRecord], end_offset: int) -> None:
            self._replication.decided(records, end_offset, self._now_ns())
            apply(records, end_offset)
            self._observe_replica(broker)  # one step can apply several batches

        probes.METADATA_APPLY.around(broker.metadata, applied)
        self._transactions.watch(broker, self._now_ns)
        after_each_step(broker, observe)
        return broker

    def _observe_replica(self, broker: Broker) -> None:
        partition = broker.replicas.get(self._topic, 0)
        if partition is not None:
            self._replication.observe(broker.node_id, partition, self._now_ns())

    def observe_sender(self, client: Producer) -> None:
        """Call this after each step of a producer."""
        if client.transactional_id is None:  # the others leave out sequence numbers
            self._idempotence.observe(client, self._now_ns())

    def observe_member(self, client: Consumer) -> None:
        """Call this after each step of a consumer in a group."""
        self._groups.observe_member(client, self._now_ns)

    def files(self) -> dict[str, bytes]:
        """The name of each model, and its trace in the file format. Call this after the run."""
        documents = {
            "quorum": self._quorum.document(),
            "replication-elr": self._replication.document(),
            "idempotence": self._idempotence.document(self._log_order),
            "groups": self._groups.document(self._group_kept),
            "groups-848": self._consumer_groups.document(self._group_kept),
            "transactions": self._transactions.document(self._kept),
        }
        return files_of(documents)

    def _latest(self, topic_partition: TopicPartition) -> tuple[Any, Any]:
        """The partition on its latest leader, and the disk of this broker."""
        replicas = [(broker.replicas.get(*topic_partition), broker.storage) for broker in self._brokers.values()]
        found = [(partition, disk) for partition, disk in replicas if partition is not None]
        return max(found, key=lambda one: (one[0].leader_epoch, one[0].leads, one[0].log.end_offset))

    def _kept(self, written: Written) -> bool:
        """Whether the log of a partition still has the record before this place."""
        topic, index, epoch, end = written
        log = self._latest((topic, index))[0].log
        return bool(end <= log.end_offset and log.epochs.epoch_at(end - 1) == epoch)

    def _group_kept(self, partition: tuple[int, int, int]) -> bool:
        """Whether the log of a group's coordinator still has the record before this place."""
        return self._kept((OFFSETS_TOPIC, *partition))

    def _log_order(self, topic_partition: TopicPartition, producer_id: int) -> list[Number]:
        """The producer's batches in the log of the latest leader."""
        partition, disk = self._latest(topic_partition)
        with disk.without_faults():
            return [
                (batch.producer_epoch, batch.base_sequence)
                for batch, _ in partition.log.reader.batches(partition.log.start_offset)
                if batch.producer_id == producer_id
            ]
