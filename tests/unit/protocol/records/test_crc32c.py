"""CRC-32C gives the values of RFC 3720. The C library and the table give the same results."""

import random

import pytest

from tautolog.protocol.records import crc32c as module
from tautolog.protocol.records.crc32c import crc32c, crc32c_by_table

KNOWN = [
    (b"", 0x00000000),
    (b"123456789", 0xE3069283),
    (bytes(32), 0x8A9136AA),
    (b"\xff" * 32, 0x62A8AB43),
    (bytes(range(32)), 0x46DD794E),
    (bytes(range(31, -1, -1)), 0x113FDB5C),
]


@pytest.mark.parametrize("function", [crc32c, crc32c_by_table])
@pytest.mark.parametrize(("data", "value"), KNOWN)
def test_known_values(function, data, value):
    assert function(data) == value


@pytest.mark.parametrize("make", [bytes, bytearray, memoryview, lambda data: memoryview(bytearray(data))])
def test_any_buffer_type(make):
    assert crc32c(make(b"123456789")) == crc32c_by_table(make(b"123456789")) == 0xE3069283


def test_table_and_library_agree():
    if not module.FAST:
        pytest.skip("google-crc32c is not installed: there is only the table")
    chance = random.Random(7)
    for length in (1, 2, 3, 7, 64, 1000, 4099):
        data = chance.randbytes(length)
        assert crc32c(data) == crc32c_by_table(data)


@pytest.mark.parametrize("fast", [False, module.FAST])
def test_checksum_can_be_computed_in_pieces(monkeypatch, fast):
    monkeypatch.setattr(module, "FAST", fast)
    assert module.extended(module.extended(0, b"12"), b"3456789") == 0xE3069283
