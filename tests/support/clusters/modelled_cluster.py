"""A cluster with one partition, beside a list of what was written to it. Clients must see what the list says."""

from itertools import count
from typing import NamedTuple

from support.broker.stepper import WALL_MS
from support.clusters.damaged_cluster import DamagedCluster
from tautolog.core.repair import copies
from tautolog.core.runtime.problems import SET_ASIDE
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as epoch_ends
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.control import ControlType, EndMarker, read_end_marker
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim import requests
from tautolog.sim.object_store import URL

FIRST_MS = WALL_MS + 1_000_000
"""The lowest timestamp of a record. It is later than each marker, so no search by time finds a marker."""
_LATEST = -1
WITH_STORE = {"remote_storage_url": URL, "remote_log_manager_task_interval_ms": 500}
"""The settings of a cluster whose topic can be tiered."""


class Written(NamedTuple):
    """A batch with one record, or a marker without a key. `transaction` is the first offset of its transaction."""

    offset: int
    epoch: int
    key: bytes | None = None
    timestamp: int = -1
    producer_id: int = -1
    transaction: int | None = None
    data: bytes = b""


class ModelledCluster(DamagedCluster):
    """Transactions need no coordinator here. While `holds_repairs`, no request for a copy arrives."""

    def __init__(self, seed=1, brokers=3, **settings):
        self.holds_repairs = False
        super().__init__(seed, brokers, **settings)
        self.written = []
        self.start_offset = 0
        self.open = {}
        """Producer id -> the first offset of its open transaction."""
        self.aborted = set()
        self.has_lost_snapshots = False
        """Whether a replica has lacked batches for which it had no snapshot."""
        self._sequences = {}

    def listener_of(self, call):
        return None if self.holds_repairs and call.channel == copies.CHANNEL else super().listener_of(call)

    @property
    def partition(self):
        """The leader's replica, or None."""
        leader = self.leader("t", 0)
        partition = self.processes[leader].broker.replicas.get("t", 0) if leader in self.up else None
        return partition if partition is not None and partition.leads else None

    @property
    def is_healthy(self):
        """Records that are set aside do not count, because the partition has them, too."""
        in_sync = self.partition is not None and len(self.partition.isr) == len(self.processes)
        return in_sync and all(self.kinds(node_id) <= {*SET_ASIDE.values()} for node_id in self.processes)

    @property
    def left_to_store(self):
        """The offset below which some replica of a tiered topic has no records on its disk."""
        replicas = [process.broker.replicas.get("t", 0) for process in self.processes.values() if process.up]
        return max((replica.log.start_offset for replica in replicas if replica and replica.remote.segments), default=0)

    def kinds(self, node_id):
        return {problem.kind for problem in self.processes[node_id].broker.problems.now()}

    # changes

    def _on_leader(self, change):
        """Return the result of a change, once its records are committed."""
        assert self.run(20_000, lambda: self.partition is not None)
        partition, results = self.partition, []
        self.act(
            partition.node_id, lambda broker: [results.append(change(partition, broker.now)), partition.announce()]
        )
        assert self.run(60_000, lambda: partition.high_watermark == partition.log_end_offset), "writes do not go on"
        return results[0], partition

    def send_batch(self, data):
        """Return the offset that the leader acknowledges."""
        appended, _ = self._on_leader(lambda partition, now: partition.append(bytearray(data), now))
        assert appended.error == ErrorCode.NONE, appended
        return appended.base_offset

    def append(self, key=b"k", producer_id=-1, *, transactional=False, age_ms=0):
        """Return the offset of a new record."""
        fields = {"timestamp": FIRST_MS + 100 - age_ms}
        if producer_id >= 0:
            sequence = next(self._sequences.setdefault(producer_id, count()))
            fields |= {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
        data = bytes(build([(key, b"%d" % len(self.written))], transactional=transactional, **fields))
        offset = self.send_batch(data)
        assert offset == len(self.written)
        transaction = self.open.setdefault(producer_id, offset) if transactional else None
        epoch = self.partition.leader_epoch
        self.written.append(Written(offset, epoch, key, fields["timestamp"], producer_id, transaction, data))
        return offset

    def end(self, producer_id, outcome):
        """End the transaction of a producer."""
        marker, options = EndMarker(outcome, 0), {"new_epoch": False, "without": frozenset()}
        _, partition = self._on_leader(lambda log, now: log.end_transaction(producer_id, 0, marker, now, **options))
        self.written.append(Written(len(self.written), partition.leader_epoch, producer_id=producer_id))
        assert partition.log_end_offset == len(self.written)
        first_offset = self.open.pop(producer_id)
        if outcome is ControlType.ABORT:
            self.aborted.add(first_offset)

    def transaction(self, outcome, producer_id=1, key=b"k"):
        """Write a transaction with one record, and return its offset."""
        offset = self.append(key, producer_id, transactional=True)
        self.end(producer_id, outcome)
        return offset

    def delete_before(self, offset):
        response = self.ask(self.leader("t", 0), requests.delete_records("t", offset, timeout_ms=9000), 2)
        assert response.topics[0].partitions[0].error_code == 0
        self.start_offset = max(self.start_offset, offset)

    def upload(self, *, enabled=True):
        """Make the topic tiered, and let its leader upload the closed segments, or pause that."""
        configs = {"remote.storage.enable": "true", "remote.log.copy.disable": str(not enabled).lower()}
        assert self.ask(self.leader("t", 0), requests.alter_configs("t", configs), 1).responses[0].error_code == 0
        self.run(1500)

    def elect(self, node_id):
        """Let a replica lead, as soon as it is in sync."""
        replicas = [node_id, *(other for other in self.processes if other != node_id)]
        for _ in range(30):
            if self.partition is not None and self.partition.node_id == node_id and self.partition.knows_committed:
                return
            self.ask(node_id, requests.reassign("t", 0, replicas), 0)
            self.ask(node_id, ElectLeadersRequest(0, None), 2)
            self.run(600)
        raise AssertionError(f"broker {node_id} does not become the leader")

    # what a client sees

    def consume(self, offset, *, committed):
        """Return the offsets of the records from `offset` on, and where an error has stopped the consumer."""
        offsets = []
        while True:
            body = requests.fetch("t", offset, max_bytes=1 << 20, isolation_level=int(committed))
            data = self.ask(self.leader("t", 0), body, 12).responses[0].partitions[0]
            if data.error_code:
                assert data.error_code == ErrorCode.KAFKA_STORAGE_ERROR
                return offsets, offset
            if not data.records:
                return offsets, None
            pending, skipped = {(txn.first_offset, txn.producer_id) for txn in data.aborted_transactions or ()}, set()
            for batch in batches(data.records):
                begun = {txn for txn in pending if txn[0] <= batch.last_offset}
                pending -= begun
                skipped |= {producer_id for _, producer_id in begun}
                records = list(batch_records(data.records, batch))
                if batch.is_control:
                    if records and read_end_marker(records[0]).type is ControlType.ABORT:
                        skipped.discard(batch.producer_id)
                elif not (batch.is_transactional and batch.producer_id in skipped):
                    offsets += [record.offset for record in records]
                offset = batch.next_offset

    def list_offset(self, timestamp, **fields):
        result = (
            self.ask(self.leader("t", 0), requests.list_offsets("t", timestamp, **fields), 7).topics[0].partitions[0]
        )
        assert result.error_code == 0
        return result.offset

    def end_of_epoch(self, epoch):
        topics = [epoch_ends.OffsetForLeaderTopic("t", [epoch_ends.OffsetForLeaderPartition(0, -1, epoch)])]
        result = self.ask(self.leader("t", 0), epoch_ends.OffsetForLeaderEpochRequest(-1, topics), 4)
        return result.topics[0].partitions[0].leader_epoch, result.topics[0].partitions[0].end_offset

    # what a client must see

    @property
    def records(self):
        return [record for record in self.written[self.start_offset :] if record.key is not None]

    def may_be_forgotten(self, producer_id):
        """Without snapshots, a replica knows only the producers of the records on its disk."""
        on_disk = (record for record in self.records if record.offset >= self.left_to_store)
        return self.has_lost_snapshots and all(record.producer_id != producer_id for record in on_disk)

    def is_committed(self, record):
        return record.transaction not in self.aborted and record.transaction not in self.open.values()

    def may_be_compacted(self, record):
        later = self.written[record.offset + 1 :]
        is_superseded = any(other.key == record.key and self.is_committed(other) for other in later)
        return self.partition.log.config.compacts and (is_superseded or record.transaction in self.aborted)

    def check_what_is_served(self):
        """This holds at any time: a consumer may get an error, but no wrong record, and it skips none."""
        for first in range(self.start_offset, len(self.written), 3):
            offsets, stopped_at = self.consume(first, committed=True)
            assert all(self.is_committed(self.written[offset]) for offset in offsets), (first, offsets)
            passed = (record for record in self.records if first <= record.offset < max([stopped_at or 0, *offsets]))
            assert all(
                record.offset in offsets or record.transaction in self.aborted or self.may_be_compacted(record)
                for record in passed
            ), (first, offsets)

    def check_leader(self):
        """This holds in a healthy cluster."""
        stored, stopped_at = self.consume(self.start_offset, committed=False)
        assert stopped_at is None
        records = [record for record in self.records if record.offset in stored or not self.may_be_compacted(record)]
        assert stored == [record.offset for record in records]

        def stable_offset(first_offsets):
            return max(min([len(self.written), *first_offsets]), self.start_offset)

        # A transaction whose first records are deleted may seem to begin with the first one that is left.
        known = [] if self.has_lost_snapshots else self.open.values()
        left = [record.offset for record in records if record.transaction in self.open.values()]
        stable = self.list_offset(_LATEST, isolation_level=1)
        assert stable_offset(self.open.values()) <= max(stable, self.start_offset) <= stable_offset([*known, *left])
        committed = [record.offset for record in records if record.offset < stable and self.is_committed(record)]
        assert self.consume(self.start_offset, committed=True) == (committed, None)

        for epoch in {batch.epoch for batch in self.written[self.start_offset :]}:
            end_offset = 1 + max(batch.offset for batch in self.written if batch.epoch == epoch)
            assert self.end_of_epoch(epoch) == (epoch, end_offset)

        assert self.partition.log_start_offset == self.start_offset
        for timestamp in {record.timestamp for record in records}:
            first = next(record.offset for record in records if record.timestamp >= timestamp)
            assert self.list_offset(timestamp) == first

        last_batches = {batch.producer_id: batch for batch in self.written if batch.key and batch.producer_id >= 0}
        for batch in last_batches.values():
            if not self.may_be_forgotten(batch.producer_id):
                assert self.send_batch(batch.data) == batch.offset, f"a retry of {batch} is appended"
