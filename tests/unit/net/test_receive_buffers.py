"""The size of a connection's buffer decides how many pipelined requests share the cost of one read."""

import pytest

from tautolog.core.runtime.limits import SHIPPED
from tautolog.net.server.receiving import ReceiveBuffer

SHARED_BYTES = SHIPPED.shared_buffer_bytes


@pytest.mark.parametrize(("crowded", "size", "counted"), [(False, 2, 2), (True, 1, 0)])
def test_peer_that_fills_the_shared_buffer_gets_a_large_one_if_there_is_room(crowded, size, counted):
    buffer = ReceiveBuffer(memoryview(bytearray(SHARED_BYTES)))
    buffer.room()[:] = (((16_000).to_bytes(4) + bytes(16_000)) * 20)[:SHARED_BYTES]
    buffer.end = SHARED_BYTES
    assert len(list(buffer.frames(1 << 20))) == 16
    buffer.settle(crowded=crowded)
    assert (len(buffer.data), buffer.large) == (size * SHARED_BYTES, counted * SHARED_BYTES)
