"""The events and the moments in a client's bytes, in each version of the protocol."""

from __future__ import annotations

import pytest

from tautolog.client.traffic import Conversation, Traffic
from tautolog.local.programs import moments
from tautolog.local.programs.refusals import Refusals
from tautolog.protocol import schema
from tautolog.protocol.codec import encode_request, encode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys, end_txn, fetch, offset_commit, produce, share_fetch, txn_offset_commit
from tautolog.protocol.records.record import build

ID = bytes(range(16))


def versions(key):
    served = schema.load(api_keys.NAMES[key]).request.versions
    return [version for version in range(30) if version in served]


class Client:
    def __init__(self):
        self.traffic = Traffic(float)
        self.traffic.topics[ID] = "orders"
        self.conversation = Conversation(self.traffic, "run 1")

    def ask(self, key, version, request, answer):
        """Return the moments. The bytes arrive one by one."""
        asked, answered = (
            b"".join(encode_request(key, version, 7, "it", request)),
            b"".join(encode_response(key, version, 7, answer)),
        )
        [first] = [moments.of_request(one) for byte in asked for one in self.conversation.sent(bytes([byte]))]
        [second] = [moments.of_answer(one) for byte in answered for one in self.conversation.answered(bytes([byte]))]
        return first, second

    def events(self):
        return [event[2:] for event in self.traffic.since(0)[1]]


def named(version, first_with_ids, field="name"):
    return {"topic_id": ID} if version >= first_with_ids else {field: "orders"}


@pytest.mark.parametrize("version", versions(api_keys.FETCH))
def test_delivery_begins_at_the_asked_offset_inside_of_a_batch(version):
    client, topic = Client(), named(version, 13, "topic")
    request = fetch.FetchRequest(
        topics=[fetch.FetchTopic(**topic, partitions=[fetch.FetchPartition(2, fetch_offset=11)])]
    )
    part = fetch.PartitionData(2, records=build([(None, b"x")] * 3, base_offset=10))
    answer = fetch.FetchResponse(responses=[fetch.FetchableTopicResponse(**topic, partitions=[part])])
    assert client.ask(api_keys.FETCH, version, request, answer) == (None, "after_fetch")
    assert client.ask(api_keys.FETCH, version, request, fetch.FetchResponse()) == (None, None)
    assert client.events() == [("delivered", "", "orders", 2, 11, 13)]


@pytest.mark.parametrize("version", versions(api_keys.SHARE_FETCH))
def test_share_consumer_gets_only_what_it_has_acquired(version):
    client = Client()
    done = share_fetch.FetchPartition(2, acknowledgement_batches=[share_fetch.AcknowledgementBatch(0, 3, [1])])
    request = share_fetch.ShareFetchRequest("queue", "one", topics=[share_fetch.FetchTopic(ID, [done])])
    part = share_fetch.PartitionData(2, acquired_records=[share_fetch.AcquiredRecords(4, 5, 1)])
    answer = share_fetch.ShareFetchResponse(responses=[share_fetch.ShareFetchableTopicResponse(ID, [part])])
    assert client.ask(api_keys.SHARE_FETCH, version, request, answer) == ("before_commit", "after_fetch")
    assert client.events() == [("delivered", "", "orders", 2, 4, 6)]


@pytest.mark.parametrize("version", versions(api_keys.OFFSET_COMMIT))
def test_commit_counts_if_it_is_accepted_and_new(version):
    client, topic = Client(), named(version, 10)

    def commit(error):
        part = offset_commit.OffsetCommitRequestPartition(2, 13)
        result = offset_commit.OffsetCommitResponsePartition(2, error)
        request = offset_commit.OffsetCommitRequest(
            "billing", topics=[offset_commit.OffsetCommitRequestTopic(**topic, partitions=[part])]
        )
        answer = offset_commit.OffsetCommitResponse(
            topics=[offset_commit.OffsetCommitResponseTopic(**topic, partitions=[result])]
        )
        return client.ask(api_keys.OFFSET_COMMIT, version, request, answer)

    commit(ErrorCode.ILLEGAL_GENERATION)
    assert commit(0) == ("before_commit", "after_commit")
    assert commit(0) == (None, None)
    assert client.events() == [
        ("refused", "ILLEGAL_GENERATION", "orders", 2, -1, 13),
        ("committed", "billing", "orders", 2, -1, 13),
    ]


@pytest.mark.parametrize("version", versions(api_keys.TXN_OFFSET_COMMIT))
def test_offset_of_a_transaction_counts_when_it_commits(version):
    client, topic = Client(), named(version, 6)
    aborted = "noted", "aborts its transaction", "", -1, -1, -1
    for offset, committed in ((20, False), (13, True)):
        part = txn_offset_commit.TxnOffsetCommitRequestPartition(2, offset)
        topics = [txn_offset_commit.TxnOffsetCommitRequestTopic(**topic, partitions=[part])]
        request = txn_offset_commit.TxnOffsetCommitRequest("it", "billing", topics=topics)
        found = client.ask(api_keys.TXN_OFFSET_COMMIT, version, request, txn_offset_commit.TxnOffsetCommitResponse())
        assert (found, client.events()) == ((None, "in_transaction"), [aborted] * committed)
        client.ask(
            api_keys.END_TXN,
            min(version, 5),
            end_txn.EndTxnRequest("it", committed=committed),
            end_txn.EndTxnResponse(),
        )
    assert client.events() == [aborted, ("committed", "billing", "orders", 2, -1, 13)]


@pytest.mark.parametrize("version", [one for one in versions(api_keys.PRODUCE) if one >= 3])
def test_produce_is_stored_or_refused_in_the_place_of_the_broker(version):
    client, topic, refusals = Client(), named(version, 13), Refusals()
    part = produce.PartitionProduceData(2, build([(None, b"x")] * 3))
    request = produce.ProduceRequest(acks=-1, topic_data=[produce.TopicProduceData(**topic, partition_data=[part])])
    stored = produce.TopicProduceResponse(**topic, partition_responses=[produce.PartitionProduceResponse(2, 0, 10)])
    assert client.ask(api_keys.PRODUCE, version, request, produce.ProduceResponse([stored])) == (
        "before_produce",
        "after_produce",
    )
    [exchange] = client.conversation.sent(b"".join(encode_request(api_keys.PRODUCE, version, 8, "it", request)))
    harmless = refusals.replace_request(exchange, ErrorCode.NOT_ENOUGH_REPLICAS)
    assert harmless[4:12] == b"\0\x12\0\0\0\0\0\x08"
    client.conversation.answered(refusals.replace_response(b"\0\0\0\4\0\0\0\x08"))
    assert client.events() == [
        ("produced", "orders", "", 2, 10, 13),
        ("noted", "tries to produce to orders, but Kafka answers NOT_ENOUGH_REPLICAS", "", -1, -1, -1),
    ]


@pytest.mark.parametrize(
    "data", [b"\x16\x03\x01\x02\x00" * 9, b"\0\0\0\3abc", b"\0\0\0\x09\0\1\0\x0cabcde", b"\0\0\0\0"]
)
def test_other_bytes_are_skipped(data):
    conversation = Client().conversation
    assert conversation.sent(data) == conversation.answered(data) == []
