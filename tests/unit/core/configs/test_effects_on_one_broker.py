"""The configs of topics, of internal topics, of quotas and of the start change what one broker does."""

from support.broker.stepper import WALL_MS
from support.broker.whole_broker import WholeBroker
from support.config_effects import shows
from support.storage.logs import compressed
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.records.record import build
from tautolog.sim import requests

TEXT = " ".join(str(number**2 % 1009) for number in range(3000)).encode()


def with_topic(settings, own=None):
    world = WholeBroker(**settings)
    world.controller.create_topic("t", 1, own or {})
    return world


def produce(world, value=b"v", key=None, **header):
    return send(world, build([(key, value)], **{"timestamp": WALL_MS} | header))


def send(world, batch):
    answer = world.ask(requests.produce("t", bytearray(batch)), 9)
    return answer.responses[0].partition_responses[0].error_code


def wait(world, *seconds):
    for one in seconds:
        world.monotonic_ms += one * 1000
        for _ in range(5):
            world.broker.wake(world.now())
            world.settle()


def log_of(world):
    return world.broker.replicas.get("t", 0).log


def stored_size(codec, settings, own):
    world = with_topic(settings, own | {"compression.type": codec})
    assert produce(world, TEXT) == 0
    return len(log_of(world).reader.read(0, 1 << 20, 1, at_least_one=True))


def of_level(codec, level):
    @shows((f"compression.{codec}.level", level, False, True), of="topic")
    def larger(settings, own):
        return stored_size(codec, settings, own) > stored_size(codec, {}, {})

    return larger


test_fast_gzip_stores_more = of_level("gzip", 1)
test_fast_lz4_stores_more = of_level("lz4", 1)
test_fast_zstd_stores_more = of_level("zstd", -50)


@shows(("max.decompressed.message.bytes", 1000, 0, ErrorCode.INVALID_RECORD), of="topic")
def test_large_compressed_record(settings, own):
    return send(with_topic(settings, own), compressed(build([(None, TEXT)], timestamp=WALL_MS)))


@shows(
    ("message.timestamp.before.max.ms", 1000, [-60, 60], [60]),
    ("message.timestamp.after.max.ms", 1000, [-60, 60], [-60]),
    of="topic",
)
def test_accepted_timestamps(settings, own):
    world = with_topic(settings, own)
    return [seconds for seconds in (-60, 60) if produce(world, timestamp=WALL_MS + seconds * 1000) == 0]


@shows(("min.cleanable.dirty.ratio", 0.01, 21, 20), of="topic")
def test_records_after_a_small_change_of_a_compacted_topic(settings, own):
    world = with_topic(settings, own | {"cleanup.policy": "compact", "internal.segment.bytes": "100"})
    for keys in (range(19), (0, 19)):
        for key in keys:
            assert produce(world, key=b"%d" % key) == 0
        wait(world, 16, 16)
    return len(list(log_of(world).reader.records(0)))


def files(world, suffix):
    return [name for name in world.disk.list(log_of(world).folder) if name.endswith(suffix)]


@shows(("internal.segment.bytes", 100, 1, 3), of="topic")
def test_segments_of_three_batches(settings, own):
    world = with_topic(settings, own)
    assert [produce(world) for _ in range(3)] == [0, 0, 0]
    return len(files(world, ".log"))


@shows(("index.interval.bytes", 1, False, True), of="topic")
def test_small_batches_fill_a_small_index(settings, own):
    world = with_topic(settings, own | {"segment.index.bytes": "48"})
    assert not any(produce(world, timestamp=WALL_MS + number) for number in range(20))
    return len(files(world, ".log")) > 1


@shows(
    ("log.initial.task.delay.ms", 1000, [0, 1, 1], [1, 1, 1]),
    ("log.retention.check.interval.ms", 40_000, [0, 1, 1], [0, 1, 3]),
)
def test_start_offsets_while_records_expire(settings):
    world, seen = with_topic(settings, {"retention.ms": "1"}), []
    for seconds, records in ((2, 1), (30, 0), (41, 2)):
        assert not any(produce(world) for _ in range(records))
        wait(world, seconds)
        seen.append(log_of(world).start_offset)
    return seen


@shows(("log.flush.offset.checkpoint.interval.ms", 1000, False, True))
def test_checkpoint_within_five_seconds(settings):
    world = with_topic(settings)
    assert not any(produce(world, TEXT * 80) for _ in range(2))
    before = files(world, "")
    wait(world, 2, 2)
    return files(world, "") != before


@shows(("producer.id.expiration.ms", 1000, 1, 0))
def test_producers_after_a_pause(settings):
    world = with_topic(settings)
    assert produce(world, producer_id=5, producer_epoch=0, base_sequence=0) == 0
    wait(world, 700)
    answer = world.ask(DescribeProducersRequest([TopicRequest("t", [0])]), 0)
    return len(answer.topics[0].partitions[0].active_producers)


@shows(("transaction.max.timeout.ms", 1000, 0, ErrorCode.INVALID_TRANSACTION_TIMEOUT))
def test_transaction_of_one_minute(settings):
    world = WholeBroker(transaction_state_log_num_partitions=1, **settings)
    world.controller.ensure(TRANSACTIONS_TOPIC)
    return world.ask(InitProducerIdRequest("tx", 60_000), 4).error_code


@shows(("offset.metadata.max.bytes", 3, 0, ErrorCode.OFFSET_METADATA_TOO_LARGE))
def test_commit_with_metadata(settings):
    world = with_topic(settings | {"offsets.topic.num.partitions": 1})
    world.controller.ensure(OFFSETS_TOPIC)
    topic = OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, 1, committed_metadata="four")])
    return world.ask(OffsetCommitRequest("g", topics=[topic]), 9).topics[0].partitions[0].error_code


def of_internal_topic(topic, prefix):
    size = 100 << 20

    @shows(
        (f"{prefix}.num.partitions", 2, (50, size), (2, size)),
        (f"{prefix}.segment.bytes", 1 << 20, (50, size), (50, 1 << 20)),
    )
    def shape(settings):
        world = WholeBroker(**settings)
        return len(world.controller.ensure(topic).partitions), world.controller.topic_config(topic).segment_bytes

    return shape


test_topic_of_offsets = of_internal_topic(OFFSETS_TOPIC, "offsets.topic")
test_topic_of_transactions = of_internal_topic(TRANSACTIONS_TOPIC, "transaction.state.log")
test_topic_of_share_states = of_internal_topic(SHARE_STATE_TOPIC, "share.coordinator.state.topic")


@shows(("quota.window.num", 2, 10, 19), ("quota.window.size.seconds", 3, 10, 0))
def test_seconds_of_throttling_after_a_burst(settings):
    world = with_topic(settings)
    entry = quotas.AlterClientQuotasRequestEntryData(
        [quotas.AlterClientQuotasRequestEntityData("client-id", None)], [quotas.OpData("producer_byte_rate", 1000.0)]
    )
    assert world.ask(quotas.AlterClientQuotasRequest([entry]), 1).entries[0].error_code == 0
    body = requests.produce("t", bytearray(build([(None, bytes(20_000))], timestamp=WALL_MS)))
    return world.ask(body, 9).throttle_time_ms // 1000


@shows(("controller.quota.window.num", 2, 9, 18), ("controller.quota.window.size.seconds", 2, 9, 0))
def test_seconds_of_throttling_after_a_large_topic(settings):
    world = WholeBroker(**settings)
    entry = quotas.AlterClientQuotasRequestEntryData(
        [quotas.AlterClientQuotasRequestEntityData("user", None)], [quotas.OpData("controller_mutation_rate", 1.0)]
    )
    assert world.ask(quotas.AlterClientQuotasRequest([entry]), 1).entries[0].error_code == 0
    topics = [CreatableTopic("large", 20, 1), CreatableTopic("next", 1, 1)]
    return world.ask(CreateTopicsRequest(topics), 7).throttle_time_ms // 1000


@shows(("segment.bytes", 1 << 20, 1, 2), of="topic")
def test_segments_of_two_large_batches(settings, own):
    world = with_topic(settings, own)
    assert not any(produce(world, bytes(600_000)) for _ in range(2))
    return len(files(world, ".log"))


@shows(("delete.retention.ms", 1000, True, False), of="topic")
def test_tombstone_outlives_a_minute(settings, own):
    world = with_topic(settings, own | {"cleanup.policy": "compact", "internal.segment.bytes": "100"})
    assert (produce(world, None, b"gone"), produce(world, key=b"kept")) == (0, 0)
    wait(world, 16, 16)
    assert not any(produce(world, key=b"kept") for _ in range(3))  # the next round needs new records
    wait(world, 16, 16)
    return any(record.value is None for record in log_of(world).reader.records(0))
