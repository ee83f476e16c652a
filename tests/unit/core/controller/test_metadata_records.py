"""Metadata records have the same bytes as in Kafka. Apache Kafka 4.3.0 wrote the hex values below."""

import pytest

from tautolog.core.metadata.records import (
    ClientQuotaRecord,
    ConfigRecord,
    FeatureLevelRecord,
    PartitionChangeRecord,
    PartitionRecord,
    ProducerIdsRecord,
    QuotaPart,
    RemoveTopicRecord,
    TopicRecord,
    decode,
    encode,
)
from tautolog.protocol.records.errors import RecordsError

TOPIC_ID = bytes.fromhex("d2d73faa0a6b45d0a4ec4093422bef69")

WRITTEN_BY_KAFKA = [
    ("010c00116d657461646174612e76657273696f6e001e00", FeatureLevelRecord("metadata.version", 30)),
    (
        "0104000401146d696e2e696e73796e632e7265706c69636173023200",
        ConfigRecord(4, "", "min.insync.replicas", "2"),
    ),
    ("0102000670726f6265d2d73faa0a6b45d0a4ec4093422bef6900", TopicRecord("probe", TOPIC_ID)),
    ("0109002b57232c48854f34a6211199f4e02e6500", RemoveTopicRecord(bytes.fromhex("2b57232c48854f34a6211199f4e02e65"))),
]

ALL = [
    *(record for _, record in WRITTEN_BY_KAFKA),
    PartitionRecord(7, TOPIC_ID, [1, 2], [2], 2, 3, 4),
    PartitionChangeRecord(7, TOPIC_ID, 2),
    ConfigRecord(2, "orders", "retention.ms", None),
    ConfigRecord(32, "grün", "x", "" * 3),
    ProducerIdsRecord(1, 5, 2**40),
    ClientQuotaRecord([QuotaPart("client-id", "one"), QuotaPart("user", None)], "producer_byte_rate", 1000.0),
]


@pytest.mark.parametrize(("text", "record"), WRITTEN_BY_KAFKA, ids=lambda value: type(value).__name__)
def test_records_have_the_bytes_of_kafka(text, record):
    assert encode(record).hex() == text
    assert decode(bytes.fromhex(text)) == record


def test_partition_record_of_kafka_is_decoded():
    directory = bytes.fromhex("686b0761a8639193df3f6367f1c47bf1")
    text = (
        "01030200000000d2d73faa0a6b45d0a4ec4093422bef69020000000102000000010101000000010000000000000000"
        "02686b0761a8639193df3f6367f1c47bf100"
    )
    read = PartitionRecord(0, TOPIC_ID, [1], [1], 1, 0, 0, directories=[directory])
    assert decode(bytes.fromhex(text)) == read
    with_tags = text[:-2] + "02" + "010100" + "020101"
    assert decode(bytes.fromhex(with_tags)) == read._replace(last_known_elr=[])


def test_partition_change_record_of_kafka_is_decoded():
    text = "010502000000008151522989fe493e8546cb83b356fd8a040001010104ffffffff0605020000000107050200000001"
    assert decode(bytes.fromhex(text)) == PartitionChangeRecord(
        0,
        bytes.fromhex("8151522989fe493e8546cb83b356fd8a"),
        -1,
        isr=[],
        eligible_leader_replicas=[1],
        last_known_elr=[1],
    )


@pytest.mark.parametrize("record", ALL, ids=lambda value: type(value).__name__)
def test_records_survive_a_round_trip(record):
    assert decode(encode(record)) == record


@pytest.mark.parametrize(
    "record", [PartitionRecord(7, TOPIC_ID, [1, 2], [2], 2, 3, 4), PartitionChangeRecord(7, TOPIC_ID, 2, [2, 1])]
)
def test_partitions_in_the_same_state_share_its_lists_and_keep_their_names(record):
    other = record._replace(partition_id=8, topic_id=bytes(range(16)))
    records = [record, other, other._replace(isr=[1, 2]), other._replace(isr=[])]
    read = [decode(memoryview(encode(one))) for one in records]
    assert read == records
    assert read[0].isr is read[1].isr


@pytest.mark.parametrize("record", ALL, ids=lambda value: type(value).__name__)
def test_truncated_record_is_refused(record):
    data = encode(record)
    for length in range(len(data)):
        with pytest.raises(RecordsError):
            decode(data[:length])


@pytest.mark.parametrize("text", ["0201000000", "01630000", "01020100", "", "01"])
def test_unknown_record_type_or_version_is_refused(text):
    with pytest.raises(RecordsError):
        decode(bytes.fromhex(text))


def test_record_without_value_is_refused():
    with pytest.raises(RecordsError):
        decode(None)
