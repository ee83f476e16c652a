"""Frames are split by their sizes. Invalid sizes are refused."""

import struct

import pytest

from tautolog.protocol import frames
from tautolog.protocol.errors import ProtocolError


def frame(body):
    return struct.pack(">i", len(body)) + body


def test_complete_frames_are_views_and_the_rest_remains():
    buffer = bytearray(frame(b"one") + frame(b"") + frame(b"three") + frame(b"four")[:6])
    found, position, needed = frames.split(memoryview(buffer))
    assert [bytes(view) for view in found] == [b"one", b"", b"three"]
    assert (position, needed) == (20, 8)
    assert found[0].obj is buffer


@pytest.mark.parametrize("length", range(4))
def test_incomplete_size_field(length):
    assert frames.split(memoryview(frame(b"body")[:length])) == ([], 0, 4)


def test_frames_do_not_depend_on_chunk_boundaries():
    stream = b"".join(map(frame, [b"a", b"bb" * 40, b"", b"c"]))
    for cut in range(len(stream) + 1):
        first, position, _ = frames.split(memoryview(stream)[:cut])
        second, end, _ = frames.split(memoryview(stream)[position:])
        assert b"|".join(first + second) == b"a|" + b"bb" * 40 + b"||c"
        assert position + end == len(stream)


@pytest.mark.parametrize(
    ("head", "text"),
    [
        (struct.pack(">i", -1), "a frame of negative size announced, -1"),
        (struct.pack(">i", frames.MAX_FRAME + 1), "a frame of 104857601 bytes announced, the limit is 104857600"),
        (b"GET ", "the peer speaks HTTP"),
        (b"\x16\x03\x01\x02", "the peer speaks TLS"),
    ],
)
def test_invalid_sizes_are_refused(head, text):
    with pytest.raises(ProtocolError, match=text):
        frames.split(memoryview(head))


def test_largest_allowed_size():
    assert frames.split(memoryview(struct.pack(">i", frames.MAX_FRAME)))[2] == frames.MAX_FRAME + 4
    assert frames.frame_size(struct.pack(">i", 10), 0, 10) == 10
    with pytest.raises(ProtocolError, match="the limit is 9"):
        frames.frame_size(struct.pack(">i", 10), 0, 9)


def test_frames_before_an_invalid_size_are_returned():
    found, position, _ = frames.split(memoryview(frame(b"good") + b"\xff\xff\xff\xff"))
    assert [bytes(view) for view in found] == [b"good"]
    with pytest.raises(ProtocolError):
        frames.split(memoryview(frame(b"good") + b"\xff\xff\xff\xff")[position:])
