"""Random and damaged record bytes are read or refused with `RecordsError`, and nothing outside the batch is read."""

from contextlib import suppress

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from support.sizes import size
from support.storage.logs import sealed
from tautolog.protocol.records.batch import HEADER_SIZE, batches, check, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records, build, records, spans
from tautolog.protocol.records.varint import read_compact_bytes, read_compact_string, read_unsigned, read_varint

pytestmark = pytest.mark.slow

MODEL = build([Record(0, at, b"key", b"value" * at, [("h", b"x"), ("n", None)]) for at in range(4)])
LENGTHS = [
    at for span in spans(MODEL, parse(MODEL)) for at in (span.start, span.tail, span.key_end, span.headers_at - 1)
]
"""The positions of lengths and counts in the records."""
CHANGES = st.lists(st.tuples(st.integers(0, len(MODEL) - 1), st.integers(0, 255)), min_size=1, max_size=6)
INSIDE = st.lists(
    st.tuples(st.sampled_from(LENGTHS) | st.integers(57, len(MODEL) - 1), st.integers(0, 40) | st.integers(0, 255)),
    min_size=1,
    max_size=3,
)


def changed(changes):
    data = bytearray(MODEL)
    for position, value in changes:
        data[position] = value
    return data


def fits(record, data):
    size = len(record.key or b"") + len(record.value or b"")
    return size + sum(len(name.encode()) // 3 + len(value or b"") for name, value in record.headers) <= len(data)


@given(st.binary(max_size=200))
@example(bytes(61))
@example(bytes(16) + b"\2" + bytes(60))
def test_any_bytes_are_read_or_refused(data):
    with suppress(RecordsError):
        assert all(fits(record, data) for record in records(data))
    with suppress(RecordsError):
        assert sum(batch.size for batch in batches(data)) <= len(data)
    with suppress(RecordsError):
        assert parse(data).size <= len(data)


@given(CHANGES, st.integers(0, len(MODEL)))
def test_damaged_batch_is_refused_or_fails_its_checksum(changes, length):
    data = changed(changes)[:length]
    try:
        batch = parse(data)
    except RecordsError:
        return
    assert batch.size <= len(data)
    if data[21:] != MODEL[21:]:
        assert not check(data, 0, batch)


@settings(max_examples=size(100, 1600))
@given(INSIDE, st.sampled_from([b"", b"SECRET" * 20]))
def test_bytes_after_the_batch_are_never_read(changes, behind):
    """The checksum is correct, as if a client sent such bytes on purpose. The data after the batch must not be read."""
    batch = parse(sealed(changed(changes)))
    data = changed(changes) + behind
    found = []
    try:
        for record in batch_records(data, batch):
            found.append(record)
            assert fits(record, MODEL)
            assert b"SECRET" not in (record.value or b"") + (record.key or b"")
    except RecordsError:
        return
    assert len(found) == batch.record_count <= batch.size - HEADER_SIZE
    assert [record.offset for record in found] == sorted({record.offset for record in found})


@given(st.integers(1, 40), st.binary(max_size=10), st.binary(max_size=20))
def test_record_longer_than_its_batch_is_refused(reach, key, value):
    """The lengths of the record and of its value are both too large, so the record would end after the batch."""
    data = build([(key, value)])
    span = next(spans(data, parse(data)))
    data[span.start] += 2 * reach
    data[span.value_start - 1] += 2 * reach
    with pytest.raises(RecordsError):
        list(batch_records(sealed(data) + bytes(100), parse(data)))


@given(st.binary(max_size=30), st.integers(0, 30))
def test_any_field_is_read_or_refused(data, position):
    for read in (read_unsigned, read_varint, read_compact_bytes, read_compact_string):
        try:
            value, end = read(data, position)
        except RecordsError:
            continue
        assert position < end <= len(data)
        if isinstance(value, bytes):
            assert value == data[end - len(value) : end]
