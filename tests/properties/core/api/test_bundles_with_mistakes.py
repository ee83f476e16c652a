"""Short bundles of Produce requests, in which several producers and their mistakes meet.

One topic gets the requests one by one, and an equal one gets them in the bundles that the broker allows. The answers, the end of the
connection and the bytes of the logs must be the same. `../test_produce_bundles.py` has fewer mistakes, but real connections.
"""

from collections import Counter

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.known_logs import KnownCluster
from tautolog.core.runtime.node import Disconnect, Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse, stamp
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.sim.stepped.cluster import CLIENT, ReplyTo

ALONE, IN_BUNDLES = TOPICS = "alone", "in-bundles"
KINDS = ("idempotent", "no acks", "transactional", "after a refusal", "no acks", "shared")
ODDITIES = ("gap", "again", "damaged", "damaged", "other kind", "new epoch", "no time", "zstd", "padded")


class Twins(KnownCluster):
    def __init__(self, draws):
        self.configs = draws.choose("configs", [{}, {"internal.segment.bytes": 1024}, {"compression.type": "lz4"}])
        super().__init__(draws, {})
        self.synced = self.closed = False
        self.kind, self._version = "", 9
        self.sequences = Counter()

    def effect_left(self, process, effect):

        super().effect_left(process, effect)
        self.closed |= type(effect) is Disconnect

    def compare(self, producers):
        draws, broker = self.draws, self.processes[1].node
        logs = [[broker.replicas.get(topic, index).log for index in range(3)] for topic in TOPICS]
        starts = [log.end_offset for log in logs[0]]
        indexes = [0] if self.kind == "shared" else draws.pick([[0], [0, 1], [0, 0, 1, 2]])
        broker.refused_batches.first.clear()
        if self.kind == "after a refusal":
            first = PartitionProduceData(0, self.batch(0, producers[1], ""))
            self.sequences[0, producers[1]] += 2
            for topic in TOPICS:
                broker.refused_batches.add(TopicProduceData(topic), first, ErrorCode.NOT_ENOUGH_REPLICAS, self.now_ms)
        sent, alone, self.closed = [], [], False
        oddities = [*[""] * 4, draws.pick(ODDITIES), "damaged" if self.kind == "no acks" else draws.pick(ODDITIES)]
        for _ in range(6):
            places = [draws.pick(indexes) for _ in range(1 if self.kind == "shared" or draws.below(5) < 4 else 2)]
            sent.append([(at, self.batch(at, draws.pick(producers), draws.pick(oddities))) for at in places])
            alone += self._send(ALONE, sent[-1:])
        closed, self.closed = self.closed, False
        for number, (found, right) in enumerate(zip(self._send(IN_BUNDLES, sent), alone, strict=True)):
            assert found == right, f"the answer for batch {number}"
        assert self.closed == closed, "whether the connection ends"
        for start, *pair in zip(starts, *logs, strict=True):
            right, found = (
                [bytes(data[one.position : one.position + one.size]) for one, data in log.reader.batches(start)]
                for log in pair
            )
            assert found == right, "the batches of a log"

    def batch(self, index, producer_id, oddity):
        sequence = max(self.sequences[index, producer_id] + {"gap": 2, "again": -2}.get(oddity, 0), 0)
        self.draws.detail(f"partition {index}, producer {producer_id}, sequence {sequence} {oddity}")
        is_transactional = (self.kind == "transactional") != (oddity == "other kind")
        identity = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
        if oddity == "new epoch":
            identity |= {"producer_epoch": 1, "base_sequence": self.draws.pick([0, sequence])}
        data = build(
            [(None, b"%d" % self.draws.noise.below(1000))] * 2,
            timestamp=EPOCH_WALL_MS,
            transactional=is_transactional,
            **identity if producer_id >= 0 else {},
        )
        if oddity == "no time":  # the broker corrects a copy
            stamp(data, parse(data), -1, log_append_time=False)
        elif oddity == "zstd":
            data = packed(data, parse(data), Codec.zstd)[0]
        elif oddity == "damaged":
            data[-1] ^= 1
        return bytes(data) + b"\0" * (oddity == "padded")

    def _request(self, topic, sent, answers):
        parts = [PartitionProduceData(index, memoryview(bytearray(data))) for one in sent for index, data in one]
        name, acks = "shop" if self.kind == "transactional" else None, 0 if self.kind == "no acks" else -1
        body = ProduceRequest(name, acks, 1000, [TopicProduceData(topic, partition_data=parts)])
        bundle = list(map(len, sent)) if len(sent) > 1 else ()
        return Request(PRODUCE, self._version, "app", body, ReplyTo(answers.append), bundle)

    def _send(self, topic, sent):
        """Send requests as a server does, until the broker ends the connection. Return the answer for each batch."""
        process, parts = self.processes[1], []
        while sent and not self.closed:
            request, length = self._request(topic, sent, answers := []), len(sent)
            if request.bundle and (self.kind != "shared" or process.node.sharers(CLIENT, request) is None):
                length = process.node.bundle_length(self.instant(), CLIENT, request)
                request = self._request(topic, sent[:length], answers)
            process.step(process.node.receive, CLIENT, request)
            assert answers or self.run(1000, answers.__len__), "a Produce request has no answer"
            own = answers[0].responses[0].partition_responses if answers[0] else []
            if topic == ALONE:
                self.count_accepted(sent[0], own)
            parts, sent = parts + own, sent[length:]
        return parts

    def count_accepted(self, batches, parts):
        for number, (index, data) in enumerate(batches):
            if not parts or not parts[number].error_code:
                header = parse(data)
                self.sequences[index, header.producer_id] = header.base_sequence + 2


@pytest.mark.slow
@drawn(size(8, 500))
def test_bundle_gives_the_answers_and_the_bytes_of_single_requests(draws):
    twins = Twins(draws)

    twins.start()
    for topic in TOPICS:
        twins.known(topic, 3, twins.configs)
    own, added = twins.begin("shop"), [AddPartitionsToTxnTopic(topic, [0, 1]) for topic in TOPICS]
    twins.ask(1, AddPartitionsToTxnRequest([], own.name, own.producer_id, own.epoch, added), 3)
    for number, kind in enumerate(KINDS * 2, 1):
        twins.kind, twins._version = kind, draws.pick([6, 9])
        draws.step(f"a bundle in version {twins._version}: {kind}")
        producers = [own.producer_id] * 5 if kind == "transactional" else [-1, 10 * number, 10 * number]
        twins.compare([*producers, 10 * number + 1])
    assert twins.processes[1].node.kept_records.total == 0, "the records in the queue of an idle broker"
