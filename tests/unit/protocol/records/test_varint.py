"""Numbers and strings of variable length: encoded sizes, limits and invalid input."""

import pytest

from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.varint import (
    VARINTS,
    read_compact_bytes,
    read_compact_string,
    read_unsigned,
    read_varint,
    write_compact_bytes,
    write_compact_string,
    write_unsigned,
    write_varint,
)


@pytest.mark.parametrize(
    ("value", "raw"),
    [(0, "00"), (-1, "01"), (1, "02"), (-64, "7f"), (64, "8001"), (-65, "8101"), (8191, "fe7f"), (8192, "808001"),
     (2**31 - 1, "feffffff0f"), (-(2**31), "ffffffff0f"), (2**63 - 1, "feffffffffffffffff01"), (-(2**63), "ffffffffffffffffff01")],
)  # fmt: skip
def test_signed_varint(value, raw):
    out = bytearray()
    write_varint(out, value)
    assert out.hex() == VARINTS[value].hex() == raw
    assert read_varint(out, 0) == (value, len(out))


@pytest.mark.parametrize(("value", "raw"), [(0, "00"), (127, "7f"), (128, "8001"), (2**64 - 1, "ffffffffffffffffff01")])
def test_unsigned_varint(value, raw):
    out = bytearray()
    write_unsigned(out, value)
    assert out.hex() == raw
    assert read_unsigned(out, 0) == (value, len(out))


@pytest.mark.parametrize("raw", ["", "80", "ff" * 9, "ff" * 10 + "01", "ff" * 9 + "02"])
def test_invalid_varint_is_refused(raw):
    for read in (read_unsigned, read_varint):
        with pytest.raises(RecordsError):
            read(bytes.fromhex(raw), 0)


@pytest.mark.parametrize("value", [None, b"", b"abc", b"x" * 200])
def test_compact_bytes(value):
    out = bytearray(b"before")
    write_compact_bytes(out, value)
    assert read_compact_bytes(out, 6) == (value, len(out))


@pytest.mark.parametrize("value", [None, "", "abc", "ä" * 100])
def test_compact_string(value):
    out = bytearray()
    write_compact_string(out, value)
    assert read_compact_string(out, 0) == (value, len(out))


def test_field_past_the_end_is_refused():
    with pytest.raises(RecordsError, match="past the end"):
        read_compact_bytes(b"\x05abc", 0)
    with pytest.raises(RecordsError, match="UTF-8"):
        read_compact_string(b"\x02\xff", 0)
