"""A real connection with a simulated socket, for any pieces of the stream, any order of answers and any back-pressure.

The test overwrites the buffers of each request after the node has read them, and the shared receive buffer after each read. So an
answer is wrong if the code uses a buffer for too long.
"""

import asyncio
import itertools

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.sizes import size
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import Reply
from tautolog.core.runtime.ports import Instant
from tautolog.net.server.connection import Connection
from tautolog.net.server.listener import Limits, Listener
from tautolog.net.server.node import Driver, Fsync, LoopClock
from tautolog.net.server.receiving import ReceiveBuffer
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from tautolog.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

PRODUCE, HEARTBEAT = 0, 12


class Transport:
    """Stores all written data. Tests may send data while `is_reading()`."""

    def __init__(self):
        self.written = bytearray()
        self.reading = True
        self.closed = False

    def set_write_buffer_limits(self, high):
        self.high = high

    def get_extra_info(self, name):
        return ("127.0.0.1", 4711)

    def get_write_buffer_size(self):
        return 1

    def write(self, data):
        assert not self.closed
        self.written += data

    def is_reading(self):
        return self.reading

    def pause_reading(self):
        self.reading = False

    def resume_reading(self):
        self.reading = True

    def is_closing(self):
        return self.closed

    def close(self):
        self.closed = True


class Node:
    """Answers at once, or later if the client id is "later"."""

    def __init__(self):
        self.outbox = []
        self.open = []
        self.served = 0

    def receive(self, _now, _peer, request):
        self.served += 1
        assert all(request.key == waiting.key == PRODUCE for waiting, _ in self.open), "it had to wait"
        body = request.body
        if request.key == PRODUCE:
            records = body.topic_data[0].partition_data[0].records
            answer = None if body.acks == 0 else produced(bytes(records[:8]), len(records))
            assert bytes(records) == bytes([records[0]]) * len(records)
            records[:] = b"\xdd" * len(records)
        else:
            answer = HeartbeatResponse(error_code=body.generation_id)
        if request.client_id == "later":
            self.open.append((request, answer))
        else:
            self.outbox.append(Reply(request.token, answer))

    def next_wake(self):
        return None


class Storage:
    dirty = False

    def dirty_in(self, folder):
        return False

    dirty_outside = dirty_in

    def begin_sync(self, folder="", *, without=None):
        raise AssertionError("nothing is written")


class SingleConnection:
    """One connection of a listener without a port."""

    def __init__(self):
        self.lines = []
        self.node = Node()
        say = lambda _level, text: self.lines.append(text)  # noqa: E731  # a short function
        driver = Driver(
            self.node,
            Storage(),
            fsync=Fsync.NEVER,
            interval_ms=0,
            clock=LoopClock(lambda: Instant(0, 0)),
            say=say,
            failed=self.lines.append,
        )
        self.listener = Listener("PLAINTEXT", driver, Limits(1 << 20), itertools.count(1).__next__)
        self.transport = Transport()
        self.connection = Connection(self.listener)
        self.connection.connection_made(self.transport)

    def feed(self, data):
        """Write data to the buffer of the connection, as an event loop does. Return the number of written bytes."""
        room = self.connection.get_buffer(-1)
        assert len(room) > 0
        size = min(len(room), len(data))
        room[:size] = data[:size]
        self.connection.buffer_updated(size)
        self.listener.shared_buffer[:] = b"\xee" * SHIPPED.shared_buffer_bytes
        return size


def produced(head, size):
    return ProduceResponse(
        responses=[
            TopicProduceResponse(
                name="t",
                partition_responses=[PartitionProduceResponse(index=0, base_offset=size, log_start_offset=head[0])],
            )
        ]
    )


requests = st.lists(
    st.one_of(
        st.tuples(st.just(HEARTBEAT), st.booleans(), st.just(0)),
        st.tuples(st.just(PRODUCE), st.booleans(), st.sampled_from([-100, 8, 300, 5000, 70_000, 100_000, 300_000])),
    ),
    min_size=1,
    max_size=10,
)
steps = st.lists(
    st.one_of(
        st.sampled_from([1, 3, 4, 37, 1000, 65_536, SHIPPED.shared_buffer_bytes]),
        st.sampled_from([1000, 65_536, SHIPPED.shared_buffer_bytes]),
        st.sampled_from(["answer", "answer last", "pause", "resume", "run"]),
    ),
    max_size=60,
)


def encode(number, request):
    key, later, size = request
    client = "later" if later else "now"
    if key == HEARTBEAT:
        return b"".join(encode_request(key, 4, number, client, HeartbeatRequest(generation_id=number)))
    records = bytes([number + 1]) * abs(size)
    topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(0, records)])
    body = ProduceRequest(acks=0 if size < 0 else 1, topic_data=[topic])
    return b"".join(encode_request(key, 9, number, client, body))


@pytest.mark.slow
@settings(max_examples=size(75, 1200))
@given(requests, steps)
def test_every_request_is_answered_once_and_in_order(wanted, plan):
    stream = b"".join(encode(number, request) for number, request in enumerate(wanted))

    async def scenario():
        stage = SingleConnection()
        node, transport = stage.node, stage.transport
        fed = 0
        paused = False

        async def step(action):
            nonlocal fed, paused
            if isinstance(action, int):
                if transport.reading and fed < len(stream):
                    served = node.served
                    fed += stage.feed(stream[fed : fed + action])
                    assert not paused or node.served == served, "a peer that does not read is not served"
            elif action.startswith("answer") and node.open:
                request, answer = node.open.pop(-1 if action == "answer last" else 0)
                request.token.answer(answer)
            elif action == "pause" and not paused:
                paused = True
                stage.connection.pause_writing()
            elif action == "resume" and paused:
                paused = False
                stage.connection.resume_writing()
            elif action == "run":
                await asyncio.sleep(0)

        for action in plan:
            await step(action)
            assert transport.reading or fed >= SHIPPED.unserved_bytes
        await step("resume")
        for _ in range(1000):
            if fed == len(stream) and not node.open and node.served == len(wanted):
                break
            for action in (SHIPPED.shared_buffer_bytes, "answer", "run"):
                await step(action)
        await asyncio.sleep(0)
        return stage

    stage = asyncio.run(scenario())
    assert stage.node.served == len(wanted)
    assert stage.transport.reading
    assert not stage.transport.closed
    assert not stage.lines
    expected = [(number, request) for number, request in enumerate(wanted) if request[2] >= 0]
    assert answers(stage.transport.written, expected) == [
        (number, number if key == HEARTBEAT else (number + 1, size)) for number, (key, _, size) in expected
    ]


def answers(data, expected):
    """The answers in the stream, as (correlation id, content)."""
    found = []
    position = 0
    for _, (key, _, _) in expected:
        size = int.from_bytes(data[position : position + 4], "big")
        frame = bytes(data[position + 4 : position + 4 + size])
        position += 4 + size
        number, message = decode_response(key, 4 if key == HEARTBEAT else 9, frame)
        if key == HEARTBEAT:
            found.append((number, message.error_code))
        else:
            answer = message.responses[0].partition_responses[0]
            found.append((number, (answer.log_start_offset, answer.base_offset)))
    assert position == len(data)
    return found


@pytest.mark.slow
@given(st.binary(max_size=400), st.integers(1, 50))
def test_any_bytes_close_the_connection_or_wait_for_more(data, cut):
    async def scenario():
        stage = SingleConnection()
        for start in range(0, len(data), cut):
            if not stage.transport.closed:
                stage.feed(data[start : start + cut])
        return stage

    stage = asyncio.run(scenario())
    assert len(stage.lines) == stage.transport.closed


@pytest.mark.slow
@given(
    st.lists(st.sampled_from([0, 1, 100, 5000, 70_000, 300_000]), min_size=1, max_size=8),
    st.lists(
        st.tuples(st.sampled_from([1, 3, 1000, 65_536, SHIPPED.shared_buffer_bytes]), st.integers(0, 3)), min_size=1
    ),
)
def test_receive_buffer_returns_every_frame_and_uses_little_memory(sizes, plan):
    frames = [bytes([number]) * size for number, size in enumerate(sizes)]
    stream = b"".join(len(frame).to_bytes(4, "big") + frame for frame in frames)
    shared = memoryview(bytearray(SHIPPED.shared_buffer_bytes))
    buffer = ReceiveBuffer(shared)
    fed = 0
    taken = []
    for piece, most in itertools.chain(plan, itertools.repeat((SHIPPED.shared_buffer_bytes, 10))):
        room = buffer.room()
        size = min(piece, len(room), len(stream) - fed)
        room[:size] = stream[fed : fed + size]
        fed += size
        buffer.end += size
        for count, frame in enumerate(buffer.frames(1 << 20)):
            if count == most:
                break
            taken.append(bytes(frame))
        buffer.settle()
        shared[:] = b"\xee" * SHIPPED.shared_buffer_bytes
        assert len(buffer.data) <= max(SHIPPED.least_buffer_bytes, 2 * SHIPPED.shared_buffer_bytes, 2 * fed)
        if fed == len(stream) and buffer.begin == buffer.end:
            break
    assert taken == frames
    assert buffer.data is shared or len(buffer.data) >= SHIPPED.shared_buffer_bytes
    buffer.release()
    assert buffer.data is shared
