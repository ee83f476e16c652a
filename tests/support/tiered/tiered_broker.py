"""The real tiered storage of one broker, with one partition, under the rules that hold in each test.

* In each step: only stable records are uploaded, a published segment is complete and exact, no needed object is deleted, and a record
  leaves the disk only if the store has it, with its mark and a later claim.
* At `rest`: all is uploaded, marked and described, no slot is held, nothing is reported, and nothing polls.
"""

from functools import partial
from operator import call

from support.storage.log_history import History
from support.tiered.remote_contents import check_segment
from support.tiered.store_runtime import CLUSTER_ID, StoreRuntime, path_of
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import ENABLE
from tautolog.core.controller import remote_logs
from tautolog.core.controller.claims import Claims
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.metadata import records
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.permits import Permits
from tautolog.core.remote import claims, keys, sizes
from tautolog.core.remote.objects import decode_published, decode_state
from tautolog.core.remote.place import DirectoryPlace
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.removals import LONGEST_PAUSE
from tautolog.core.remote.restarting import Restarts
from tautolog.core.remote.tiering import Tiering
from tautolog.core.runtime.node import Failure, FailureKind
from tautolog.core.runtime.store_calls import Delete, Put
from tautolog.invariants.log.tiering import objects_of
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import assign, batches, parse
from tautolog.protocol.records.record import build

TOPIC = "events"
KEY = TOPIC, 0


class TieredBroker(StoreRuntime):
    """It is also its `Replicas` and its `ControllerChannel`. The test moves the high watermark, in place of broker 2."""

    def __init__(self, stream, settings=None):
        super().__init__(stream, settings or {})
        self.log_config = LogConfig(
            segment_bytes=1800, index_interval_bytes=0, retention_ms=-1, remote_storage_enable=True
        )
        self.is_orderly = True
        """Whether marks and descriptions keep their order. They need not after a loss, or if the store refuses them for long."""
        self.lost_requests = 0
        """So many of the next requests do not reach the controller."""
        self._sent = {}
        self._deleted = set()
        self._published = {}
        """The objects of all segments that were ever published, each with the offset of that record."""
        self.place, self.steps = DirectoryPlace(1, "host:/data"), 0
        self.register(1)
        self.create()
        self.start()

    def start(self):
        """Begin a new process."""
        self.new_process()
        self.partitions = {}
        self.watch, self.replication, self.permits = Watch(), self, Permits(call, lambda _: True)
        self.reads = self.remote_reads = RemoteReads(self, self.metadata, self.config, self.store, CLUSTER_ID)
        self.restarts = Restarts(
            self, self.reads, self._state_of, lambda _: None, lambda one: self.metadata.repeat(one.topic_id, 0)
        )
        self.tiering = Tiering(
            self, self.metadata, self.config, self, self.store, self, node_id=1, cluster_id=CLUSTER_ID, place=self.place
        )
        self.view = self.tiering.claim
        self.metadata.subscribe(self._place)
        self.metadata.subscribe(self.tiering.changed)
        self.claims = Claims(self, self.metadata, self.store, self.view, CLUSTER_ID)
        self.metadata.publish()
        self.claims.lead()

    # the replica

    def _state_of(self, partition):
        return self.metadata.image.partition(*KEY) if self.partitions.get(KEY) is partition else None

    def _place(self, changes):
        if (self.topic_id, 0) in changes.partitions:
            if KEY not in self.partitions:
                self.open()
            state = self.metadata.image.by_id[self.topic_id].partitions[0]
            if not self.restarts.holds_back(self.partition, state):
                self.partition.update(state, self.now, self.without)

    def open(self):
        """Open the log. The partition gets its state with the next change."""
        folder = f"{TOPIC}-0@{self.topic_id.hex()[:22]}"
        self.log = Log(self.disk, folder, self.log_config, self.report, self.when_durable, watch=self.watch)
        self.log.open(self.now)
        self.partition = self.partitions[KEY] = Partition(
            TOPIC, self.topic_id, 0, self.log, node_id=1, report=self.report
        )
        self._local_start = self.log.start_offset

    def close(self):
        """Give the partition up."""
        self.partitions.pop(KEY).close()
        self.log.abandon()

    @property
    def remote(self):
        """The committed state."""
        return self.partition.remote

    # what clients and operators do

    def create(self):
        """Create the topic, with a new id."""
        self.topic_id, self.history = self.stream.uuid(), History(0, 0)
        self.folder = keys.partition_folder(CLUSTER_ID, TOPIC, self.topic_id, 0)
        self.allowed_start = 0
        partition = records.PartitionRecord(0, self.topic_id, [1, 2], [1, 2], 1, 0, 0)
        self.commit(
            records.TopicRecord(TOPIC, self.topic_id),
            records.ConfigRecord(Resource.TOPIC, TOPIC, ENABLE, "true"),
            partition,
        )

    def elect(self, leader=1):
        """Begin a leader epoch."""
        self.commit(records.PartitionChangeRecord(0, self.topic_id, leader))

    def configure(self, **configs):
        """Change fields of `LogConfig`."""
        self.log.local.config = self.log_config = self.log_config._replace(**configs)
        texts = {name.replace("_", "."): str(value).lower() for name, value in configs.items()}
        changes = [records.ConfigRecord(Resource.TOPIC, TOPIC, *one) for one in texts.items()]
        self.commit(*changes, *remote_logs.switched_off(self.image.topics[TOPIC], changes, self.next_offset))

    def append(self, *producer_ids):
        """Append the next batch of each of these producers."""
        for producer_id in producer_ids:
            self.set_wall(self.now.wall_ms + self.stream.pick([0, 1, 20]))
            epoch, offset = self.partition.leader_epoch, self.history.end
            entry = self.history.write(self.stream, producer_id, offset=offset, epoch=epoch, now_ms=self.now.wall_ms)
            self.partition.append_fetched(entry.data, self.now)

    def append_at(self, timestamp):
        """Append one record with any timestamp."""
        self.append_batch(build([(None, b"")], timestamp=timestamp))

    def append_batch(self, data):
        """Append a batch with one record."""
        assign(data, parse(data), self.history.end, self.partition.leader_epoch)
        self.history.add(Entry(parse(data), data, "", 0))
        self.history.end += 1
        self.partition.append_fetched(data, self.now)

    def fill(self, segments=1, most_batches=5, producers=(-1, 0, 1, 1, 2)):
        """Append whole segments. They are not committed yet, and may leave transactions open."""
        for _ in range(segments):
            self.append(*(self.stream.pick(producers) for _ in range(self.stream.between(1, most_batches))))
            self.log.local.roll(self.now)

    def stabilize(self):
        """End all transactions, and commit all records."""
        while self.history.open:
            self.append(*self.history.open)
        self.partition.log.local.set_high_watermark(self.log.end_offset)

    def delete_records(self, offset):
        """Ask for a later start."""
        self.allowed_start = max(self.allowed_start, offset)
        self.partition.delete_records(offset)
        self.tiering.look(KEY)

    # each step

    def send(self, _key, _versions, body, then, **_options):
        """See `ControllerChannel.send`. Each request arrives twice, and its answer is lost."""
        if self.lost_requests:
            self.lost_requests -= 1
        else:
            for delay_ms in (2, self.stream.pick([3, 40])):
                self.after(delay_ms, partial(self._alter, body))
        self.after(10, partial(then, Failure(FailureKind.UNREACHABLE)))

    def _alter(self, body):
        changes = remote_logs.altered(self.image, body)
        if isinstance(changes, list):
            for record in changes:
                if isinstance(record, records.RemoteLogRecord):
                    self._check_change(record)
            self.write(changes)

    def _check_change(self, record):
        assert record.start_offset <= self.allowed_start, (
            f"the start moves to {record.start_offset}, but only {self.allowed_start} is allowed"
        )
        for segment in record.segments:
            names = objects_of(self.folder, segment)
            assert not (lacking := [key for key in names if key in self._deleted or key not in self.objects.data]), (
                f"the object {lacking[0]} is published, but the store lacks it"
            )
            known_from = max(record.start_offset, self.history.known_from)
            check_segment(self.history, segment, [self.objects.data[key] for key in names], known_from)
            self._published |= dict.fromkeys(names, self.next_offset)

    def call_store(self, request, then, timeout_ms):
        """A write may take effect at any later time, so it is checked when it is sent."""
        assert not isinstance(request, Put | Delete) or self.view.may_write, (
            f"a broker without the claim changes {path_of(request)}"
        )
        if isinstance(request, Put):
            self._check_put(*request)
        elif isinstance(request, Delete):
            self._check_deletion(request.keys)
        super().call_store(request, then, timeout_ms)

    def _check_put(self, key, data):
        assert data == self._sent.setdefault(key, data), f"the second content of {key}"
        assert self.partition.leads, f"a broker that leads no such tiered partition puts {key}"
        assert key.startswith(self.folder)
        assert self.log_config.remote_storage_enable
        marked_to = -1
        if key.endswith(".data"):
            end, stable = (
                max(one.next_offset for one in batches(data)),
                self.history.stable_offset(self.log.high_watermark),
            )
            assert end <= stable, f"offset {end - 1} is uploaded, but it is not stable or copies are off"
            assert not self.log_config.remote_log_copy_disable
        elif key.endswith(keys.PUBLISHED):
            marked_to = decode_published(data).base_offset
        elif keys.state_of(key) is not None:
            marked_to = decode_state(data).end_offset
        assert not self.is_orderly or not any(
            one.end_offset <= marked_to and not self._is_marked(one) for one in self.remote.segments
        ), f"{key} comes before the mark of an earlier segment"

    def _check_deletion(self, gone):
        self._deleted.update(gone)
        assert not (needed := self.needed().intersection(gone)), (
            f"the object {min(needed)} of a published segment is deleted"
        )
        if self.is_orderly and not self.remote.removed_below_epoch:
            states = [key for key in self.states() if key not in gone]
            start = decode_state(self.objects.data[states[-1]]).start_offset if states else -1
            for key in (one for one in gone if one.startswith(self.folder)):
                upload = keys.upload_of(key)
                assert not (
                    not states if upload is None else upload[1] == keys.PUBLISHED and upload[0].base_offset >= start
                ), f"{key} is deleted before a new description says so"

    def wake(self, now):
        """Also check the records that this step has taken from the disk."""
        super().wake(now)
        self.steps += 1
        before, self._local_start = self._local_start, self.log.start_offset
        if before < self._local_start and not self.partition.truncating:
            claim = claims.decode(self.objects.data.get(self.claim_key)) if self.image.store_claim else None
            for offset in range(max(before, self.remote.start_offset), self._local_start):
                segment = self.remote.segment_at(offset)
                names = objects_of(self.folder, segment) if segment and self._is_marked(segment) else [""]
                assert all(
                    key in self.objects.data and claim and claim.offset > self._published[key] for key in names
                ), f"offset {offset} leaves the disk without its copy, its mark or a claim"

    # at rest

    def _is_marked(self, segment):
        return keys.published_key(self.folder, segment) in self.objects.data

    def needed(self):
        """The objects of the published segments, with their marks."""
        folder = self.folder
        return {
            key for one in self.remote.segments for key in (*objects_of(folder, one), keys.published_key(folder, one))
        }

    def states(self):
        """The keys of the descriptions."""
        return sorted(key for key in self.objects.data if key.startswith(f"{self.folder}/{keys.STATES}"))

    def rest(self):
        """End the troubles and the transactions, and wait until all work is done."""
        self.release()
        self.stabilize()
        self.run(150)
        self.wait(self._unfinished)

    def _unfinished(self):
        log, remote, tiering, data = self.log, self.remote, self.tiering, self.objects.data
        if log.segments and max(remote.end_offset, log.start_offset) < log.segments[-1].base_offset:
            yield f"the records from offset {remote.end_offset} on are not uploaded"
        if (
            self.partition.log_start_offset < self.partition.requested_start_offset
            or log.start_offset < remote.start_offset
        ):
            yield "deleted records stay"
        if not log.config.local_retention_bytes and len(log.segments) > 1:
            yield f"the copied segment at offset {log.start_offset} stays on the disk"
        needed, states, configs = self.needed(), self.states(), self.image.topics[TOPIC].configs
        yield from (f"the object {key} is missing" for key in sorted(needed - data.keys()))
        yield from (f"the object {key} stays" for key in self._published if key in data and key not in needed)
        state = decode_state(data[states[-1]]) if states else None
        if state != (TOPIC, 1, 2, configs, remote.start_offset, remote.removed_below_epoch, remote.end_offset):
            yield f"the store has the description {state} for the offsets {remote.start_offset} to {remote.end_offset}"
        if any(one.first_tries.holders or one.retries.holders or one.failing for one in tiering.slots):
            yield "a slot is held without work"
        if tiering.copies.open_puts or tiering.lag_bytes() or tiering.evidence.is_awaited(KEY):
            yield "a put or a check counts as open"
        # A request that has failed may never be needed again, and then its outage is forgotten only after minutes.
        yield from (f"the broker reports {kind}" for kind in self.kinds() if kind != "remote-storage-down")

    def finish(self):
        """The periodic sweep leaves only the needed objects, and then the broker is quiet."""
        self.rest()
        self.run(400)
        self.skip(LONGEST_PAUSE)

        def unfinished():
            wanted = {*self.needed(), *self.states()[-1:], self.claim_key}
            yield from (f"the object {key} stays" for key in self.objects.data if key not in wanted)
            yield from (f"the broker reports {kind}" for kind in self.kinds())
            yield from self._unfinished()
            before = self.steps
            self.run(300)
            if self.steps > before + 3:
                yield "the broker is busy without work"

        self.wait(unfinished)
        for segment in self.remote.segments:
            mark = decode_published(self.objects.data[keys.published_key(self.folder, segment)])
            assert mark == segment, "the mark of a segment"
        size = sum(one.size_bytes for one in self.remote.segments)
        assert sizes.read(sizes.entries(self.metadata.image)) == {KEY: size}, "the remote size"
