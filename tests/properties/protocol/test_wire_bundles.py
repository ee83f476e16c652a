"""A bundle has exactly the requests that the whole decoder finds, and its answers have the bytes of the whole encoder."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tautolog.protocol.bundles import encode_answer, encode_answers, gather
from tautolog.protocol.codec import decode_request, encode_request, encode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.produce import (
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

pytestmark = pytest.mark.slow

TOPIC = "orders", bytes(range(16))
LIMIT = 1 << 22
versions = st.integers(3, 13)
sizes = st.sampled_from([None, 0, 1, 126, 127, 128, 16_382, 16_383, 16_384, 40_000])


def frame(version, number, lengths):
    batches = [PartitionProduceData(at, None if size is None else bytes(size)) for at, size in enumerate(lengths)]
    body = ProduceRequest(None, 1, 1000, [TopicProduceData(*TOPIC, batches)])
    return b"".join(encode_request(PRODUCE, version, number, "client", body))


def gathered(data, frame_limit=LIMIT):
    data = memoryview(data)
    _, version, number, client_id, body = decode_request(data[4 : 4 + int.from_bytes(data[:4])])
    return gather(version, number, client_id, body, data, frame_limit=frame_limit, most=99), body


@given(versions, st.lists(st.lists(sizes, min_size=1, max_size=2), min_size=2, max_size=5))
def test_requests_with_one_header_are_one_bundle(version, requests):
    frames = [frame(version, number, lengths) for number, lengths in enumerate(requests)]
    bundle, body = gathered(b"".join(frames) + frames[0][:-1])
    assert (bundle.correlation_ids, bundle.counts) == (list(range(len(frames))), list(map(len, requests)))
    expected = [data for one in frames for data in decode_request(one[4:])[4].topic_data[0].partition_data]
    assert body.topic_data[0].partition_data == expected
    assert gathered(b"".join(frames), frame_limit=len(frames[1]) - 5)[0] is None


@given(
    versions, st.sampled_from([0, 5, 127, 200]), st.integers(-4, 66), st.sampled_from([0, 1, 2, 0x7F, 0x80, 0x81, 0xFF])
)
@example(9, 5, -1, 1)
@example(9, 5, -3, 1)
def test_changed_frame_joins_only_if_the_decoder_agrees(version, size, position, value):
    first, second = frame(version, 0, [1]), bytearray(frame(version, 1, [size]))
    second[position % len(second)] = value
    bundle, body = gathered(first + second + bytes(300))
    if bundle is not None:
        found = decode_request((first + second + bytes(300))[len(first) + 4 : bundle.ends[1]])
        assert found[:4] == (PRODUCE, version, bundle.correlation_ids[1], "client")
        del body.topic_data[0].partition_data[0]
        assert found[4] == body


@given(
    versions,
    st.lists(st.lists(st.sampled_from([-1, -1, 1, 2]), min_size=1, max_size=2), min_size=1),
    st.sampled_from([0, 9]),
)
def test_answers_are_those_of_single_requests(version, requests, throttle_ms):
    """Each batch is confirmed (-1), or names another leader."""

    def answer(leaders, throttle_ms):
        parts = [
            PartitionProduceResponse(3, 0, 1 << 40, 5, 6)
            if leader < 0
            else PartitionProduceResponse(
                4, ErrorCode.NOT_LEADER_OR_FOLLOWER, current_leader=LeaderIdAndEpoch(leader, 1)
            )
            for leader in leaders
        ]
        nodes = [NodeEndpoint(leader, "host", leader) for leader in dict.fromkeys(leaders) if leader > 0]
        return ProduceResponse([TopicProduceResponse(*TOPIC, parts)], throttle_ms, nodes)

    numbers = list(range(len(requests)))
    singles = [answer(leaders, throttle_ms if number == numbers[-1] else 0) for number, leaders in enumerate(requests)]
    expected = [b"".join(encode_response(PRODUCE, version, *one)) for one in enumerate(singles)]
    assert [b"".join(encode_answer(version, *one)) for one in enumerate(singles)] == expected
    whole = answer([leader for leaders in requests for leader in leaders], throttle_ms)
    assert b"".join(encode_answers(version, numbers, list(map(len, requests)), whole)) == b"".join(expected)
