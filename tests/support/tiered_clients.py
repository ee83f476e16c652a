"""`support.tiered_world` with the requests of producers and consumers."""

from __future__ import annotations

from support.stepper import WALL_MS
from support.tiered_world import TOPIC, TieredWorld, is_for_claim, value_of
from tautolog.core.runtime.store_calls import Get
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import write_txn_markers as markers
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import batch_records, build, records

MIB = 1 << 20


def offsets_of(data):
    return [record.offset for record in records(data.records or b"")]


def fetch_request(positions, *, limit=MIB, **fields):
    """`positions` has the offset for each topic."""
    topics = [
        FetchTopic(topic, bytes(16), [FetchPartition(0, -1, offset, -1, -1, limit)])
        for topic, offset in positions.items()
    ]
    return FetchRequest(topics=topics, **{"max_bytes": 50 * MIB, "min_bytes": 1, "max_wait_ms": 500} | fields)


class TieredClients(TieredWorld):
    """`gets` has the reads that have reached the store, each with its time."""

    def __init__(self, brokers=1, seed=1, **settings):
        super().__init__(brokers, seed, **settings)
        self.gets = []
        execute = self.store.execute

        def noting(request, *more):
            if isinstance(request, Get) and not is_for_claim(request):
                self.gets.append((self.now_ms, request))
            return execute(request, *more)

        self.store.execute = noting

    def configure(self, kind, name, configs):
        changes = [AlterableConfig(key, 0, str(value)) for key, value in configs.items()]
        body = IncrementalAlterConfigsRequest([AlterConfigsResource(kind, name, changes)])
        assert self.admin(44, 1, body).responses[0].error_code == 0
        self.run(50)

    def append(self, entries, topic=TOPIC, **header):
        """Produce one batch, and return the answer for its partition."""
        data = PartitionProduceData(0, build(entries, **{"timestamp": WALL_MS} | header))
        body = ProduceRequest(None, -1, 9000, [TopicProduceData(topic, bytes(16), [data])])
        return self.ask(self.leader(topic, 0), 0, 9, body).responses[0].partition_responses[0]

    def send_as(self, producer_id, sequence, *, transactional=False):
        """Append one record of a producer without a coordinator, and return its offset when it is committed."""
        header = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
        data = build([(None, value_of(sequence))], timestamp=WALL_MS, transactional=transactional, **header)
        partition, process, results = self.partition, self.processes[self.leader(TOPIC, 0)], []

        def step(now):
            process.broker.now = now
            results.append(partition.append(data, now))
            partition.announce()

        process.step(step)
        assert results[0].error == 0
        assert self.run(5000, lambda: partition.high_watermark >= results[0].end_offset)
        return results[0].base_offset

    def end_transaction(self, producer_id, *, commit):
        marker = markers.WritableTxnMarker(producer_id, 0, commit, [markers.WritableTxnMarkerTopic(TOPIC, [0])])
        answer = self.ask(self.leader(TOPIC, 0), 27, 1, markers.WriteTxnMarkersRequest([marker]))
        assert answer.markers[0].topics[0].partitions[0].error_code == 0

    def only_remote(self, offset):
        """Wait until no running replica has the records below `offset` on its disk, and forget the reads so far."""
        assert self.run(20_000, lambda: all(one.log.start_offset >= offset for one in self.replicas)), self.reports
        self.run(200)
        self.gets.clear()
        return self

    def fetch(self, offset, node_id=None, version=12, **fields):
        """Return the answer for the partition."""
        body = fetch_request({TOPIC: offset}, **fields)
        return self.ask(node_id or self.leader(TOPIC, 0), 1, version, body).responses[0].partitions[0]

    def consume(self, offset=0, *, committed=False, **fields):
        """Return the offsets that a consumer delivers, by the rules of Kafka's Java client."""
        delivered = []
        for _ in range(1000):
            data = self.fetch(offset, isolation_level=int(committed), **fields)
            assert data.error_code == 0, ErrorCode(data.error_code)
            aborted, skipped = list(data.aborted_transactions or ()), set()
            for batch in batches(data.records):
                skipped |= {one.producer_id for one in aborted if one.first_offset <= batch.last_offset}
                aborted = [one for one in aborted if one.first_offset > batch.last_offset]
                if batch.is_control:
                    skipped.discard(batch.producer_id)
                elif batch.producer_id not in skipped:
                    delivered += [one.offset for one in batch_records(data.records, batch) if one.offset >= offset]
                offset = batch.next_offset
            if offset >= (data.last_stable_offset if committed else data.high_watermark):
                return delivered
        raise AssertionError(f"the consumer stays at offset {offset}")

    def list_offset(self, timestamp, version=11, **fields):
        topics = [ListOffsetsTopic(TOPIC, [ListOffsetsPartition(0, -1, timestamp)])]
        body = ListOffsetsRequest(-1, topics=topics, **fields)
        return self.ask(self.leader(TOPIC, 0), 2, version, body, 60_000).topics[0].partitions[0]

    def stop(self, node_id):
        """Kill a broker, and wait until it has left the ISR."""
        self.processes[node_id].kill()
        assert self.run(20_000, lambda: all(one.leader >= 0 and node_id not in one.isr for one in self.replicas))
        self.run(100)

    def rejoins(self, node_id):
        """Start a broker if it is down, and return its replica when it is in sync."""
        process = self.processes[node_id]
        if not process.up:
            process.start()
        assert self.run(20_000, lambda: process.ready), self.reports[-10:]
        assert self.run(20_000, lambda: node_id in self.partition.isr), self.reports[-10:]
        self.run(100)
        return process.broker.replicas.get(TOPIC, 0)
