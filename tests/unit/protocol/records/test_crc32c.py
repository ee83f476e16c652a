"""CRC-32C gives the values of RFC 3720, for each kind of buffer that the broker has."""

import pytest

from tautolog.protocol.records.crc32c import crc32c, extended

KNOWN = [
    (b"", 0x00000000),
    (b"123456789", 0xE3069283),
    (bytes(32), 0x8A9136AA),
    (b"\xff" * 32, 0x62A8AB43),
    (bytes(range(32)), 0x46DD794E),
    (bytes(range(31, -1, -1)), 0x113FDB5C),
]


@pytest.mark.parametrize(("data", "value"), KNOWN)
def test_known_values(data, value):
    assert crc32c(data) == value


@pytest.mark.parametrize("make", [bytes, bytearray, memoryview, lambda data: memoryview(bytearray(data))])
def test_any_buffer_type(make):
    assert crc32c(make(b"123456789")) == 0xE3069283


def test_checksum_can_be_computed_in_pieces():
    assert extended(extended(0, b"12"), b"3456789") == 0xE3069283
