"""Gives a real broker a topic whose logs have what only time brings, and says what a consumer must get from them.

All partitions have the same history. Its older part is compacted across five leader epochs, and has rows of empty
batches, tombstones, batches that have lost records at both ends, and markers without their transactions. The active
segment still has aborted records. The partitions differ in the offset at which a reader begins, and in whether the
records before that offset are deleted.
"""

from contextlib import closing
from typing import NamedTuple

from conformance.talk import Talk
from support.served import wait_for
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.messages import alter_share_group_offsets as altering
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.batch import batches, parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build
from tautolog.sim import requests

TOPIC = "old"
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.share.heartbeat.interval.ms": "300",
    "group.share.min.heartbeat.interval.ms": "300",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "200",
}
HISTORY = [
    ("plain", "silver lead"),  # offset 0
    ("restart", ""),
    ("plain", "gold"),  # 2
    ("restart", ""),
    ("plain", "gold gold"),  # 3
    ("restart", ""),
    ("plain", "gold"),  # 5
    ("gzip", "gold iron gold gold zinc"),  # 6; without its last record, it would trap kafka-go on Apache Kafka, too
    ("tombstone", "lead"),  # 11
    ("abort", "silver iron"),  # 12, and its marker at 14
    ("commit", "gold"),  # 15
    ("large", "gold"),  # 17; such a batch fills a segment
    ("large", "gold"),  # 18
    ("restart", ""),
    ("abort", "zinc"),  # 19
    ("commit", "gold copper gold"),  # 21
    ("large", "gold"),  # 25
    ("abort", "tin tin"),  # 26, in the active segment
    ("commit", "tin nickel"),  # 29
    ("tombstone", "tin"),  # 32
    ("abort", "nickel"),  # 33
    ("plain", "last"),  # 35
]
END = 36
MARKERS = {14, 16, 20, 24, 28, 31, 34}
ABORTED = {26: "tin", 27: "tin", 33: "nickel"}
COMMITTED = {0: "silver", 7: "iron", 10: "zinc", 11: "lead", 22: "copper", 25: "gold"}
COMMITTED |= {29: "tin", 30: "nickel", 32: "tin", 35: "last"}


class Start(NamedTuple):
    """Where the readers of a partition begin: at their group's offset, or at the start of the log."""

    offset: int
    is_log_start: bool


class OldLogs:
    """The topic has one partition for each of the `starts`."""

    def __init__(self, broker, starts):
        self.broker, self.starts = broker, starts
        self._partitions = range(len(starts))

    def expected(self, isolation):
        """The offsets and the keys that each partition delivers."""
        visible = sorted((COMMITTED if isolation == "read_committed" else COMMITTED | ABORTED).items())
        return {start: [record for record in visible if record[0] >= start.offset] for start in self.starts}

    def by_start(self, records):
        """Bring triples of partition, offset and key into the form of `expected`."""
        found = {start: [] for start in self.starts}
        for partition, offset, key in records:
            found[self.starts[partition]].append((offset, key))
        return found

    def has_ended(self, records):
        return len({partition for partition, offset, _ in records if offset == END - 1}) == len(self.starts)

    def write(self, restart):
        """Compaction begins after the last write, so that one round of the cleaner gives the final logs."""
        configs = {"internal.segment.bytes": "1024", "retention.ms": "-1"}
        configs["segment.ms"] = str(2**62)  # the records are decades older than their markers
        assert not self._ask(requests.create_topic(TOPIC, len(self.starts), configs), 5).topics[0].error_code
        end = 0
        for kind, keys in HISTORY:
            self._wait_for_end(end)
            if kind == "restart":
                restart()
                continue
            value = {"tombstone": None, "large": bytes(920)}.get(kind, b"value")
            entries = [(key.encode(), value) for key in keys.split()]
            if kind in {"commit", "abort"}:
                self._write_transaction(entries, commit=kind == "commit")
                end += 1
            else:
                batch = build(entries, timestamp=1)
                self._append(packed(batch, parse(batch), Codec.gzip)[0] if kind == "gzip" else batch)
            end += len(entries)
        self._configure(TOPIC, {"cleanup.policy": "compact,delete"})
        kept = len(COMMITTED) + len(ABORTED) + len(MARKERS)
        wait_for(lambda: all(self._count_records(partition) == kept for partition in self._partitions))
        for partition, start in enumerate(self.starts):
            if start.is_log_start:
                response = self._ask(requests.delete_records(TOPIC, start.offset, partition, timeout_ms=15_000), 2)
                assert response.topics[0].partitions[0].low_watermark == start.offset
        return self

    def create_group(self, group):
        """Commit the offsets at which a consumer group begins. It must reset the other partitions to `earliest`."""
        self._ask_until_done(FindCoordinatorRequest(group, 0), 2)
        for partition, offset in self._group_offsets():
            body = requests.commit_offset(group, TOPIC, offset, partition)
            self._ask_until_done(body, 7, lambda response: response.topics[0].partitions)
        return group

    def create_share_group(self, group, isolation):
        self._ask_until_done(FindCoordinatorRequest(group, 0), 2)
        configs = {"share.auto.offset.reset": "earliest", "share.isolation.level": isolation}
        self._configure(group, configs, Resource.GROUP)
        offsets = [altering.AlterShareGroupOffsetsRequestPartition(*pair) for pair in self._group_offsets()]
        topic = altering.AlterShareGroupOffsetsRequestTopic(TOPIC, offsets)
        self._ask_until_done(altering.AlterShareGroupOffsetsRequest(group, [topic]), 0)
        return group

    def _group_offsets(self):
        return [(partition, start.offset) for partition, start in enumerate(self.starts) if not start.is_log_start]

    def _write_transaction(self, entries, *, commit):
        self._ask_until_done(FindCoordinatorRequest(TOPIC, 1), 2)
        producer = self._ask_until_done(InitProducerIdRequest(TOPIC, 600_000), 2)
        producer_id, epoch = producer.producer_id, producer.producer_epoch
        topics = [AddPartitionsToTxnTopic(TOPIC, list(self._partitions))]
        body = AddPartitionsToTxnRequest([], TOPIC, producer_id, epoch, topics)
        results = self._ask(body, 3).results_by_topic_v3_and_below[0].results_by_partition
        assert not any(result.partition_error_code for result in results)
        header = {"producer_id": producer_id, "producer_epoch": epoch, "base_sequence": 0}
        self._append(build(entries, timestamp=1, transactional=True, **header), transactional_id=TOPIC)
        self._ask_until_done(EndTxnRequest(TOPIC, producer_id, epoch, commit), 3)

    def _append(self, batch, **fields):
        for partition in self._partitions:
            response = self._ask(requests.produce(TOPIC, batch, partition, timeout_ms=15_000, **fields), 9)
            assert not response.responses[0].partition_responses[0].error_code

    def _wait_for_end(self, offset):
        """A broker opens its logs after a restart, and writes markers after its response."""

        def end_of(partition):
            return self._ask(requests.list_offsets(TOPIC, -1, partition), 4).topics[0].partitions[0].offset

        wait_for(lambda: all(end_of(partition) == offset for partition in self._partitions))

    def _count_records(self, partition):
        count = offset = 0
        while offset < END:
            data = self._ask(requests.fetch(TOPIC, offset, partition), 11).responses[0].partitions[0]
            assert not data.error_code
            for batch in batches(data.records):
                count, offset = count + batch.record_count, batch.next_offset
        return count

    def _configure(self, name, configs, kind=Resource.TOPIC):
        assert not self._ask(requests.alter_configs(name, configs, kind), 1).responses[0].error_code

    def _ask_until_done(self, body, version, parts=lambda response: [response]):
        """A coordinator refuses requests while it loads its state, or ends the previous transaction."""

        def attempt():
            response = self._ask(body, version)
            return None if any(part.error_code for part in parts(response)) else response

        return wait_for(attempt)

    def _ask(self, body, version):
        """Each request has its own connection, because the broker restarts, and several threads may ask."""
        with closing(Talk(TOPIC, self.broker.bootstrap)) as talk:
            return talk.quietly(body, version)
