"""Compression: `compression.type` of a topic, and what the broker reads in compressed batches."""

from __future__ import annotations

import gzip

from conformance.batches import batch
from conformance.conversations.consuming import fetch, part
from conformance.conversations.producing import produce
from conformance.talk import Talk, conversation
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import Record, build


@conversation
def compression_of_a_topic(talk: Talk) -> None:
    """The topic decides about the compression of the stored batches."""
    body = gzip.compress(batch(b"hello")[61:], mtime=0)
    for codec in ("uncompressed", "gzip", "snappy", "lz4", "zstd"):
        topic = talk.topic(codec, compression_type=codec)
        produce(talk, topic, batch(b"plain", b"two"))
        produce(talk, topic, batch(b"hello", attributes=1, body=body))
        fetch(talk, topic, part(0))


@conversation
def compressed_records_are_read(talk: Talk) -> None:
    """A compacted topic needs keys, and timestamps have bounds, also in compressed batches. The lookup by time finds the record."""
    compacted, topic = talk.topic("compacted", cleanup_policy="compact"), talk.topic()
    produce(talk, compacted, batch(b"hello", attributes=1, body=gzip.compress(batch(b"hello")[61:], mtime=0)))
    produce(talk, compacted, batch(b"hello", attributes=1, body=b"no gzip"))
    stamped = build([Record(0, stamp, b"k", b"v") for stamp in (1000, 3000, 2000)])
    whole, header = packed(stamped, parse(stamped), Codec.gzip)
    assert header.compression
    produce(talk, topic, bytes(whole))
    for timestamp in (1000, 1001, 2000, 3000, 3001, -3):
        one = ListOffsetsPartition(0, -1, timestamp)
        talk.ask(ListOffsetsRequest(-1, 0, [ListOffsetsTopic(topic, [one])]), 7)


@conversation
def decompressed_records_limited(talk: Talk) -> None:
    """`max.decompressed.message.bytes` limits each record of a compressed batch."""
    topic = talk.topic(max_decompressed_message_bytes="50")
    for size in (44, 45):
        values = (b"a" * 40, b"b" * size)
        produce(talk, topic, batch(*values))
        produce(talk, topic, batch(*values, attributes=1, body=gzip.compress(batch(*values)[61:], mtime=0)))
