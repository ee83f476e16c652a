"""Compressed batches: the same records as before, and the formats of real clients."""

import aiokafka.codec
import cramjam
import pytest

from tautolog.protocol.records import codecs
from tautolog.protocol.records.batch import HEADER_SIZE, check, parse
from tautolog.protocol.records.codecs import Codec, packed, plain
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records, build

ENTRIES = [Record(at, 5 + at, b"key", b"value" * 9000) for at in range(3)]
DATA = build(ENTRIES, producer_id=7, producer_epoch=1, base_sequence=3, transactional=True)
COMPRESSED = [Codec.gzip, Codec.snappy, Codec.lz4, Codec.zstd]
THEIRS = {
    Codec.gzip: (aiokafka.codec.gzip_encode, aiokafka.codec.gzip_decode),
    Codec.snappy: (aiokafka.codec.snappy_encode, aiokafka.codec.snappy_decode),
    Codec.lz4: (aiokafka.codec.lz4_encode, aiokafka.codec.lz4_decode),
    Codec.zstd: (aiokafka.codec.zstd_encode, aiokafka.codec.zstd_decode),
}


def with_body(body, codec):
    """The batch with another body."""
    data = bytearray(packed(DATA, parse(DATA), codec)[0][:HEADER_SIZE]) + body
    data[8:12] = (len(data) - 12).to_bytes(4, "big")
    return data


@pytest.mark.parametrize("codec", COMPRESSED)
@pytest.mark.parametrize("level", [None, 1])
def test_batch_is_the_same_after_both_ways(codec, level):
    data, batch = packed(DATA, parse(DATA), codec, level)
    assert (batch.compression, check(data, 0, batch)) == (codec, True)
    assert len(data) < len(DATA) / 10
    assert list(batch_records(data, batch)) == ENTRIES
    assert plain(data, batch)[0] == DATA


@pytest.mark.parametrize("codec", COMPRESSED)
def test_clients_can_read_it_and_are_read(codec):
    encode, decode = THEIRS[codec]
    body = bytes(DATA[HEADER_SIZE:])
    ours = bytes(packed(DATA, parse(DATA), codec)[0][HEADER_SIZE:])
    assert bytes(decode(ours)) == body
    theirs = with_body(encode(body), codec)
    assert plain(theirs, parse(theirs))[0] == DATA


def test_snappy_of_librdkafka_has_no_header():
    data = with_body(bytes(cramjam.snappy.compress_raw(bytes(DATA[HEADER_SIZE:]))), Codec.snappy)
    assert plain(data, parse(data))[0] == DATA


@pytest.mark.parametrize("codec", COMPRESSED)
@pytest.mark.parametrize("damage", [lambda body: b"", lambda body: b"garbage", lambda body: body[:-9]])
def test_damaged_records_are_an_error(codec, damage):
    data = with_body(damage(packed(DATA, parse(DATA), codec)[0][HEADER_SIZE:]), codec)
    with pytest.raises(RecordsError):
        plain(data, parse(data))


@pytest.mark.parametrize("codec", COMPRESSED)
def test_size_of_the_records_is_limited(codec, monkeypatch):
    data, batch = packed(DATA, parse(DATA), codec)
    monkeypatch.setattr(codecs, "MOST_BYTES", len(DATA) - HEADER_SIZE - 1)
    with pytest.raises(RecordsError):
        plain(data, batch)
    monkeypatch.setattr(codecs, "MOST_BYTES", len(DATA) - HEADER_SIZE)
    assert plain(data, batch)[0] == DATA
