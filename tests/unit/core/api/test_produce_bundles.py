"""The work for pipelined Produce requests, from the received bytes to the encoded answers: its calls, its writes and its bounds."""

import itertools

import pytest

from support.broker.piped_broker import PipedBroker
from support.broker.stepper import WALL_MS
from support.calls import calls
from tautolog.protocol import bundles
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.frames import split
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.crc32c import FAST
from tautolog.protocol.records.record import build


class Load:
    """A broker whose two partitions have a segment each. `writes` has the sizes of their later appends."""

    def __init__(self, records=1, size=100, producer_id=-1):
        self.broker = PipedBroker()
        self.broker.create("orders", 2)
        self._records, self._producer_id = [(None, bytes(size))] * records, producer_id
        self._sequences = [itertools.count(0, records), itertools.count(0, records)]
        self.broker.feed(self.frames([[0], [1]]))  # this also compiles the codecs
        self.broker.feed(self.frames([[0]]))
        self.broker.bundles.clear()
        self.writes = []
        self.broker.disk.append = self._append  # the calls of the simulated disk do not count
        self._sizes = {one.log.segments[0].log_path: one.log.size_bytes for one in self.partitions}

    @property
    def partitions(self):
        return list(self.broker.node.replicas.partitions.values())

    def _append(self, path, data):
        self.writes.append(len(data))
        self._sizes[path] += len(data)
        return self._sizes[path] - len(data)

    def frames(self, requests):
        """One frame for each list of partitions."""
        chunks = []
        for indexes in requests:
            topic = TopicProduceData("orders", partition_data=[self._batch(index) for index in indexes])
            chunks += encode_request(PRODUCE, 10, 1, "client", ProduceRequest(None, -1, 1000, [topic]))
        return b"".join(chunks)

    def _batch(self, index):
        header = {"producer_id": self._producer_id, "producer_epoch": 0, "base_sequence": next(self._sequences[index])}
        return PartitionProduceData(index, build(self._records, timestamp=WALL_MS, **header))


@pytest.mark.skipif(not FAST, reason="without google-crc32c, the checksum has calls of its own")
@pytest.mark.parametrize(
    ("requests", "load", "most"),
    [
        pytest.param(1, {}, 175, id="one small request"),
        pytest.param(50, {}, 39, id="small requests"),
        pytest.param(5, {"producer_id": 7}, 90, id="idempotent requests"),
        pytest.param(15, {"records": 16, "size": 1000}, 55, id="batches of 16 KB"),
        pytest.param(1, {"records": 1000, "size": 1000}, 225, id="a batch of 1 MB with large records"),
        pytest.param(1, {"records": 9000}, 225, id="a batch of 1 MB with small records"),
    ],
)
def test_calls_for_each_request(requests, load, most):
    """The limits are a tenth above the counts. Raise one only for work that each request really needs."""
    load = Load(**load)
    data, before = memoryview(load.frames([[0]] * requests)), load.partitions[0].log.size_bytes
    assert calls(lambda: load.broker.feed(data)) / requests <= most
    assert load.writes == [load.partitions[0].log.size_bytes - before]


@pytest.mark.parametrize("requests", [[[0], [1]] * 10, [[1, 0]] * 10], ids=["in turns", "both in each request"])
def test_bundle_has_one_write_for_each_partition_and_one_for_its_answers(requests):
    load = Load(producer_id=7)
    load.broker.transport.writes.clear()
    load.broker.feed(load.frames(requests))
    assert load.broker.bundles == [len(requests)]
    assert (len(load.writes), len(load.broker.transport.writes)) == (2, 1)
    assert [partition.high_watermark for partition in load.partitions] == [12, 11]


def test_zstd_in_an_old_version_is_refused_in_the_middle_of_a_bundle():
    broker = Load().broker
    plain = build([(None, b"value")], timestamp=WALL_MS)
    chunks = []
    for records in (plain, packed(plain, parse(plain), Codec.zstd)[0], plain):
        topic = TopicProduceData("orders", partition_data=[PartitionProduceData(0, records)])
        chunks += encode_request(PRODUCE, 6, 1, "client", ProduceRequest(None, 1, 1000, [topic]))
    broker.feed(b"".join(chunks))
    answers = [decode_response(PRODUCE, 6, frame)[1] for frame in split(memoryview(broker.transport.writes[-1]))[0]]
    errors = [answer.responses[0].partition_responses[0].error_code for answer in answers]
    assert (broker.bundles, errors) == ([3], [0, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, 0])


def test_bundle_is_bounded_by_its_batches():
    load = Load()
    load.broker.feed(load.frames([[0, 1]] * 150))
    assert load.broker.bundles == [64, 64, 22]
    assert [partition.high_watermark for partition in load.partitions] == [152, 151]


def test_bundle_is_bounded_by_its_bytes(monkeypatch):
    load = Load()
    data = load.frames([[0]] * 10)
    monkeypatch.setattr(bundles, "MOST_BYTES", len(data) // 2 - 1)
    load.broker.feed(data)
    assert load.broker.bundles == [4, 4, 2]
