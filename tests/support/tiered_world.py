"""`support.cluster_world` with an object store and the tiered topic `events`, whose segments have three records."""

from __future__ import annotations

from support.cluster_world import ClusterWorld
from tautolog.core.remote import keys
from tautolog.core.remote.objects import decode_index
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.records.record import records
from tautolog.sim.object_store import URL, Objects

TOPIC = "events"
TIERED = {"remote.storage.enable": "true", "internal.segment.bytes": "1024", "local.retention.bytes": "0"}


def value_of(number):
    return b"%0250d" % number


def is_for_claim(request):
    return "/=claim" in getattr(request, "key", getattr(request, "folder", ""))


class FailingStore(Objects):
    """Each request for which `fails` is true has no effect. Those for the claim go to `claims`, which has its own faults."""

    def __init__(self, *, with_claims=True):
        super().__init__()
        self.claims = FailingStore(with_claims=False) if with_claims else None
        self.fails = lambda _request: False

    def execute(self, request, *more):
        if self.claims is not None and is_for_claim(request):
            return self.claims.execute(request, *more)
        return StoreFailure("it is down") if self.fails(request) else super().execute(request, *more)


class TieredWorld(ClusterWorld):
    def __init__(self, brokers=1, seed=1, **settings):
        defaults = {
            "remote_storage_url": URL,
            "remote_log_manager_task_interval_ms": 500,
            "default_replication_factor": brokers,
            "min_insync_replicas": 1,
        }
        super().__init__(seed, brokers, **defaults | settings)
        self.store = FailingStore()
        self.sent = 0
        self.start()

    @property
    def broker(self):
        return self.processes[self.leader(TOPIC, 0)].broker

    @property
    def partition(self):
        return self.broker.replicas.get(TOPIC, 0)

    @property
    def replicas(self):
        return [process.broker.replicas.get(TOPIC, 0) for process in self.processes.values() if process.up]

    @property
    def folder(self):
        return keys.partition_folder("cluster", TOPIC, self.partition.topic_id, 0)

    def admin(self, key, version, body):
        return self.ask(next(n for n, process in self.processes.items() if process.ready), key, version, body)

    def try_create(self, configs, name=TOPIC):
        """Return the error code and the message."""
        topic = CreatableTopic(name, 1, -1, [], [CreatableTopicConfig(*pair) for pair in configs.items()])
        result = self.admin(19, 7, CreateTopicsRequest([topic], 5000)).topics[0]
        self.run(50)
        return result.error_code, result.error_message

    def create_tiered(self, configs=None):
        assert self.try_create(TIERED | (configs or {}))[0] == 0
        return self.claimed() if self.partition.log.config.remote_storage_enable else self

    def claimed(self):
        """Wait until all running brokers may use the store."""
        assert self.run(
            10_000, lambda: all(one.broker.tiering.claim.may_write for one in self.processes.values() if one.up)
        )
        return self

    def alter(self, configs):
        """Set configs of the topic, or delete them with None. Return the error code and the message."""
        changes = [AlterableConfig(name, int(value is None), value) for name, value in configs.items()]
        result = self.admin(44, 1, IncrementalAlterConfigsRequest([AlterConfigsResource(2, TOPIC, changes)]))
        return result.responses[0].error_code, result.responses[0].error_message

    def delete_topic(self):
        answer = self.admin(20, 6, DeleteTopicsRequest([DeleteTopicState(TOPIC)], timeout_ms=5000))
        assert answer.responses[0].error_code == 0
        self.acknowledged.clear()

    def delete_records(self, offset):
        body = DeleteRecordsRequest([DeleteRecordsTopic(TOPIC, [DeleteRecordsPartition(0, offset)])], 5000)
        result = self.ask(self.leader(TOPIC, 0), 21, 2, body).topics[0].partitions[0]
        return result.error_code, result.low_watermark

    def write(self, count, pause_ms=15):
        for _ in range(count):
            self.produce(self.leader(TOPIC, 0), TOPIC, 0, value_of(self.sent))
            self.sent += 1
            self.run(pause_ms)

    def uploaded(self, offset, milliseconds=10_000):
        """Wait until all replicas know that the store has the records below `offset`, and then for the description and the local deletions."""
        assert self.run(milliseconds, lambda: all(one.remote.end_offset >= offset for one in self.replicas))
        self.run(300)

    def index_of(self, segment):
        return decode_index(segment, self.store.data[keys.index_key(self.folder, segment)][: segment.index_bytes])

    def remote_values(self):
        """Read the published segments as the format says."""
        values = []
        for segment in self.partition.remote.segments:
            for chunk in self.index_of(segment).chunks:
                part = self.store.data[keys.part_key(self.folder, segment, chunk.part)]
                chunk.check(data := part[chunk.position : chunk.position + chunk.size])
                values += [record.value for record in records(data)]
        return values

    def uploads(self):
        """The uploads that have objects in the store."""
        return {found[0] for found in map(keys.upload_of, self.store.data) if found}

    def published(self):
        return set(map(keys.name_of, self.partition.remote.segments))

    def problems(self):
        return [problem.text for problem in self.broker.problems.now() if problem.kind == "remote-data-missing"]
