"""Any cut of the same Produce requests into bundles gives the same answers and the same bytes on the disk.

The requests go through real connections. In the reference, each arrives alone.
"""

import random
from collections import Counter

import pytest

from support.broker.piped_broker import PipedBroker
from support.broker.stepper import WALL_MS
from support.sizes import seeds
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.ports import StorageFull
from tautolog.protocol.codec import encode_request
from tautolog.protocol.frames import split
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.messages.create_topics import CreatableTopicConfig
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import MAX_SEQUENCE, parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, build

pytestmark = pytest.mark.slow

TOPICS = ("orders", "others")
CONFIGS = [
    {},
    {},
    {"segment.ms": "50"},
    {"segment.index.bytes": "60", "index.interval.bytes": "100"},
    {"message.timestamp.type": "LogAppendTime"},
    {"cleanup.policy": "compact"},
    {"compression.type": "gzip"},
    {"flush.messages": "3"},
    {"max.message.bytes": "300"},
]
KINDS = ("plain", "idempotent", "transactional", "quota", "acls", "full disk", "small segments", "no acks")


def prepared(kind, configs):
    """Return a broker, the ids of its topics, and the id and the epoch of a producer."""
    settings = {"transaction.state.log.num.partitions": "1", "quota.window.num": "2"}
    if kind == "acls":
        settings |= {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
        settings |= {"super.users": "User:admin"}
    broker = PipedBroker(settings)
    ids = {name: broker.create(name, 2, [CreatableTopicConfig(*one) for one in configs.items()]) for name in TOPICS}
    producer = 7, 0
    if kind == "transactional":
        broker.ask(api_keys.FIND_COORDINATOR, 3, FindCoordinatorRequest("t", 1))
        answer = broker.ask(api_keys.INIT_PRODUCER_ID, 3, InitProducerIdRequest("t", 60_000))
        assert not answer.error_code
        producer = answer.producer_id, answer.producer_epoch
        body = AddPartitionsToTxnRequest([], "t", *producer, [AddPartitionsToTxnTopic("orders", [0, 1])])
        broker.ask(api_keys.ADD_PARTITIONS_TO_TXN, 3, body)
    elif kind == "quota":  # a byte takes exactly half a millisecond
        entry = quotas.AlterClientQuotasRequestEntryData(
            [quotas.AlterClientQuotasRequestEntityData("client-id", None)],
            [quotas.OpData("producer_byte_rate", 2000.0)],
        )
        broker.ask(api_keys.ALTER_CLIENT_QUOTAS, 1, quotas.AlterClientQuotasRequest([entry]))
    elif kind == "acls":
        acl = AclCreation(
            ResourceType.TOPIC, "orders", PatternType.LITERAL, "User:*", "*", Operation.WRITE, Permission.ALLOW
        )
        broker.ask(api_keys.CREATE_ACLS, 3, CreateAclsRequest([acl]))
    elif kind == "small segments":
        for partition in broker.node.replicas.partitions.values():
            partition.log.local.config = partition.log.config._replace(segment_bytes=1500)
    elif (
        kind == "full disk"
    ):  # for each file, because the partitions of a bundle do not write in the order of the requests
        append = broker.disk.append

        def limited(path, data):
            if path.startswith(TOPICS) and broker.disk.size(path) + len(data) > 2000:
                raise StorageFull(path)
            return append(path, data)

        broker.disk.append = limited
    return broker, ids, producer


class Producer:
    """Makes requests that are mostly right, and mostly like the one before."""

    def __init__(self, rng, kind, ids, identity):
        self.rng, self.kind, self.ids = rng, kind, ids
        self.identity = identity if kind in {"idempotent", "transactional"} or rng.random() < 0.5 else (-1, -1)
        first = rng.choice([0, MAX_SEQUENCE - 9]) if kind == "idempotent" else 0
        self.sequences = {(name, index): first for name in TOPICS for index in range(3)}
        self.sent = []
        self.timestamp = WALL_MS
        self.mistakes = rng.choice([0.01, 0.03] if kind == "no acks" else [0.02, 0.06])
        self.mixes_partitions = rng.choice([0.05, 0.5])
        self.index = 0
        self.choose_header()

    def choose_header(self):
        pick = self.rng.choice
        self.version, self.topic = pick([3, 5, 7, 8, 9, 10, 12, 13]), pick([*TOPICS, "orders"])
        self.acks = 0 if self.kind == "no acks" else pick([1, 1, 1, -1, -1, -1, 2])

    def rarely(self):
        return self.rng.random() < self.mistakes

    def batch(self, index):
        rng, key = self.rng, (self.topic, index)
        if self.sent and self.rarely():
            return rng.choice(self.sent[-7:])
        count, size = rng.choice([1, 1, 1, 3]), rng.choice([0, 10, 10, 57, 200, 20_000 if self.rarely() else 5])
        self.timestamp += rng.choice([0, 0, 1, 20, -3])
        producer_id, epoch = rng.choice([(8, 0), (-1, -1), (self.identity[0], 1)]) if self.rarely() else self.identity
        batch = build(
            [Record(0, self.timestamp, None if self.rarely() else b"k", rng.randbytes(size)) for _ in range(count)],
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=-1 if producer_id < 0 else self.sequences[key] + self.rarely() & MAX_SEQUENCE,
            transactional=(self.kind == "transactional") != self.rarely(),
        )
        if self.rarely():
            batch = packed(batch, parse(batch), Codec.gzip)[0]
        if self.rarely():
            zstd = batch[:22] + bytes([batch[22] | Codec.zstd]) + batch[23:]
            return rng.choice([None, b"", batch[:-1], batch[:-1] + b"?", batch + batch, batch + b"abc", zstd])
        if self.rng.random() > self.mistakes and (producer_id, epoch) == self.identity:
            self.sequences[key] += count
        self.sent.append(batch)
        return batch

    def frame(self, number):
        rng = self.rng
        if rng.random() < 0.08:
            self.choose_header()
        if rng.random() < self.mixes_partitions:
            self.index = rng.randrange(2)
        indexes = rng.choice([[], [0, 1], [1, 0], [0, 0], [2]]) if self.rarely() or self.rarely() else [self.index]
        topic = TopicProduceData(
            self.topic, self.ids[self.topic], [PartitionProduceData(i, self.batch(i)) for i in indexes]
        )
        body = ProduceRequest(
            "t" if self.kind == "transactional" else None, self.acks, 1000, [topic] * (1 + self.rarely())
        )
        frame = b"".join(encode_request(api_keys.PRODUCE, self.version, number, "client", body))
        if rng.random() < 0.004:  # the frame ends in its records
            return (len(frame) - 14).to_bytes(4) + frame[4:-10]
        return frame


def result(broker):
    """The answers, the files, and the states of the producers."""
    logs = {key: partition.log for key, partition in broker.node.replicas.partitions.items() if key[0] in TOPICS}
    vars(broker.disk).pop("append", None)
    broker.step(broker.node.stop)
    files = {log.folder: broker.disk.durable_files(log.folder) for log in logs.values()}
    producers = [log.producers.encode() for log in logs.values()]
    answers = split(memoryview(b"".join(broker.transport.writes)))[0]
    return list(map(bytes, answers)), broker.connection.closed, files, producers


def compare(kind, seed):
    """Return the lengths of the bundles."""
    rng = random.Random(f"{kind} {seed}")
    configs = CONFIGS[(seed + KINDS.index(kind)) % len(CONFIGS)]
    alone, ids, identity = prepared(kind, configs)
    producer = Producer(rng, kind, ids, identity)
    frames = [producer.frame(number) for number in range(60)]
    for frame in frames:
        alone.feed(frame)
    assert set(alone.bundles) <= {1}

    together = prepared(kind, configs)[0]
    stream = b"".join(frames)
    cuts = sorted(rng.randrange(len(stream)) for _ in range(rng.choice([0, 2, 8])))
    for begin, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        together.feed(stream[begin:end])
    for found, expected in zip(result(together), result(alone), strict=True):
        assert found == expected, together.bundles
    return together.bundles


@pytest.mark.quick("quota-0")
@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("kind", KINDS)
def test_any_cut_gives_the_same_answers_and_files(kind, seed):
    lengths = Counter(length for case in range(4 * seed, 4 * seed + 4) for length in compare(kind, case))
    assert max(lengths) > 1


def compare_connections(kind, seed):
    """Return the lengths of the bundles. The reference serves the requests one by one, in the order in which the broker has got them."""
    rng = random.Random(f"connections {kind} {seed}")
    configs = CONFIGS[(seed + KINDS.index(kind)) % len(CONFIGS)]
    together, ids, _ = prepared(kind, configs)
    alone = prepared(kind, configs)[0]
    ends = [(together.connect(), alone.connect()) for _ in range(8)]
    producers = [Producer(rng, kind, ids, (7 + number, 0)) for number in range(len(ends))]
    for producer in producers:
        producer.version, producer.topic, producer.acks = producers[0].version, "orders", -1
    frames = {}
    for number in range(12):
        arrivals = []
        for producer, ((connection, _), (twin, _)) in zip(producers, ends, strict=True):
            frames[connection, number] = twin, producer.frame(number)
            arrivals.append((connection, frames[connection, number][1]))
        together.served.clear()
        together.feed_together(rng.sample(arrivals, len(arrivals)))
        invalid = [(one, number) for one, _ in arrivals if (one, number) not in together.served]
        for key in together.served + invalid:
            alone.feed_together([frames[key]])
    assert set(alone.bundles) == {1}
    for (connection, transport), (twin, its_transport) in ends:
        assert (b"".join(transport.writes), connection.closed) == (b"".join(its_transport.writes), twin.closed)
    assert result(together) == result(alone)
    return together.bundles


@pytest.mark.quick("plain-0")
@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("kind", ["plain", "idempotent", "acls", "full disk", "small segments"])
def test_connections_that_share_a_bundle_get_the_same_answers_and_files(kind, seed):
    assert max(length for case in range(3 * seed, 3 * seed + 3) for length in compare_connections(kind, case)) > 2


@pytest.mark.parametrize("before", [0, 1, 2])
def test_request_without_acks_is_appended_as_a_whole_after_a_refused_batch(before):
    broker, ids, _ = prepared("plain", {})
    valid = build([(b"key", b"value")], timestamp=1)

    def frame(*batches):
        topic = TopicProduceData("orders", ids["orders"], [PartitionProduceData(0, one) for one in batches])
        return b"".join(encode_request(api_keys.PRODUCE, 9, 0, "client", ProduceRequest(None, 0, 1000, [topic])))

    broker.feed(frame(valid) * before + frame(valid[:-1] + b"?", valid) + frame(valid))
    assert broker.connection.closed
    assert broker.node.replicas.get("orders", 0).log_end_offset == before + 1
