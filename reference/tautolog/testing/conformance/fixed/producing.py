"""The fixed tests of Produce. The model compares each record that is read with the one that was written."""

from __future__ import annotations

from typing import Any

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.record import records
from tautolog.sim.clients.consumer import LATEST
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.probe import ANY_ERROR, BrokerProbe
from tautolog.testing.conformance.fixed.topic import OwnTopic, ProducedBatch, wall_ms


@fixed_test()
def record_contents(kafka: BrokerProbe) -> None:
    """Keys, values, headers and timestamps arrive as they were sent. Null and empty are not the same."""
    topic = OwnTopic(kafka)
    if kafka.model.records.is_compacted(topic.name):
        kafka.skip("the topics may be compacted, and would then refuse a null key")
    contents = [
        topic.record(key=None),
        topic.record(key=""),
        topic.record(value=""),
        topic.record(tombstone=True),
        topic.record(key=None, tombstone=True),
        topic.record(headers=[("z", "1"), ("empty", ""), ("null", None), ("z", "2"), ("größe", "ü" * 100)]),
        topic.record(value="")._replace(key=b"\x00\xff", value=bytes(range(256))),
        topic.record()._replace(timestamp_ms=wall_ms() - 10_000),
    ]
    topic.write(contents)
    topic.read(0, len(contents))


@fixed_test()
def batch_offsets(kafka: BrokerProbe) -> None:
    """Each partition counts its records from 0, and Produce returns the first offset of each batch in a request."""
    orders, events = OwnTopic(kafka, partitions=2), OwnTopic(kafka, "events")
    for count, first in ((1, 0), (70, 1), (2, 71)):  # from the 65th record on, an offset delta needs two bytes
        found = orders.write(count).base_offset
        orders.read(first, first + count)
        kafka.expect("wrong-offset", "the base offset of a batch", found, first)
    places = [(orders, 0), (orders, 1), (events, 0)]
    together = {
        place: ProducedBatch(place[0], 2, place[1]) for place in places if OwnTopic.leader(*place) == orders.leader()
    }
    request = together[orders, 0].request
    if (orders, 1) in together:
        request.topic_data[0].partition_data += together[orders, 1].request.topic_data[0].partition_data
    if (events, 0) in together:
        request.topic_data += together[events, 0].request.topic_data
    results = {
        (entry.name or entry.topic_id, result.index): result
        for entry in kafka.ask(request, orders.leader).responses
        for result in entry.partition_responses
    }
    for (topic, partition), batch in together.items():
        result: Any = results.get((topic.real_name, partition)) or results.get((topic.id, partition))
        kafka.check("wrong-response", result, f"Produce gets no result for {topic.name}-{partition}")
        batch.ended(result)
        first = 73 if (topic, partition) == (orders, 0) else 0
        kafka.expect("wrong-offset", f"the base offset in {topic.name}-{partition}", result.base_offset, first)


@fixed_test()
def acks_0(kafka: BrokerProbe) -> None:
    """A Produce with acks=0 is written, and gets no response, which a client would take for the next one."""
    topic = OwnTopic(kafka)
    kafka.send(ProducedBatch(topic, 2, acks=0).request, topic.leader())
    is_written = kafka.settled(lambda: topic.list_offset(LATEST).offset >= 2, wanted=True)
    kafka.check("lost-record", is_written, "the end after two records with acks=0 is below 2")
    topic.read(0, 2)


@fixed_test()
def pipelining(kafka: BrokerProbe) -> None:
    """Five requests with acks=1 that are in flight on one connection are written in order, and answered in order."""
    topic = OwnTopic(kafka)
    leader = topic.leader()
    in_order = [ProducedBatch(topic, [topic.record(padding=size)], acks=1) for size in (20_000, 0, 5000, 0, 0)]
    in_flight = [kafka.send(batch.request, leader) for batch in in_order]
    for offset, (batch, sent) in enumerate(zip(in_order, in_flight, strict=True)):
        kafka.expect("reordered-record", "the base offset with acks=1", batch.produce(sent=sent).base_offset, offset)
    topic.read(0, 5)


@fixed_test()
def compression(kafka: BrokerProbe) -> None:
    """Batches with gzip, snappy, lz4 and zstd keep their records, and each record has its own offset."""
    topic = OwnTopic(kafka)
    has_zstd = kafka.versions[keys.PRODUCE] >= 7 and kafka.versions[keys.FETCH] >= 10
    for number, codec in enumerate(codec for codec in Codec if has_zstd or codec is not Codec.zstd):
        contents = [topic.record(padding=size, headers=[("codec", codec.name)]) for size in (0, 40_000, 0)]
        topic.write(contents, codec=codec)
        topic.read(3 * number + 1, 3 * number + 3)


@fixed_test("create topics")
def log_append_time(kafka: BrokerProbe) -> None:
    """With message.timestamp.type=LogAppendTime, the producer and the consumer both get the broker's timestamp."""
    topic, created_ms = OwnTopic(kafka, config={"message.timestamp.type": "LogAppendTime"}), wall_ms() - 600_000
    appended_ms = topic.write([topic.record()._replace(timestamp_ms=created_ms)]).log_append_time_ms
    kafka.check("changed-record", appended_ms not in {-1, created_ms}, "Produce does not return the broker's timestamp")
    found = [record.timestamp for record in records(topic.fetch_records(0).records)]
    kafka.expect("changed-record", "the list of fetched timestamps", found, [appended_ms])


@fixed_test("create topics")
def record_size(kafka: BrokerProbe) -> None:
    """A batch below max.message.bytes is written. A larger one gets MESSAGE_TOO_LARGE, and takes no offset."""
    topic = OwnTopic(kafka, config={"max.message.bytes": 150_000, "compression.type": "producer"})
    written = ProducedBatch(topic, [topic.record(padding=140_000)]).produce([ErrorCode.MESSAGE_TOO_LARGE])
    kafka.expect_error("wrong-response", "a batch below max.message.bytes", written.error_code, ErrorCode.NONE)
    refused = ProducedBatch(topic, [topic.record(padding=160_000)]).produce(ANY_ERROR)
    kafka.expect_error("wrong-response", "a batch that is too large", refused.error_code, ErrorCode.MESSAGE_TOO_LARGE)
    kafka.expect("wrong-offset", "the offset after a refused batch", topic.write(1).base_offset, 1)


@fixed_test()
def corrupt_batch(kafka: BrokerProbe) -> None:
    """A batch with a wrong checksum is refused, because it would stop each consumer of its partition."""
    batch = ProducedBatch(OwnTopic(kafka), 1)
    batch.bytes[-2] ^= 1  # the last byte of the value
    wanted = ErrorCode.CORRUPT_MESSAGE, ErrorCode.INVALID_RECORD
    kafka.expect_error("wrong-response", "a batch with a wrong checksum", batch.produce(ANY_ERROR).error_code, *wanted)


@fixed_test()
def unknown_partition(kafka: BrokerProbe) -> None:
    """A request for a partition that does not exist gets an error that lets the client refresh its metadata."""
    topic = OwnTopic(kafka)
    absent, wanted = len(topic.partitions()), (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    produced = ProducedBatch(topic, 1, absent).produce(ANY_ERROR)
    kafka.expect_error("wrong-response", "Produce to an unknown partition", produced.error_code, *wanted)
    fetched = topic.fetch(0, absent, ANY_ERROR)
    kafka.expect_error("wrong-response", "Fetch from an unknown partition", fetched.error_code, *wanted)
    listed = topic.list_offset(LATEST, absent, ANY_ERROR)
    kafka.expect_error("wrong-response", "ListOffsets of an unknown partition", listed.error_code, *wanted)


def new_producer(kafka: BrokerProbe) -> dict[str, Any]:
    """The fields with which the batches of a new idempotent producer begin."""
    response = kafka.ask(InitProducerIdRequest(None, 2**31 - 1))
    return {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}


@fixed_test("idempotence")
def idempotent_retry(kafka: BrokerProbe) -> None:
    """A retry of one of a producer's last five batches succeeds, and writes no duplicate."""
    topic, producer = OwnTopic(kafka), new_producer(kafka)
    last_five = [ProducedBatch(topic, 2, base_sequence=sequence, **producer) for sequence in range(0, 10, 2)]
    for batch in last_five:
        batch.produce()
    for batch in last_five:
        batch.produce([ErrorCode.DUPLICATE_SEQUENCE_NUMBER])  # clients take this error for a success
    topic.write(1, base_sequence=10, **producer)
    topic.read(0, 11)


@fixed_test("idempotence")
def sequence_numbers(kafka: BrokerProbe) -> None:
    """Sequences begin at 0 for each producer, partition and epoch (KIP-360). A gap or an old epoch is refused."""
    topic, producer, other = OwnTopic(kafka, partitions=2), new_producer(kafka), new_producer(kafka)
    kafka.check("wrong-response", producer["producer_id"] != other["producer_id"], "two producers get the same id")
    for partition, sender in ((0, producer), (1, producer), (0, other)):
        topic.write(2, partition, base_sequence=0, **sender)
    code = ProducedBatch(topic, 1, base_sequence=3, **producer).produce(ANY_ERROR).error_code
    kafka.expect_error("reordered-record", "a batch after a gap", code, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    topic.write(1, base_sequence=2, **producer)
    topic.write(2, base_sequence=0, **producer | {"producer_epoch": producer["producer_epoch"] + 1})
    code = ProducedBatch(topic, 1, base_sequence=3, **producer).produce(ANY_ERROR).error_code
    kafka.check(
        "zombie-write", code, "a batch of an old epoch was acknowledged, although its producer had been replaced"
    )
