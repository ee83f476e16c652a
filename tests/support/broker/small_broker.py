"""Runs only the partitions and fetches of a broker, with metadata that a test writes.

`ask` calls the handler of an API and returns the answer, `answers` returns late answers, `wait` advances the time.
"""

from __future__ import annotations

from functools import partial
from operator import call
from types import SimpleNamespace

from support.broker.metadata import WrittenMetadata
from support.broker.stepper import WALL_MS, Counting, PartOfBroker
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.fetch.caught_up import CaughtUpFetches
from tautolog.core.partition.produce.refused import RefusedBatches
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quotas import Quotas
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.runtime.node import Disconnect, Failure, FailureKind, Peer, Reply, Report
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests
from tautolog.sim.disk import SimDisk

START = Instant(1_000, WALL_MS)


class SilentController:
    """A channel whose requests time out at once, because the test writes the metadata itself."""

    def __init__(self, runtime):
        self._runtime = runtime

    def send(self, _key, _versions, _body, then):
        self._runtime.after(0, partial(then, Failure(FailureKind.TIMED_OUT)))


class SmallBroker(PartOfBroker):
    """The parts of a broker that handlers and partitions need. `controller` writes the metadata."""

    node_id = 7
    endpoint = ("broker.example", 9092)
    disk = SimpleNamespace(space=(0, 0))

    def __init__(self, storage=None, settings=None, now=START, topics=()):
        super().__init__(SimDisk() if storage is None else storage, Counting(), now)
        self.config = BrokerConfig(settings or {})
        self.metadata = Metadata()
        remote_reads = RemoteReads(self, self.metadata, self.config, ObjectStore(self, self.config), "cluster")
        self.replicas = Replicas(
            self,
            self.metadata,
            self.config,
            SilentController(self),
            remote_reads,
            node_id=self.node_id,
            when_confirmed=call,
        )
        self.quotas = Quotas(self, self.metadata, self.config)
        self.refused_batches = RefusedBatches()
        self.fetches = CaughtUpFetches(self, self.metadata, self.config, self.replicas, self.quotas)
        self.metadata.subscribe(self.replicas.changed)
        self.controller = WrittenMetadata(self.metadata, self.node_id, self.endpoint, self.chance.uuid)
        for topic in topics:
            self.controller.know(topic)
        self.metadata.publish()

    def ask(self, api, body, version, *, client_id="test", connection=1, token=None):
        """Call the handler of an API. Return its answer, or None if it comes later or never."""
        return self.handle(api, version, body, token, client_id, Peer(connection, "/127.0.0.1"))

    def wait(self, milliseconds):
        """Advance the time and run the timers."""
        for _ in self.ticks(milliseconds):
            pass

    def answers(self):
        """Remove and return the late answers, as (token, message)."""
        return self._take(Reply, lambda effect: (effect.token, effect.message))

    def reports(self):
        """Remove and return the log lines."""
        return self._take(Report, lambda effect: effect.text)

    def disconnects(self):
        """Remove and return the connections that the broker closed."""
        return self._take(Disconnect, lambda effect: effect.peer.connection)

    def _take(self, kind, of):
        taken = [of(effect) for effect in self.outbox if isinstance(effect, kind)]
        self.outbox = [effect for effect in self.outbox if not isinstance(effect, kind)]
        return taken

    def produce(self, topic, records, *, index=0, version=9, acks=-1, transactional_id=None, client_id="test"):
        """Send records to one partition, and return the answer for it."""
        name, topic_id = (topic, bytes(16)) if version < 13 else ("", topic)
        body = requests.produce(name, records, index, topic_id=topic_id, transactional_id=transactional_id, acks=acks)
        answer = self.ask("produce", body, version, client_id=client_id, token="produce")
        return None if answer is None else answer.responses[0].partition_responses[0]

    def fetch(self, wanted, *, version=12, token=None, connection=1, **fields):
        """Fetch `wanted`: (topic or id, index, offset[, fields of the partition]). Return the answer, or None if it waits."""
        topics = {}
        for topic, index, offset, *rest in wanted:
            partition = FetchPartition(index, fetch_offset=offset, **{"partition_max_bytes": 1 << 20, **dict(*rest)})
            topics.setdefault(topic, []).append(partition)
        forgotten = fields.pop("forgotten", {})
        replica = fields.pop("replica_id", -1)
        body = FetchRequest(
            replica_id=replica if version < 15 else -1,
            replica_state=ReplicaState(replica if version >= 15 else -1),
            **{"max_wait_ms": 0, "min_bytes": 1, "max_bytes": 1 << 25, **fields},
        )
        for topic, partitions in topics.items():
            named = {"topic_id": topic} if version >= 13 else {"topic": topic}
            body.topics.append(FetchTopic(partitions=partitions, **named))
        for topic, indexes in forgotten.items():
            named = {"topic_id": topic} if version >= 13 else {"topic": topic}
            body.forgotten_topics_data.append(ForgottenTopic(partitions=indexes, **named))
        before = len(self.outbox)
        self.ask("fetch", body, version, token=token, connection=connection)
        is_answered = len(self.outbox) > before and type(self.outbox[-1]) is Reply
        return self.outbox.pop().message if is_answered else None


def batch(count=1, *, size=10, key=None, stamps=None, **header):
    """A batch of `count` records as a client sends it. `stamps` are the timestamps; the default is the start of the test."""
    stamps = stamps or [START.wall_ms] * count
    return build([Record(0, stamp, key, b"v" * size) for stamp in stamps], **header)


def found(answer):
    """The answer to a fetch as {(topic, index): (error, high watermark, bytes of records)}."""
    return {
        (topic.topic or topic.topic_id, data.partition_index): (data.error_code, data.high_watermark, len(data.records))
        for topic in answer.responses
        for data in topic.partitions
    }
