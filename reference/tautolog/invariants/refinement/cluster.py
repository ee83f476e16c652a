"""The traces of one simulated cluster, for a choice of models. The brokers and the clients do not know of them."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final

import attrs

from tautolog.core.broker import Broker
from tautolog.invariants.refinement.consumer_groups import ConsumerGroupsTrace
from tautolog.invariants.refinement.groups import GroupsTrace
from tautolog.invariants.refinement.idempotence import IdempotenceTrace, Number
from tautolog.invariants.refinement.lines import Line, files_of
from tautolog.invariants.refinement.quorum import WatchedQuorum
from tautolog.invariants.refinement.replication.replicas import trace_of
from tautolog.invariants.refinement.replication.watching import PartitionHistories
from tautolog.invariants.refinement.subjects import SubjectTrace
from tautolog.invariants.refinement.transactions import TransactionsTrace
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.producer import Producer
from tautolog.sim.disk import SimDisk
from tautolog.sim.steps import after_each_step

MODELS: Final = "quorum", "replication-elr", "transactions", "groups-848", "groups", "idempotence"
"""The models that a cluster can be checked against."""
DEFAULT_MODELS: Final[tuple[str, ...]] = "quorum", "replication-elr", "transactions"
"""The models that are on by default. One is added only when 200 fresh seeds of `swarm` and 200 examples conform."""
FILE_PARTITION: Final = "orders-0"
"""The partition whose trace becomes a file."""
NEW_CLUSTER: Final = "all disks with the metadata are replaced, so a new cluster has begun"
_OF_LOGS: Final = "replication-elr", "transactions", "groups-848"
"""The models whose traces order their events by epochs and offsets. A new cluster uses those numbers again."""


class ClusterTraces:
    """Observes a cluster for these `models`. `now_ns` returns the simulated time."""

    def __init__(self, now_ns: Callable[[], int], models: Collection[str] = DEFAULT_MODELS) -> None:
        if strangers := set(models) - set(MODELS):
            raise ValueError(f"no trace follows the model {min(strangers)}; choose from {', '.join(MODELS)}")
        self._now_ns = now_ns
        self._models = models
        self._quorum = WatchedQuorum()
        self._partitions = PartitionHistories(now_ns)
        self._transactions = TransactionsTrace(self._partitions)
        self._consumer_groups = ConsumerGroupsTrace()
        self._groups = GroupsTrace()
        self._idempotence = IdempotenceTrace()
        self._brokers: dict[int, tuple[Broker, SimDisk]] = {}
        self._metadata_disks: dict[int, int] = {}
        """For each broker, the number of the last disk on which it has had metadata."""
        self._of_lost_cluster: dict[str, list[SubjectTrace]] = {}

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        """Observe a new process of a broker. It has not started yet."""
        self._brokers[broker.node_id] = broker, disk
        if not self._of_lost_cluster and self._has_lost_all_metadata():
            self._of_lost_cluster = {
                model: [attrs.evolve(trace, ended=trace.ended or NEW_CLUSTER) for trace in self._traces(model)]
                for model in _OF_LOGS
                if model in self._models
            }
        observers: list[Callable[[Broker, Any, int], None]] = []
        if "quorum" in self._models:
            observers.append(self._quorum.watch(broker, disk))
        if set(self._models) - {"quorum"}:  # the others need to know which records the logs have kept
            observers.append(self._partitions.watch(broker, disk))
        if "transactions" in self._models:
            observers.append(self._transactions.watch(broker))
        if "groups-848" in self._models:
            observers.append(self._consumer_groups.observe)
        if "groups" in self._models:
            observers.append(self._groups.observe_broker)

        disk_number = disk.number

        def observe(message: Any) -> None:
            time_ns = self._now_ns()
            if broker.metadata.end_offset:
                self._metadata_disks[broker.node_id] = disk_number
            for observer in observers:
                observer(broker, message, time_ns)

        after_each_step(broker, observe)

    def _has_lost_all_metadata(self) -> bool:
        are_replaced = [self._brokers[node_id][1].number != number for node_id, number in self._metadata_disks.items()]
        return bool(are_replaced) and all(are_replaced)

    def observe_sender(self, client: Producer) -> None:
        """Call this after each step of a producer."""
        if "idempotence" in self._models and client.transactional_id is None:  # the others leave out sequence numbers
            self._idempotence.observe(client, self._now_ns())

    def observe_member(self, client: Consumer) -> None:
        """Call this after each step of a consumer in a group."""
        if "groups" in self._models:
            self._groups.observe_member(client, self._now_ns)

    def traces(self) -> list[SubjectTrace]:
        """Return the trace of each subject so far."""
        return [trace for model in MODELS if model in self._models for trace in self._traces(model)]

    def files(self) -> dict[str, bytes]:
        """Return a trace file for each model: that of `FILE_PARTITION`, and else that of the busiest subject."""
        documents = {}
        for model in MODELS:
            traces = self._traces(model) if model in self._models else []
            if model == "replication-elr":
                traces = [trace for trace in traces if trace.subject == FILE_PARTITION]
            elif model in {"transactions", "groups-848"}:
                # A file that ends early makes a run unknown, although these models do not describe all correct clients.
                traces = [trace for trace in traces if not trace.ended or trace.unknown is not None]
            if traces:
                documents[model] = max(traces, key=lambda trace: trace.checked).document()
        return files_of(documents)

    def _traces(self, model: str) -> list[SubjectTrace]:
        if model in self._of_lost_cluster:
            return self._of_lost_cluster[model]
        match model:
            case "quorum":
                return self._quorum.traces()
            case "replication-elr":
                return [trace_of(history) for history in self._partitions.histories.values()]
            case "transactions":
                return self._transactions.traces()
            case "groups-848":
                return self._consumer_groups.traces(self._partitions.keeps_group_record)
            case "groups":
                return _whole(self._groups.document(self._partitions.keeps_group_record))
            case _:
                return _whole(self._idempotence.document(self._log_order))

    def _log_order(self, topic_partition: TopicPartition, producer_id: int) -> list[Number]:
        """The producer's batches in the log of the latest leader."""
        replicas = [
            (partition, disk)
            for broker, disk in self._brokers.values()
            if (partition := broker.replicas.get(*topic_partition)) is not None
        ]
        partition, disk = max(replicas, key=lambda pair: (pair[0].leader_epoch, pair[0].leads, pair[0].log.end_offset))
        with disk.without_faults():
            return [
                (batch.producer_epoch, batch.base_sequence)
                for batch, _ in partition.log.reader.batches(partition.log.start_offset)
                if batch.producer_id == producer_id
            ]


def _whole(document: list[Line]) -> list[SubjectTrace]:
    """Split the trace of a translator that follows one subject of its own choice."""
    if not document:
        return []
    header, *lines = document
    ended = lines.pop()["shortened"] if lines and "shortened" in lines[-1] else ""
    parts = [[header]]
    for line in lines:
        if "part" in line:
            parts.append([header])
        else:
            parts[-1].append(line)
    return [SubjectTrace(header["model"], "", parts, sum(len(part) - 1 for part in parts), ended=ended)]
