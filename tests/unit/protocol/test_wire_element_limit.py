"""The number of elements in a request is limited. The limit does not depend on the frame size."""

import struct
import tracemalloc

import pytest

from tautolog.protocol import codec
from tautolog.protocol.codec import decode_request, encode_response
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages.join_group import JoinGroupResponse, JoinGroupResponseMember
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.primitives import MOST_ELEMENTS, write_varint

pytestmark = pytest.mark.slow


def names(count):
    return struct.pack(">hhihi", 3, 4, 1, -1, count) + bytes(2 * count) + b"\0"


def test_maximum_number_of_elements_is_accepted():
    body = codec.decode_request(names(MOST_ELEMENTS))[4]
    assert len(body.topics) == MOST_ELEMENTS


def test_too_many_elements_are_refused_without_allocating_memory():
    frame = names(MOST_ELEMENTS * 20)
    tracemalloc.start()
    with pytest.raises(ProtocolError, match=r"topics.*more than a request may have"):
        codec.decode_request(frame)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 1_000_000


def test_limit_counts_the_elements_of_all_arrays():
    part = struct.pack(">iqi", 0, 0, 0)
    topic = struct.pack(">hi", 0, MOST_ELEMENTS // 2) + part * (MOST_ELEMENTS // 2)
    frame = struct.pack(">hhihiiiibi", 1, 4, 1, -1, -1, 0, 0, 0, 0, 3) + topic * 3
    with pytest.raises(ProtocolError, match="more than a request may have"):
        codec.decode_request(frame)


def test_large_valid_request_is_accepted():
    request = MetadataRequest([MetadataRequestTopic(bytes(16), f"t{i}") for i in range(50_000)], False, False, False)
    frame = b"".join(codec.encode_request(3, 12, 1, None, request))[4:]
    assert codec.decode_request(frame)[4] == request


def test_tagged_fields_of_a_header_have_a_limit():
    tags = 2_000_000
    frame = b"\0\x12\0\3\0\0\0\1\xff\xff" + write_varint(tags) + b"\x7f\0" * tags + b"\1\1\0"
    with pytest.raises(ProtocolError, match="2000000 tagged fields announced"):
        decode_request(frame)


def test_answer_stops_at_its_limit():
    answer = JoinGroupResponse(members=[JoinGroupResponseMember(metadata=bytes(1 << 20))] * 150)
    with pytest.raises(ProtocolError, match="the answer has more than 104857600 bytes"):
        encode_response(11, 5, 1, answer)
