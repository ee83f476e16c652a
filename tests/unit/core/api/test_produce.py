import pytest

from support.broker.small_broker import START, SmallBroker, batch
from support.storage.logs import compressed
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import HEADER, batches, parse
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import Record, build, records


@pytest.fixture
def broker():
    broker = SmallBroker()
    broker.controller.add("orders", 2)
    return broker


def patched(data, *, checksum=True, **fields):
    """`data` with changed header fields and a correct checksum."""
    names = [
        "base_offset", "length", "leader_epoch", "magic", "crc", "attributes", "last_offset_delta", "base_timestamp",
        "max_timestamp", "producer_id", "producer_epoch", "base_sequence", "record_count",
    ]  # fmt: skip
    values = dict(zip(names, HEADER.unpack_from(data), strict=True)) | fields
    HEADER.pack_into(data, 0, *values.values())
    if checksum:
        data[17:21] = crc32c(data[21:]).to_bytes(4, "big")
    return data


def test_appended_records_get_consecutive_offsets_and_leader_epoch():
    broker = SmallBroker()
    broker.controller.add("orders", leader_epoch=4)
    assert broker.produce("orders", batch(3)).base_offset == 0
    answer = broker.produce("orders", batch())
    assert (answer.error_code, answer.base_offset, answer.log_start_offset, answer.log_append_time_ms) == (0, 3, 0, -1)
    partition = broker.replicas.get("orders", 0)
    assert (partition.high_watermark, partition.log_end_offset) == (4, 4)
    records = broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].records
    stored = parse(records)
    assert (stored.base_offset, stored.leader_epoch, stored.record_count) == (0, 4, 3)


def test_read_only_buffer_is_not_changed(broker):
    sent = bytes(batch())
    broker.produce("orders", batch())
    assert broker.produce("orders", sent).base_offset == 1
    assert parse(sent).base_offset == 0


MALFORMED = {
    "null": (None, ErrorCode.INVALID_RECORD),
    "empty": (b"", ErrorCode.INVALID_RECORD),
    "ten bytes": (bytes(10), ErrorCode.INVALID_RECORD),
    "zeros": (bytes(70), ErrorCode.CORRUPT_MESSAGE),
    "up to the magic": (batch()[:16], ErrorCode.INVALID_RECORD),
    "cut off": (batch()[:40], ErrorCode.INVALID_RECORD),
    "longer than it is": (patched(batch(), length=200), ErrorCode.INVALID_RECORD),
    "shorter than its header": (patched(batch(), length=48), ErrorCode.CORRUPT_MESSAGE),
    "length below all sense": (patched(batch(), length=13), ErrorCode.CORRUPT_MESSAGE),
    "negative length": (patched(batch(), length=-1), ErrorCode.CORRUPT_MESSAGE),
    "magic 0": (patched(batch(), magic=0), ErrorCode.INVALID_RECORD),
    "magic 1": (patched(batch(), magic=1), ErrorCode.INVALID_RECORD),
    "magic 3": (patched(batch(), magic=3), ErrorCode.CORRUPT_MESSAGE),
    "two batches": (batch() + batch(), ErrorCode.INVALID_RECORD),
    "a second of 0xff": (batch() + b"\xff" * 20, ErrorCode.CORRUPT_MESSAGE),
    "a second of zeros": (batch() + bytes(20), ErrorCode.CORRUPT_MESSAGE),
    "a second of no known magic": (batch() + b"\x7f" * 100, ErrorCode.CORRUPT_MESSAGE),
    "wrong checksum": (patched(batch(), checksum=False, crc=5), ErrorCode.CORRUPT_MESSAGE),
    "a bit flipped": (batch()[:-1] + b"?", ErrorCode.CORRUPT_MESSAGE),
    "too large": (batch(size=1048588), ErrorCode.MESSAGE_TOO_LARGE),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_malformed_batch_is_refused(broker, name):
    records, error = MALFORMED[name]
    answer = broker.produce("orders", records)
    assert (answer.error_code, answer.base_offset, answer.log_start_offset) == (error, -1, -1)
    assert broker.replicas.get("orders", 0).log_end_offset == 0


REFUSED = {
    "base offset": patched(batch(), base_offset=7),
    "no records": patched(batch(), record_count=0, last_offset_delta=-1),
    "count above delta": patched(batch(2), record_count=3),
    "delta above count": patched(batch(2), last_offset_delta=2),
    "fewer records than it says": patched(batch(), record_count=2, last_offset_delta=1),
    "more records than it says": patched(batch(2), record_count=1, last_offset_delta=0),
    "many records in no bytes": patched(batch(), record_count=5000, last_offset_delta=4999),
    "control": batch(control=True),
    "producer without sequence": batch(producer_id=9, producer_epoch=0),
}


@pytest.mark.parametrize("name", REFUSED)
def test_inconsistent_batch_is_an_invalid_record(broker, name):
    answer = broker.produce("orders", REFUSED[name])
    assert (answer.error_code, answer.base_offset, answer.log_start_offset) == (ErrorCode.INVALID_RECORD, -1, 0)
    assert broker.replicas.get("orders", 0).log_end_offset == 0


@pytest.mark.parametrize("rest", [b"", b"\xff" * 5, bytes(11), bytes(batch()[:40])], ids=["none", "5", "11", "half"])
def test_incomplete_bytes_after_a_batch_are_ignored(broker, rest):
    assert broker.produce("orders", batch() + rest).error_code == 0
    assert broker.replicas.get("orders", 0).log.size_bytes == len(batch())


def test_batch_larger_than_max_message_bytes_is_refused(broker):
    data = batch(size=1000)
    broker.controller.change("orders", max_message_bytes=len(data))
    assert broker.produce("orders", data).error_code == 0
    broker.controller.change("orders", max_message_bytes=len(data) - 1)
    assert broker.produce("orders", batch(size=1000)).error_code == ErrorCode.MESSAGE_TOO_LARGE


def test_batch_larger_than_a_segment_is_refused(broker):
    broker.controller.change("orders", segment_bytes=100)
    assert broker.produce("orders", batch(size=200)).error_code == ErrorCode.RECORD_LIST_TOO_LARGE


def test_compression_type_in_the_header_is_checked(broker):
    for codec in range(1, 5):
        assert broker.produce("orders", compressed(batch(), Codec(codec))).error_code == 0
    for codec in range(5, 8):
        answer = broker.produce("orders", patched(batch(), attributes=codec))
        assert answer.error_code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE


def test_zstd_needs_version_7(broker):
    data = compressed(batch())
    assert broker.produce("orders", data, version=6).error_code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    assert broker.produce("orders", data, version=7).error_code == 0


def test_future_timestamps_are_refused_and_listed(broker):
    late = START.wall_ms + 3_600_001
    answer = broker.produce("orders", batch(stamps=[START.wall_ms, late, late - 1, late + 5]))
    assert answer.error_code == ErrorCode.INVALID_TIMESTAMP
    assert [error.batch_index for error in answer.record_errors] == [1, 3]
    assert str(late) in answer.record_errors[0].batch_index_error_message
    assert answer.error_message


def test_missing_timestamp_is_accepted(broker):
    broker.controller.change("orders", message_timestamp_before_max_ms=1000)
    assert broker.produce("orders", batch(stamps=[-1])).error_code == 0
    answer = broker.produce("orders", batch(stamps=[START.wall_ms - 1001, START.wall_ms - 1000]))
    assert answer.error_code == ErrorCode.INVALID_TIMESTAMP
    assert [error.batch_index for error in answer.record_errors] == [0]


def test_timestamps_of_a_compressed_batch_are_checked(broker):
    data = compressed(batch(stamps=[START.wall_ms, START.wall_ms + 3_600_001]))
    answer = broker.produce("orders", data)
    assert answer.error_code == ErrorCode.INVALID_TIMESTAMP
    assert [error.batch_index for error in answer.record_errors] == [1]


def test_compressed_records_of_a_compacted_topic_need_keys(broker):
    broker.controller.change("orders", cleanup_policy=("compact",))
    answer = broker.produce("orders", compressed(build([(b"key", b""), (None, b"")], timestamp=START.wall_ms)))
    assert answer.error_code == ErrorCode.INVALID_RECORD
    assert [error.batch_index for error in answer.record_errors] == [1]
    assert broker.produce("orders", patched(batch(), attributes=4)).error_code == ErrorCode.INVALID_RECORD


def test_small_batch_with_many_invalid_records_gets_a_short_answer(broker):
    broker.controller.change("orders", cleanup_policy=("compact",))
    bomb = compressed(build([Record(offset, START.wall_ms, None, None) for offset in range(5000)], base_offset=0))
    assert len(bomb) < 50_000
    assert len(broker.produce("orders", bomb).record_errors) == 1000


@pytest.mark.parametrize("wanted", ["uncompressed", "gzip", "snappy", "lz4", "zstd"])
def test_topic_decides_about_the_compression(broker, wanted):
    broker.controller.change("orders", compression_type=wanted)
    sent = batch(size=1000)
    assert broker.produce("orders", sent).error_code == 0
    assert broker.produce("orders", compressed(batch(size=1000))).error_code == 0
    stored = broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].records
    assert [one.compression for one in batches(stored)] == [Codec[wanted]] * 2
    assert [(one.offset, one.value) for one in records(stored)] == [
        (offset, one.value) for offset, one in enumerate([*records(sent)] * 2)
    ]


def test_compressed_records_with_a_wrong_count_are_not_stored_uncompressed(broker):
    broker.controller.change("orders", compression_type="uncompressed")
    answer = broker.produce("orders", patched(compressed(batch(2)), record_count=3, last_offset_delta=2))
    assert answer.error_code == ErrorCode.INVALID_RECORD


def test_batch_that_is_too_large_without_compression_is_refused(broker):
    broker.controller.change("orders", compression_type="uncompressed", max_message_bytes=500)
    assert broker.produce("orders", compressed(batch(size=1000))).error_code == ErrorCode.MESSAGE_TOO_LARGE


def test_broker_sets_log_append_time(broker):
    broker.controller.change("orders", message_timestamp_type="LogAppendTime")
    answer = broker.produce("orders", batch(stamps=[START.wall_ms + 10**9]))
    assert (answer.error_code, answer.log_append_time_ms) == (0, START.wall_ms)
    records = broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].records
    stored = parse(records)
    assert stored.log_append_time
    assert stored.max_timestamp == START.wall_ms
    assert crc32c(bytes(records)[21:]) == stored.crc
    refused = broker.produce("orders", patched(batch(), attributes=8))
    assert refused.error_code == ErrorCode.INVALID_TIMESTAMP


def test_log_append_time_flag_without_a_timestamp_is_refused(broker):
    refused = broker.produce("orders", patched(batch(stamps=[-1]), attributes=8))
    assert refused.error_code == ErrorCode.INVALID_TIMESTAMP


def test_log_append_time_flag_of_a_client_is_removed(broker):
    assert broker.produce("orders", patched(batch(), attributes=8)).error_code == 0
    records = broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].records
    assert not parse(records).log_append_time
    assert crc32c(bytes(records)[21:]) == parse(records).crc


def test_compacted_topic_refuses_records_without_key(broker):
    broker.controller.change("orders", cleanup_policy=("compact",))
    data = build([Record(0, START.wall_ms, key, b"v") for key in (b"a", None, b"", None)])
    answer = broker.produce("orders", data)
    assert answer.error_code == ErrorCode.INVALID_RECORD
    assert [error.batch_index for error in answer.record_errors] == [1, 3]
    assert broker.produce("orders", build([(b"a", None)])).error_code == 0


def test_invalid_acks_are_refused(broker):
    for acks in (2, -2):
        assert broker.produce("orders", batch(), acks=acks).error_code == ErrorCode.INVALID_REQUIRED_ACKS
    assert broker.produce("missing", batch(), acks=2).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert broker.produce("orders", batch(), acks=1).base_offset == 0


def test_acks_0_gets_no_answer_and_an_error_closes_the_connection(broker):
    assert broker.produce("orders", batch(), acks=0) is None
    assert (broker.answers(), broker.disconnects()) == ([("produce", None)], [])
    assert broker.replicas.get("orders", 0).log_end_offset == 1
    assert broker.produce("missing", batch(), acks=0) is None
    assert (broker.answers(), broker.disconnects()) == ([("produce", None)], [1])


def test_version_13_uses_topic_ids(broker):
    topic_id = broker.controller.topics["orders"].topic_id
    assert broker.produce(topic_id, batch(), version=13).base_offset == 0
    assert broker.produce(topic_id, batch(), index=9, version=13).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert broker.produce(bytes(16), batch(), version=13).error_code == ErrorCode.UNKNOWN_TOPIC_ID


def test_refused_partition_does_not_affect_the_others(broker):
    data = [PartitionProduceData(index, batch()) for index in (0, 5, -1, 1)]
    body = ProduceRequest(None, -1, 1000, [TopicProduceData("orders", partition_data=data)])
    answer = broker.ask("produce", body, 9).responses[0]
    assert [(p.index, p.error_code) for p in answer.partition_responses] == [(0, 0), (5, 3), (-1, 3), (1, 0)]


def test_only_an_admin_client_may_write_to_internal_topics(broker):
    broker.controller.add("__consumer_offsets")
    refused = broker.produce("__consumer_offsets", batch())
    assert refused.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert broker.produce("__consumer_offsets", batch(), client_id="__admin_client").error_code == 0


def test_cut_batch_that_claims_a_transaction_does_not_refuse_the_other_partitions(broker):
    data = batch(transactional=True, producer_id=1, producer_epoch=0, base_sequence=0)
    both = [PartitionProduceData(0, batch()), PartitionProduceData(1, data[:-1])]
    body = ProduceRequest(None, -1, 1000, [TopicProduceData("orders", partition_data=both)])
    results = broker.ask("produce", body, 9).responses[0].partition_responses
    assert [result.error_code for result in results] == [0, ErrorCode.INVALID_RECORD]


def test_transactional_records_need_a_transactional_id(broker):
    data = batch(transactional=True, producer_id=1, producer_epoch=0, base_sequence=0)
    both = [PartitionProduceData(0, batch()), PartitionProduceData(1, data)]
    body = ProduceRequest(None, -1, 1000, [TopicProduceData("orders", partition_data=both)])
    answer = broker.ask("produce", body, 9).responses[0]
    assert {p.error_code for p in answer.partition_responses} == {ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED}


def test_duplicate_batch_returns_its_first_offset(broker):
    producer = {"producer_id": 4, "producer_epoch": 0}
    assert broker.produce("orders", batch(2, base_sequence=0, **producer)).base_offset == 0
    assert broker.produce("orders", batch(base_sequence=2, **producer)).base_offset == 2
    again = broker.produce("orders", batch(2, base_sequence=0, **producer))
    assert (again.error_code, again.base_offset, again.log_append_time_ms) == (0, 0, START.wall_ms)
    gap = broker.produce("orders", batch(base_sequence=4, **producer))
    assert (gap.error_code, gap.log_start_offset) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, 0)
    raised = batch(base_sequence=0, producer_id=4, producer_epoch=1)
    assert broker.produce("orders", raised).base_offset == 3
    fenced = broker.produce("orders", batch(base_sequence=3, **producer))
    assert fenced.error_code == ErrorCode.INVALID_PRODUCER_EPOCH
    assert broker.replicas.get("orders", 0).log_end_offset == 4


def test_sequence_gaps_are_allowed_without_a_producer_epoch(broker):
    producer = {"producer_id": 4, "producer_epoch": -1}
    answers = [broker.produce("orders", batch(base_sequence=sequence, **producer)) for sequence in (0, 1, 9, 1)]
    assert [(answer.error_code, answer.base_offset) for answer in answers] == [(0, 0), (0, 1), (0, 2), (0, 1)]
