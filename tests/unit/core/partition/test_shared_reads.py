"""Consumers at the same position share the answer for a partition, and each still gets what a read of its own would give."""

import pytest

from support.broker.piped_broker import PipedBroker
from support.broker.stepper import WALL_MS
from tautolog.core.partition.fetch import shared_reads
from tautolog.protocol.codec import decode_response, encode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import DELETE_RECORDS, FETCH, PRODUCE
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests


class Topic:
    def __init__(self):
        self.broker = PipedBroker()
        self.broker.create("orders", 1)
        self.append()
        self.append()

    def append(self):
        self.broker.ask(PRODUCE, 9, requests.produce("orders", build([Record(0, WALL_MS, None, b"order")])))

    def response(self, offset, *, epoch=-1, max_bytes=1000, committed=False):
        topics = [FetchTopic("orders", partitions=[FetchPartition(0, epoch, offset, -1, -1, max_bytes)])]
        body = FetchRequest(max_bytes=1000, isolation_level=int(committed), topics=topics)
        return self.broker.ask(FETCH, 12, body)

    def fetch(self, offset, **options):
        return self.response(offset, **options).responses[0].partitions[0]

    def offsets(self, offset, **options):
        return [batch.base_offset for batch in batches(self.fetch(offset, **options).records)]


@pytest.mark.parametrize("offset", [0, 2])
def test_consumers_share_an_answer_that_each_version_encodes_for_itself(offset):
    topic = Topic()
    assert topic.fetch(offset) is topic.fetch(offset)
    for version in (4, 12, 4, 12):
        response = topic.response(offset)
        shared = b"".join(encode_response(FETCH, version, 0, response))
        response.responses[0].partitions = [part.plain() for part in response.responses[0].partitions]
        assert shared == b"".join(encode_response(FETCH, version, 0, response))
        assert decode_response(FETCH, version, shared[4:])[1].responses[0].partitions[0].high_watermark == 2


def test_each_consumer_keeps_its_limit_its_epoch_and_its_isolation_level():
    topic = Topic()
    assert topic.offsets(0, max_bytes=1) == [0]
    assert topic.offsets(0) == [0, 1]
    assert topic.offsets(0, max_bytes=1) == [0]
    assert topic.fetch(0, epoch=7).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
    for offset in (0, 2):
        assert topic.fetch(offset).aborted_transactions is None
        assert topic.fetch(offset, committed=True).aborted_transactions == []


def test_an_append_and_a_deletion_are_seen_at_once():
    topic = Topic()
    assert (topic.offsets(1), topic.fetch(2).high_watermark) == ([1], 2)
    topic.append()
    assert (topic.offsets(1), topic.fetch(3).high_watermark) == ([1, 2], 3)
    topic.broker.ask(DELETE_RECORDS, 2, requests.delete_records("orders", 2))
    assert topic.fetch(1).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert topic.fetch(3).log_start_offset == 2


def test_records_are_read_again_after_a_moment():
    topic = Topic()
    first = topic.fetch(0)
    topic.broker.now_ms += shared_reads.KEPT_MS
    assert topic.fetch(0) is not first
