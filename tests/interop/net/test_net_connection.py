"""Connections to a small node over TCP: order of answers, waiting requests, limits, invalid frames."""

import asyncio
import gc
import struct

import pytest
import uvloop

from support.broker.small_server import API_VERSIONS, FETCH, HEARTBEAT, PRODUCE, SmallServer, until
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Disconnect, Mute
from tautolog.net.server import listener as listener_module
from tautolog.net.server.connection import Connection
from tautolog.net.server.listener import Limits
from tautolog.protocol.codec import encode_request
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from tautolog.protocol.messages.produce import ProduceResponse
from tautolog.sim import requests


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    def run(coroutine):
        with asyncio.Runner(loop_factory=request.param) as runner:
            return runner.run(asyncio.wait_for(coroutine, 20))

    return run


def produce(records=b"", acks=1):
    return requests.produce("t", records, acks=acks, timeout_ms=0)


def test_answers_keep_the_order_of_requests_for_any_chunk_size(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            frames = b"".join(
                b"".join(encode_request(HEARTBEAT, 4, n, None, HeartbeatRequest(generation_id=n))) for n in range(40)
            )
            for cut in (1, 3, 7, 50, 1000):
                for start in range(0, len(frames), cut):
                    client.writer.write(frames[start : start + cut])
                    await asyncio.sleep(0)
                for n in range(40):
                    assert (await client.receive((HEARTBEAT, 4, n))).error_code == n

    run(scenario())


def test_many_requests_in_one_read_are_all_answered(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            frames = [encode_request(HEARTBEAT, 4, n, None, HeartbeatRequest(generation_id=n)) for n in range(1000)]
            client.writer.write(b"".join(b"".join(frame) for frame in frames))
            for n in range(1000):
                assert (await client.receive((HEARTBEAT, 4, n))).error_code == n

    run(scenario())


def test_muted_connection_is_served_later(run):
    """The longest of several times counts. Other connections are not affected."""

    async def scenario():
        async with SmallServer() as server:
            client, other = await server.client(), await server.client()
            await client.receive(client.heartbeat(1))
            began = asyncio.get_running_loop().time()
            peer = server.node.senders[-1]
            server.node.actions.append(lambda: server.node.outbox.extend([Mute(peer, 300), Mute(peer, 1)]))
            await other.receive(other.heartbeat(2))
            assert (await client.receive(client.heartbeat(3))).error_code == 3
            assert asyncio.get_running_loop().time() - began >= 0.299  # the clock of uvloop has whole milliseconds

    run(scenario())


def test_muted_connection_uses_no_memory_after_its_end(run):
    def connections():
        return sum(isinstance(one, Connection) for one in gc.get_objects())

    async def scenario():
        async with SmallServer() as server:
            client, other = await server.client(), await server.client()
            await client.receive(client.heartbeat(1))
            peer = server.node.senders[-1]
            server.node.actions.append(lambda: server.node.outbox.append(Mute(peer, 2**31 - 1)))
            await other.receive(other.heartbeat(2))
            before = connections()
            client.writer.close()
            await until(lambda: gc.collect() >= 0 and connections() < before)
            assert connections() == before - 1

    run(scenario())


def test_waiting_request_delays_later_requests(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("slow")
            client = await server.client()
            sent = [client.heartbeat(1, "slow"), client.heartbeat(2), client.heartbeat(3)]
            assert await server.served() == [HEARTBEAT]
            server.answer_all()
            await server.round()
            assert [(await client.receive(one)).error_code for one in sent] == [1, 2, 3]
            assert ("info", "woken") in server.said

    run(scenario())


def test_produce_requests_are_pipelined_and_answered_in_order(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("slow")
            client = await server.client()
            sent = [
                client.send(PRODUCE, 9, produce(acks=-1), "slow"),
                client.send(PRODUCE, 9, produce()),
                client.heartbeat(7),
            ]
            assert await server.served() == [PRODUCE, PRODUCE], "the heartbeat waits, as in Kafka"
            server.answer_all()
            await server.round()
            assert [type(await client.receive(one)) for one in sent] == [
                ProduceResponse,
                ProduceResponse,
                HeartbeatResponse,
            ]

    run(scenario())


def test_acks_0_sends_no_answer(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.send(PRODUCE, 9, produce(acks=0))
            assert (await client.receive(client.heartbeat(5))).error_code == 5

    run(scenario())


@pytest.mark.quick("asyncio-turns")
@pytest.mark.parametrize("wait", ["turns", "quota", "answers"])
def test_produce_requests_are_served_after_their_producer_has_closed(run, wait):
    """A producer with `acks=0` closes as soon as it has sent its last request (KAFKA-3703)."""
    count = SHIPPED.open_requests + 100

    async def scenario():
        async with SmallServer() as server:
            client, other = await server.client(), await server.client()
            await client.receive(client.heartbeat(1))
            peer = server.node.senders[-1]
            if wait == "quota":
                server.node.actions.append(lambda: server.node.outbox.append(Mute(peer, 100)))
                await other.receive(other.heartbeat(2))
            if wait == "answers":
                server.node.later.add("p")
            frame = b"".join(encode_request(PRODUCE, 9, 1, "p", produce(acks=0)))
            client.writer.write(frame * count + frame[:10])
            client.writer.write_eof()
            if wait == "answers":
                await until(lambda: server.node.senders.count(peer) == 1 + SHIPPED.open_requests)
                await server.round()
                server.node.later.clear()
                server.answer_all()
                await server.round()
            await client.reader.read()
            assert server.node.senders.count(peer) == 1 + count

    run(scenario())


@pytest.mark.parametrize("is_answered", [True, False])
def test_peer_that_has_closed_its_side_gets_its_answers_if_they_come_in_time(run, monkeypatch, is_answered):
    async def scenario():
        monkeypatch.setattr(listener_module, "SWEEP_MS", 10)
        async with SmallServer() as server:
            server.node.later.add("slow")
            client = await server.client()
            sent = [client.heartbeat(1, "slow"), client.heartbeat(2)]
            client.writer.write_eof()
            await server.served()
            if is_answered:
                server.answer_all()
                await server.round()
                assert [(await client.receive(one)).error_code for one in sent] == [1, 2]
            else:
                server.later_ms = listener_module.STALLED_MS + 1
            assert await client.reader.read() == b""

    run(scenario())


@pytest.mark.quick("asyncio")
def test_unknown_api_versions_version_is_answered_as_version_0(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.writer.write(struct.pack(">ihhih", 10, 18, 99, 4711, -1))
            answer = await client.receive((API_VERSIONS, 0, 4711))
            assert answer.error_code == 35
            assert [(one.api_key, one.min_version, one.max_version) for one in answer.api_keys] == [(18, 0, 4)]
            assert await client.receive(client.send(API_VERSIONS, 3, ApiVersionsRequest("a", "1")))

    run(scenario())


BAD = {
    "negative": (struct.pack(">i", -1), "a frame of negative size announced"),
    "too large": (struct.pack(">i", 1001), "the limit is 1000"),
    "http": (b"GET / HTTP/1.1\r\n\r\n", "the peer speaks HTTP"),
    "no header": (struct.pack(">i", 3) + b"abc", "a request header takes 10 bytes"),
    "unknown key": (struct.pack(">ihhih", 10, 999, 0, 1, -1), "API key 999"),
    "cut body": (struct.pack(">ihhihb", 11, 12, 4, 1, -1, 0), "Heartbeat"),
}


@pytest.mark.parametrize("name", BAD)
def test_invalid_frame_closes_its_connection_with_one_warning(run, name):
    data, reason = BAD[name]

    async def scenario():
        async with SmallServer(listeners={"PLAINTEXT": Limits(socket_request_max_bytes=1000)}) as server:
            client, other = await server.client(), await server.client()
            sent = client.heartbeat(9)
            client.writer.write(data + b"more")
            assert (await client.receive(sent)).error_code == 9
            assert await client.reader.read() == b""
            assert (await other.receive(other.heartbeat(1))).error_code == 1
            assert [level for level, _ in server.said] == ["warning"]
            assert reason in server.said[0][1]
            await until(lambda: len(server.node.gone) == 1)

    run(scenario())


@pytest.mark.quick("asyncio")
def test_node_can_close_a_connection(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.heartbeat(1, group="refused")
            assert await client.reader.read() == b""
            assert len(server.said) == 1
            assert "not like this" in server.said[0][1]
            client = await server.client()
            await client.receive(client.heartbeat(1))
            server.node.actions.append(lambda: server.node.outbox.append(Disconnect(server.node.senders[-1], "go")))
            await server.round()
            assert await client.reader.read() == b""
            assert "go" in server.said[-1][1]

    run(scenario())


@pytest.mark.quick("asyncio")
def test_large_frames_are_complete(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            records = [bytes([number]) * size for number, size in enumerate((2_000_000, 10, 3_000_000, 70_000))]
            for one in [client.send(PRODUCE, 9, produce(data)) for data in records]:
                await client.receive(one)
            assert [body.topic_data[0].partition_data[0].records.nbytes for _, _, body in server.node.received] == [
                len(data) for data in records
            ]

    run(scenario())


def test_peer_that_does_not_read_is_not_served(run):
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.writer.transport.pause_reading()
            sent = [client.send(FETCH, 4, FetchRequest(max_bytes=1_000_000)) for _ in range(300)]
            assert len(await server.served()) < 30
            client.writer.transport.resume_reading()
            for one in sent:
                await client.receive(one)
            assert len(server.node.received) == 300

    run(scenario())


def test_unsent_bytes_above_the_ceiling_delay_fetches_and_close_blocked_peers(run, monkeypatch):
    async def scenario():
        monkeypatch.setattr(NodeLimits, "answer_bytes", 100_000)
        monkeypatch.setattr(listener_module, "SWEEP_MS", 10)
        async with SmallServer(listeners={"PLAINTEXT": Limits(), "CONTROLLER": Limits()}) as server:
            client, blocked, broker = await server.client(), await server.client(), await server.client("CONTROLLER")
            blocked.writer.transport.pause_reading()
            for _ in range(20):
                blocked.send(FETCH, 4, FetchRequest(max_bytes=1_000_000))
            before = await server.served()
            sent = [client.heartbeat(1), client.send(FETCH, 4, FetchRequest(max_bytes=10)), client.heartbeat(2)]
            assert (await client.receive(sent[0])).error_code == 1
            assert await server.served() == [*before, HEARTBEAT], "the fetch waits, and what is behind it"
            assert (await broker.receive(broker.send(FETCH, 4, FetchRequest(max_bytes=10)))).responses
            assert not [line for line in server.said if "not reading" in line[1]], "it may still read"
            while not any("not reading" in text for _, text in server.said):  # the kernel takes some more
                server.later_ms += 3001
                await asyncio.sleep(0.02)
            assert (await client.receive(sent[1])).responses
            assert (await client.receive(sent[2])).error_code == 2

    run(scenario())


def test_few_bytes_are_read_behind_a_waiting_request(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("slow")
            client = await server.client()
            sent = [client.heartbeat(1, "slow")]
            body = HeartbeatRequest(group_id="x" * 30_000, generation_id=3)
            sent += [client.send(HEARTBEAT, 4, body) for _ in range(2000)]
            assert await server.served() == [HEARTBEAT]
            assert client.writer.transport.get_write_buffer_size() > 30_000_000, "it is still on the client's side"
            server.answer_all()
            await server.round()
            for one in sent:
                await client.receive(one)

    run(scenario())


def test_large_frame_behind_a_waiting_request_is_read_later(run):
    async def scenario():
        async with SmallServer() as server:
            server.node.later.add("slow")
            client = await server.client()
            sent = [
                client.heartbeat(1, "slow"),
                client.send(PRODUCE, 9, produce(bytes(32_000))),
                client.send(FETCH, 4, FetchRequest(max_bytes=10)),
            ]
            client.writer.write(struct.pack(">ihhih", 1_000_010, 18, 99, 4711, -1) + bytes(1_000_000))
            assert await server.served() == [HEARTBEAT]
            server.answer_all()
            await server.round()
            for one in sent:
                await client.receive(one)
            assert (await client.receive((API_VERSIONS, 0, 4711))).error_code == 35

    run(scenario())


def test_idle_connections_are_closed(run, monkeypatch):
    async def scenario():
        monkeypatch.setattr(listener_module, "SWEEP_MS", 10)
        async with SmallServer(listeners={"PLAINTEXT": Limits(connections_max_idle_ms=60_000)}) as server:
            first = await server.client()
            await first.receive(first.heartbeat(1))
            server.later_ms = 60_001
            assert await first.reader.read() == b""

    run(scenario())


def test_connection_with_a_pending_answer_is_not_idle(run, monkeypatch):
    async def scenario():
        monkeypatch.setattr(listener_module, "SWEEP_MS", 1)
        async with SmallServer(listeners={"PLAINTEXT": Limits(connections_max_idle_ms=60_000)}) as server:
            server.node.later.add("slow")
            client, other = await server.client(), await server.client()
            sent = client.heartbeat(1, "slow")
            await server.served()
            server.later_ms = 60_001
            assert await other.reader.read() == b"", "all connections were looked at"
            server.answer_all()
            await server.round()
            assert (await client.receive(sent)).error_code == 1
            assert (await client.receive(client.heartbeat(2))).error_code == 2

    run(scenario())


def test_requests_have_the_name_of_their_listener(run):
    async def scenario():
        async with SmallServer(listeners={"PLAINTEXT": Limits(), "CONTROLLER": Limits()}) as server:
            for name in ("CONTROLLER", "PLAINTEXT"):
                client = await server.client(name)
                await client.receive(client.heartbeat(1))
            assert [listener for listener, _, _ in server.node.received] == ["CONTROLLER", "PLAINTEXT"]
            assert len({peer.connection for peer in server.node.senders}) == 2

    run(scenario())
