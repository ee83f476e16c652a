"""Calls over TCP connections that break at any byte: each call has one correct outcome and is executed at most once."""

import asyncio
from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st

from support.broker.small_server import API_VERSIONS, HEARTBEAT, KNOWN
from support.sizes import size
from tautolog.core.runtime.node import Answer, Call, FailureKind
from tautolog.net.server.calls import Calls
from tautolog.protocol.codec import decode_request, encode_response
from tautolog.protocol.frames import split
from tautolog.protocol.messages.api_versions import ApiVersionsResponse
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse


class Peer(asyncio.Protocol):
    """Answers in pieces of `piece` bytes. It closes the connection after `taken` received or `sent` sent bytes."""

    def __init__(self, executed, taken, sent, piece, reset):
        self.executed = executed
        self.taken = taken
        self.sent = sent
        self.piece = piece
        self.reset = reset
        self.data = b""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.data += data[: self.taken]
        self.taken -= len(data)
        frames, end, _ = split(memoryview(self.data))
        for frame in frames:
            self.answer(*decode_request(frame))
        self.data = self.data[end:]
        if self.taken <= 0:
            self.end()

    def answer(self, key, version, correlation_id, _client_id, body):
        if key == API_VERSIONS:
            message = ApiVersionsResponse(api_keys=KNOWN)
        else:
            self.executed[body.generation_id] += 1
            message = HeartbeatResponse(error_code=body.generation_id)
        answer = b"".join(encode_response(key, version, correlation_id, message))[: max(self.sent, 0)]
        for start in range(0, len(answer), self.piece):
            self.transport.write(answer[start : start + self.piece])
        self.sent -= len(answer)
        if self.sent <= 0:
            self.end()

    def end(self):
        if self.reset:
            self.transport.abort()
        else:
            self.transport.close()


ENDLESS = 1 << 40
limits = st.one_of(st.integers(1, 300), st.just(ENDLESS))
peers = st.lists(st.tuples(limits, limits, st.integers(1, 100), st.booleans()), max_size=4)


@settings(max_examples=size(50, 600), deadline=None)
@given(peers, st.lists(st.sampled_from(["fetch", "beat"]), min_size=1, max_size=12))
def test_every_call_has_one_outcome_and_is_executed_at_most_once(plan, channels):
    executed = Counter()
    outcomes = {}
    plan = iter([*plan, *[(ENDLESS, ENDLESS, 1000, False)] * 100])

    async def scenario():
        loop = asyncio.get_running_loop()
        all_ended = asyncio.Event()

        def answered(number, outcome):
            assert number not in outcomes
            outcomes[number] = outcome
            if len(outcomes) == 2 * len(channels):
                all_ended.set()
            elif number <= len(channels):  # a new call in the same step as the outcome
                call(len(channels) + number, channels[number - 1])

        def call(number, channel):
            body = HeartbeatRequest(generation_id=number)
            calls.send(Call(number, address, channel, HEARTBEAT, (0, 4), body, 20_000))

        calls = Calls(answered)
        async with await loop.create_server(lambda: Peer(executed, *next(plan)), "127.0.0.1", 0) as server:
            address = server.sockets[0].getsockname()
            for number, channel in enumerate(channels, 1):
                call(number, channel)
            await all_ended.wait()
            calls.close()

    with asyncio.Runner() as runner:
        runner.run(asyncio.wait_for(scenario(), 20))
    for number, outcome in outcomes.items():
        if isinstance(outcome, Answer):
            assert outcome.message.error_code == number
            assert executed[number] == 1
        else:
            assert outcome.kind is FailureKind.RESET
            assert executed[number] <= 1
