"""Compares the codec with kio and kafka-python on the same bytes: `python -m benchmarks.wire [--only ROW…]`.

Each line is one message in one version, without its header, because the libraries split frames in different ways.
"""

import io
import warnings
from functools import partial

from benchmarks.framework import OURS, CommandLine, Row, Table, calls_a_second
from tautolog.protocol import codec
from tautolog.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from tautolog.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tautolog.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

VERBS = ("decode", "encode")


def messages():
    """Yield (name, key, version, kind, message) for the most frequent messages of a busy broker."""
    records = bytes(1000)
    topic = bytes(range(16))
    metadata = MetadataResponse(
        brokers=[MetadataResponseBroker(n, f"host-{n}", 9092) for n in range(3)],
        cluster_id="a cluster",
        topics=[
            MetadataResponseTopic(
                0,
                f"topic-{t}",
                topic,
                partitions=[MetadataResponsePartition(0, p, 0, 3, [0, 1, 2], [0, 1, 2], []) for p in range(10)],
            )
            for t in range(10)
        ],
    )
    answer = ProduceResponse(
        [TopicProduceResponse("orders", topic, [PartitionProduceResponse(0, 0, 42, log_start_offset=0)])]
    )
    asked = [FetchPartition(p, 3, 1000, log_start_offset=0, partition_max_bytes=1 << 20) for p in range(10)]
    found = [PartitionData(p, 0, 1000, 1000, 0, aborted_transactions=None, records=records) for p in range(10)]
    request = ProduceRequest(None, -1, 30_000, [TopicProduceData("orders", topic, [PartitionProduceData(0, records)])])
    for version in (7, 9, 13):
        yield "Produce, one batch", 0, version, "request", request
        yield "Produce, one batch", 0, version, "response", answer
    yield "Fetch, 10 partitions", 1, 12, "request", FetchRequest(topics=[FetchTopic("orders", topic, asked)])
    yield (
        "Fetch, 10 partitions",
        1,
        12,
        "response",
        FetchResponse(responses=[FetchableTopicResponse("orders", topic, found)]),
    )
    yield "Metadata, 10 topics of 10", 3, 12, "response", metadata


def ours(key, version, kind, encoded):
    found = (codec.request_codec if kind == "request" else codec.response_codec)(key, version)
    view = memoryview(encoded)
    message, _ = found.read(view, 0)
    return lambda: found.read(view, 0), lambda: found.write(message, bytearray())


def kio(key, version, kind, encoded):
    from kio.index import load_request_schema, load_response_schema
    from kio.serial import entity_reader, entity_writer

    entity = (load_request_schema if kind == "request" else load_response_schema)(key, version)
    read, write = entity_reader(entity), entity_writer(entity)
    value, _ = read(encoded, 0)
    return lambda: read(encoded, 0), lambda: write(io.BytesIO(), value)


def kafka_python(key, version, kind, encoded):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        from kafka.protocol import consumer, metadata, producer

    name = {0: "Produce", 1: "Fetch", 3: "Metadata"}[key] + kind.capitalize()
    cls = next(getattr(module, name) for module in (consumer, metadata, producer) if hasattr(module, name))
    value = cls.decode(encoded, version=version)
    value._header = None  # noqa: SLF001  # its decoded messages lack the attribute that its encoder reads
    return lambda: cls.decode(encoded, version=version), lambda: value.encode(version=version)


def microseconds(verb, sample, library, seconds):
    """Return the CPU time of one call."""
    return 1e6 / calls_a_second(library(*sample)[VERBS.index(verb)], seconds)


def rows():
    for name, key, version, kind, message in messages():
        load = codec.request_codec if kind == "request" else codec.response_codec
        sample = key, version, kind, b"".join(load(key, version).write(message, bytearray()))
        for verb in VERBS:
            titles = {f"{verb}-{key}-{kind}-{version}": f"{verb} {name}, {kind} {version}, µs"}
            yield Row(titles, partial(microseconds, verb, sample))


def main():
    parser = CommandLine("benchmarks.wire", __doc__, rounds=7, seconds=0.06)
    options = parser.parse_args()
    chosen = parser.choose(list(rows()), options.only)
    libraries = {OURS: ours, "kio": kio, "kafka-python": kafka_python}
    Table(options, list(libraries), ["kio", "kafka-python"]).compare(chosen, libraries, options.seconds)


if __name__ == "__main__":
    main()
