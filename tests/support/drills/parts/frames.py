"""The drill of the frames: a run has exactly the requests that the general decoder reads, and the answers that the general encoder writes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple

from support.drills.expecting import expect
from tautolog.protocol import runs
from tautolog.protocol.codec import decode_request, encode_request, encode_response
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import produce
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_IDS_SINCE: Final = 13
_SIZES: Final = (0, 1, 70, 70, 125, 126, 127, 128, 255, 300, 16_381, 16_382, 16_383, 16_384, 33_000)
"""Around those whose length needs another byte."""
_MARK: Final = b"\xfe\xfd\xfc\xfb"


class _Header(NamedTuple):
    """What the requests of a run share."""

    version: int
    client_id: str | None
    transactional_id: str | None
    acks: int
    timeout_ms: int
    topic: str


_VALUES: Final[Sequence[Sequence[Any]]] = (
    (3, 4, 5, 7, 8, 9, 9, 10, 11, 12, 13, 13),
    ("app", "api", "", None),
    (None, None, "t1", "t2", ""),
    (-1, 1, 0),
    (1000, 1001, 0),
    ("orders", "others", "o"),
)


def drill_frames(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    for _ in range(4):
        header = _Header(*map(stream.pick, _VALUES))
        _requests(stream, header)
        _single_requests(stream, header)
        _answers(stream, header)


def _topic_id(header: _Header) -> bytes:
    return (header.topic.encode() + _MARK).ljust(16, b"\x01") if header.version >= _IDS_SINCE else bytes(16)


def _frame(stream: Stream, header: _Header, sizes: Sequence[int], *, odd: bool) -> bytes:
    oddity = stream.below(12) if odd else -1
    if 0 <= oddity < len(header):
        header = header._replace(**{header._fields[oddity]: stream.pick(_VALUES[oddity])})
    count = stream.pick([0, 2, 2, 3, 100]) if oddity in {6, 7} else 1
    parts = [
        produce.PartitionProduceData(
            stream.pick([0, 1, 2, 255, 70_000]), bytes([stream.pick([0, 0, 1, 0x80, 0xFF])]) * stream.pick(sizes)
        )
        for _ in range(count)
    ]
    if oddity == 8:
        parts[0].records = None
    topics = [produce.TopicProduceData(header.topic, _topic_id(header), parts)] * (1 + (oddity == 9))
    body = produce.ProduceRequest(header.transactional_id, header.acks, header.timeout_ms, topics)
    number = stream.between(-(2**31), 2**31 - 1)
    content = b"".join(encode_request(PRODUCE, header.version, number, header.client_id, body))[SIZE_BYTES:]
    if oddity == 10:  # a tagged field in one of the last three sections, or a section that announces one in vain
        at = len(content) - stream.between(1, 3)
        content = content[:at] + stream.pick([b"\x01\x63\x01\x00", b"\x01"]) + content[at + 1 :]
    elif oddity == 11:
        content = stream.pick([content[: -stream.between(1, 5)], content + b"\0"])
    return len(content).to_bytes(SIZE_BYTES) + content


def _decoded(frame: bytes) -> tuple[Any, int, list[tuple[int, bytes | None]]] | None:
    """The shared fields, the correlation id and the batches of a request that may be in a run."""
    try:
        _, version, number, client_id, body = decode_request(memoryview(frame)[SIZE_BYTES:])
    except ProtocolError:
        return None
    assert isinstance(body, produce.ProduceRequest)
    if len(body.topic_data) != 1 or not body.topic_data[0].partition_data:
        return None
    topic = body.topic_data[0]
    shared = version, client_id, body.transactional_id, body.acks, body.timeout_ms, topic.name, topic.topic_id
    return shared, number, _batches(body)


def _batches(body: Any) -> list[tuple[int, bytes | None]]:
    parts = body.topic_data[0].partition_data
    return [(part.index, None if part.records is None else bytes(part.records)) for part in parts]


def _requests(stream: Stream, header: _Header) -> None:
    count, sizes = stream.pick([(4, _SIZES)] * 8 + [(12, _SIZES)] * 8 + [(135, (70,)), (5, (300_000,))])
    odd_ppm = stream.pick([0, 1_000_000 // count, 3_000_000 // count])
    frames = [_frame(stream, header, sizes, odd=at > 0 and stream.happens(odd_ppm)) for at in range(count)]
    ends = list(accumulate(map(len, frames)))
    arrived = stream.pick([ends[-1], ends[-1], max(stream.pick(ends) - stream.below(4), ends[0])])
    most = stream.pick([1, 2, 5, *[runs.MOST_BATCHES] * 6])
    frame_limit = stream.pick([1 << 30, 1 << 30, len(stream.pick(frames)) - SIZE_BYTES - stream.below(2)])

    wanted: list[Any] = []
    for frame, end in zip(frames[:most], ends, strict=False):
        one = _decoded(frame)
        fits = end <= min(arrived, runs.MOST_BYTES) and len(frame) - SIZE_BYTES <= frame_limit
        if one is None or (wanted and (one[0] != wanted[0][0] or not fits)):
            break
        if sum(len(batches) for *_, batches in (*wanted, one)) > runs.MOST_BATCHES:
            break
        wanted.append(one)

    data = memoryview(bytearray(b"".join(frames)[:arrived]))
    body: Any
    _, version, number, client_id, body = decode_request(data[SIZE_BYTES : ends[0]])
    run = runs.gather(version, number, client_id, body, data, frame_limit=frame_limit, most=most)
    expect("the length of a run", 1 if run is None else len(run.counts), len(wanted), Guarantee.RUNS)
    if run is not None:
        if stream.below(2):
            del wanted[stream.between(1, len(wanted)) :]
            run.keep(len(wanted))
        described = [
            (its_number, len(batches), end) for (_, its_number, batches), end in zip(wanted, ends, strict=False)
        ]
        found = list(zip(run.correlation_ids, run.counts, run.ends, strict=True))
        expect("the list of the requests of a run", found, described, Guarantee.RUNS)
    expect("the content of a run", _batches(body), [one for *_, batches in wanted for one in batches], Guarantee.RUNS)


def _single_requests(stream: Stream, header: _Header) -> None:
    """A request may join those of other connections only if it is like the last one, has one batch, and has arrived alone."""
    usual = _frame(stream, header, [1], odd=False)
    body: Any = decode_request(memoryview(usual)[SIZE_BYTES:])[4]
    shape, first = runs.shape_of(header.version, header.client_id, body), _decoded(usual)
    assert shape is not None
    assert first is not None
    for number in range(8):
        frame = _frame(stream, header, _SIZES[2:] if number else _SIZES[2:10], odd=number > 0)
        arrived = stream.pick([frame] * 6 + [frame[:-1], frame[:9], frame + usual])
        if (found := shape.only_batch(memoryview(arrived))) is not None or not number:
            read = found and (first[0], found[0], [(found[1].index, found[1].records)])
            expect("a request for a shared run", read, _decoded(frame) if arrived is frame else None, Guarantee.RUNS)


def _part(stream: Stream, refused_ppm: int) -> produce.PartitionProduceResponse:
    offset, time_ms, start_offset = (stream.pick([-1, 0, stream.below(1 << 40)]) for _ in range(3))
    part = produce.PartitionProduceResponse(stream.pick([0, 1, 70_000]), 0, offset, time_ms, start_offset)
    if stream.happens(refused_ppm):
        part.error_code = stream.pick([ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.INVALID_RECORD])
        if part.error_code == ErrorCode.INVALID_RECORD:
            part.record_errors, part.error_message = [produce.BatchIndexAndErrorMessage(1, "no key")], "invalid"
        else:
            part.current_leader = produce.LeaderIdAndEpoch(stream.between(1, 3), 7)
    return part


def _answers(stream: Stream, header: _Header) -> None:
    version, refused_ppm, throttle_ms = header.version, stream.pick([0, 300_000]), stream.pick([0, 0, 25])
    each = [
        [_part(stream, refused_ppm) for _ in range(stream.pick([1, 1, 1, 2, 3]))] for _ in range(stream.between(1, 6))
    ]
    numbers = [stream.between(-(2**31), 2**31 - 1) for _ in each]

    def message(parts: list[produce.PartitionProduceResponse], wait_ms: int) -> produce.ProduceResponse:
        leaders = dict.fromkeys(one.current_leader.leader_id for one in parts)
        nodes = [produce.NodeEndpoint(one, f"broker-{one}", 9092, None) for one in leaders if one in {1, 2}]
        return produce.ProduceResponse(
            [produce.TopicProduceResponse(header.topic, _topic_id(header), parts)], wait_ms, nodes
        )

    alone = [message(parts, throttle_ms * (parts is each[-1])) for parts in each]
    frames = [b"".join(encode_response(PRODUCE, version, *one)) for one in zip(numbers, alone, strict=True)]
    single = [b"".join(runs.encode_answer(version, *one)) for one in zip(numbers, alone, strict=True)]
    expect(f"the answer to one request in version {version}", single, frames, Guarantee.RUNS)
    whole, counts = message([part for parts in each for part in parts], throttle_ms), list(map(len, each))
    first = stream.below(len(each))
    for wanted in (None, range(first, stream.between(first + 1, len(each)))):
        expected = b"".join(frames if wanted is None else frames[wanted.start : wanted.stop])
        found = b"".join(runs.encode_answers(version, numbers, counts, whole, wanted))
        expect(
            f"the answer to the requests {wanted or 'of a run'} in version {version}", found, expected, Guarantee.RUNS
        )
