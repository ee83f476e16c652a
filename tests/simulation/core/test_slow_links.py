"""A slow client slows only itself: beside any number of them a quick one stays quick, and nobody who makes progress is disconnected."""

import asyncio
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from conformance.batches import NOW
from support.extremes.lab import Lab, Socket
from support.sizes import seeds
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.limits import QUEUED_BYTES, NodeLimits
from tautolog.net.server.listener import LINGER_MS, STALLED_MS, SWEEP_MS
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.frames import split
from tautolog.protocol.messages.api_keys import FETCH, PRODUCE
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.cluster import PORT

pytestmark = pytest.mark.slow

MB, MIB = 1_000_000, 1 << 20
QUICK_MS = 100
"""A quick client needs a few milliseconds, and a slow one many seconds."""


class Neighbours:
    """One broker with the topics `slow` and `quick`. Each slow client has a machine and a link of its own."""

    def __init__(self, lab):
        self.lab, self.warnings = lab, []
        (self.broker,) = lab.brokers
        lab.world.on_report = lambda _process, level, text: level == "warning" and self.warnings.append(text)
        assert lab.ready()
        for name in ("slow", "quick"):
            lab.ask(requests.create_topic(name, timeout_ms=5000), 7)
        self.queues = self.broker.server.driver.queues
        self.most = dict.fromkeys(self.queues.by_name(), 0)
        """The most bytes that each queue has had."""
        self.until(lambda: self.broker.node.replicas.get("quick", 0))

    def until(self, done, limit_ms=600_000):
        def look():
            for name in self.most:
                self.most[name] = max(self.most[name], self.queues.by_name()[name].total)
            return done()

        assert self.lab.world.run_for(limit_ms, look) or done()

    def wait(self, milliseconds):
        end_ns = self.lab.world.now_ns + milliseconds * 1_000_000
        self.until(lambda: self.lab.world.now_ns >= end_ns)

    def slow(self, data, bytes_a_second):
        """Send a request over a slow link."""
        world = self.lab.world
        process = world.add_application(f"slow-{len(world.processes)}", lambda _: asyncio.Event().wait())
        process.start()
        self.lab.run(10)
        socket = Socket(SimpleNamespace(client=process, run=self.lab.run), (self.broker.host, PORT))
        for ends in ((process.host, self.broker.host), (self.broker.host, process.host)):
            world.network.link(*ends).bandwidth = bytes_a_second
        socket.sendall(data)
        return socket

    def quickly(self, data):
        """Send a request over a quick link. Return its connection, which has the answer."""
        socket = Socket(self.lab, (self.broker.host, PORT))
        socket.sendall(data)
        self.until(lambda: has_answer(socket), QUICK_MS)
        socket.close()
        return socket


@contextmanager
def neighbours(seed, **settings):
    lab = Lab(seed, {"min.insync.replicas": "1", **settings})
    lab.brokers[0].machine.site.kernel_bytes = 64 << 10
    with lab:
        yield Neighbours(lab)


def produce(topic, size):
    body = requests.produce(topic, build([(None, bytes(size))], timestamp=NOW), acks=1, timeout_ms=30_000)
    return b"".join(encode_request(PRODUCE, 9, 1, "tests", body))


def fetch(topic, offset=0, **fields):
    return b"".join(encode_request(FETCH, 11, 1, "tests", requests.fetch(topic, offset, limit=10 * MB, **fields)))


def has_answer(socket):
    return len(socket.data) >= 4 + int.from_bytes(socket.data[:4], "big")


def answer_of(socket, key, version):
    return decode_response(key, version, split(memoryview(bytes(socket.data)))[0][0])[1].responses[0]


def sizes(socket):
    """The whole megabytes of each complete answer."""
    return [len(frame) // MB for frame in split(memoryview(socket.data))[0]]


def fetched(socket):
    return len(answer_of(socket, FETCH, 11).partitions[0].records)


@pytest.mark.parametrize("seed", seeds(1, 10))
def test_quick_producer_stays_quick_beside_slow_ones_that_need_more_than_the_queue(seed, monkeypatch):
    monkeypatch.setattr(NodeLimits, "receiving_bytes", 16 * MB)
    with neighbours(seed) as at:
        slow = [at.slow(produce("slow", MB), at.lab.random.randint(40_000, 80_000)) for _ in range(24)]
        while not all(map(has_answer, slow)):
            at.quickly(produce("quick", at.lab.random.choice((1000, 300_000, MB))))
            at.wait(2000)
            assert not any(one.ended for one in slow)
        assert {answer_of(one, PRODUCE, 9).partition_responses[0].error_code for one in slow} == {0}
        assert at.most["receiving"] <= 16 * MB
        assert "the queue 'receiving' was congested" in at.warnings[0]


def test_producers_that_are_quick_only_for_their_first_second_leave_room_for_a_quick_one(monkeypatch):
    monkeypatch.setattr(NodeLimits, "receiving_bytes", 32 * MB)
    with neighbours(0) as at:
        request = produce("slow", MB)
        for _ in range(70):
            at.slow(request, 250_000)
        for _ in range(6):
            at.wait(1000)
            at.quickly(produce("quick", MB))
        assert len(at.queues.receiving.waiting) > 50


def test_quick_producer_does_not_count_as_slow_because_it_had_to_wait(monkeypatch):
    monkeypatch.setattr(NodeLimits, "receiving_bytes", 16 * MB)
    with neighbours(0) as at:
        request, other = produce("slow", MB), -1
        for _ in range(30):
            at.slow(request, 100_000)
        at.wait(3000)
        at.broker.loop.call_soon(at.queues.receiving.put, other, 16 * MB)
        quick = at.slow(produce("quick", MB), 1000 * MB)
        at.wait(2000)
        assert not has_answer(quick)
        at.broker.loop.call_soon(at.queues.receiving.put, other, 0)
        at.until(lambda: has_answer(quick), QUICK_MS)


@pytest.mark.parametrize("seed", seeds(1, 10))
def test_quick_consumer_stays_quick_beside_slow_ones_that_one_append_wakes(seed, monkeypatch):
    monkeypatch.setattr(NodeLimits, "answer_bytes", 4 * MB)
    with neighbours(seed) as at:
        at.quickly(produce("quick", 900_000))
        for _ in range(9):
            at.quickly(produce("slow", 300_000))
        waiting = fetch("slow", min_bytes=3 * MB, max_wait_ms=60_000)
        slow = [at.slow(waiting, at.lab.random.randint(20_000, 40_000)) for _ in range(16)]
        at.wait(100)
        at.quickly(produce("slow", 300_000))
        while not all(map(has_answer, slow)):
            assert fetched(at.quickly(fetch("quick"))) > 900_000
            at.wait(4000)
            assert not any(one.ended for one in slow)
        assert min(map(fetched, slow)) > 300_000
        assert at.most["responses"] <= 4 * MB + 16 * 301_000 + MB
        assert "the queue 'responses' was congested" in at.warnings[0]


def test_slow_consumers_keep_little_and_leave_large_answers_to_a_quick_one():
    with neighbours(0) as at:
        for _ in range(50):
            at.quickly(produce("quick", 200_000))
        slow = [at.slow(fetch("quick") * 2, 300_000) for _ in range(12)]
        at.wait(100)
        assert at.most["responses"] < 8 * MIB + 11 * MIB, "only the first one finds the queue empty"
        quick = Socket(at.lab, (at.broker.host, PORT))
        quick.sendall(fetch("quick") * 5)
        at.until(lambda: len(sizes(quick)) == 5)
        assert sizes(quick) == [1, 2, 4, 8, 9]
        at.until(lambda: len(sizes(slow[-1])) == 2)
        assert sizes(slow[-1]) == [1, 0], "in MB: it gets what it reads in a second"
        quick.close()
        for socket in slow:
            socket.close()
        at.until(lambda: not at.queues.answers.windows)


def test_slow_readers_of_a_large_batch_share_its_bytes(monkeypatch):
    monkeypatch.setattr(NodeLimits, "answer_bytes", 2 * MB)
    with neighbours(0) as at:
        at.quickly(produce("slow", MB))
        slow = [at.slow(fetch("slow"), 100_000) for _ in range(12)]
        assert fetched(at.quickly(fetch("slow"))) > MB
        assert max(transport.get_write_buffer_size() for transport in at.broker.loop.transports) < 300_000
        at.until(lambda: all(map(has_answer, slow)), 12_000)
        assert len({bytes(socket.data) for socket in slow}) == 1
        assert at.most["responses"] < 5 * MB
        assert (at.queues.answers.total, at.queues.answers.batches) == (0, {})


@pytest.mark.quick("2000000-400000")
@pytest.mark.parametrize(("queue_bytes", "small"), [(100_000, 1), (2 * MB, 1), (2 * MB, 400_000)])
def test_small_fetch_does_not_wait_for_the_room_that_different_large_batches_hold(monkeypatch, queue_bytes, small):
    monkeypatch.setattr(NodeLimits, "answer_bytes", queue_bytes)
    with neighbours(0) as at:
        at.quickly(produce("quick", small))
        for _ in range(10):
            at.quickly(produce("slow", MB))
        slow = [at.slow(fetch("slow", offset, min_bytes=1, max_wait_ms=60_000), 300_000) for offset in range(10)]
        assert fetched(at.quickly(fetch("quick"))) > small
        at.until(lambda: all(map(has_answer, slow)), 50_000)
        assert min(map(fetched, slow)) > MB
        assert at.most["responses"] < max(4 * queue_bytes, 1.1 * MB)


def test_large_batch_is_freed_when_its_reader_has_gone(monkeypatch):
    monkeypatch.setattr(NodeLimits, "answer_bytes", 2 * MB)
    with neighbours(0) as at:
        at.quickly(produce("slow", MB))
        socket = at.slow(fetch("slow"), 10_000)
        at.until(lambda: at.queues.answers.batches, 1000)
        socket.close()
        at.until(lambda: not at.queues.answers.total)


@pytest.mark.quick
def test_stop_sends_the_rest_of_a_large_batch(monkeypatch):
    monkeypatch.setattr(NodeLimits, "answer_bytes", 2 * MB)
    with neighbours(0) as at:
        at.quickly(produce("slow", MB))
        socket = at.slow(fetch("slow"), 2 * MB)
        at.until(lambda: socket.data)
        at.broker.stop()
        at.until(lambda: socket.ended)
        assert fetched(socket) > MB


def test_one_config_bounds_the_queues():
    assert BrokerConfig({}).get_int("queued.max.bytes") == QUEUED_BYTES
    with neighbours(0, **{"queued.max.bytes": str(16 * MIB)}) as at:
        for _ in range(20):
            at.quickly(produce("quick", 50_000))
        for _ in range(25):
            at.slow(produce("slow", MB), 500_000)
            at.slow(fetch("quick"), 100_000)
        at.wait(3000)
        assert at.most["receiving"] > 4 * MIB
        assert sum(at.most.values()) < 16 * MIB


def test_peers_without_progress_lose_their_connections_only_in_a_crowded_queue(monkeypatch):
    monkeypatch.setattr(NodeLimits, "answer_bytes", 3 * MB)
    with neighbours(0) as at:
        for _ in range(3):
            at.quickly(produce("slow", MB))

        def not_reading(offset):
            socket = Socket(at.lab, (at.broker.host, PORT))
            socket.transport.pause_reading()
            socket.sendall(fetch("slow", offset))

        not_reading(1)
        at.wait(STALLED_MS + 2 * SWEEP_MS)
        assert (len(at.queues.answers.held), at.warnings) == (1, [])
        reading = at.slow(fetch("slow"), 10_000)
        not_reading(2)
        at.until(lambda: has_answer(reading))
        assert sum("not reading" in text for text in at.warnings) == 2
        assert at.queues.answers.total == 0


def test_request_that_has_waited_for_room_leaves_the_line(monkeypatch):
    """Otherwise each later response would give its connection a turn, and the broker would close others to make room for it."""
    monkeypatch.setattr(NodeLimits, "request_bytes", 30_000)
    with neighbours(0) as at:
        body = requests.fetch("quick", 0, min_bytes=1, max_wait_ms=500)
        parked = [at.slow(b"".join(encode_request(FETCH, 11, 1, "x" * 20_000, body)), 10 * MB) for _ in range(3)]
        at.until(lambda: at.queues.requests.waiting, 400)
        at.until(lambda: all(map(has_answer, parked)))
        assert not at.queues.requests.waiting


def test_peer_that_stalls_at_the_begin_of_a_request_gives_back_the_buffer_of_its_last_one():
    with neighbours(0) as at:
        socket = Socket(at.lab, (at.broker.host, PORT))
        socket.sendall(produce("slow", MB) + produce("slow", MB)[:100])
        at.until(lambda: has_answer(socket))
        assert at.queues.receiving.total > MB
        at.wait(LINGER_MS + 2 * SWEEP_MS)
        assert at.queues.receiving.total == 0
        socket.sendall(produce("slow", MB)[100:])
        at.until(lambda: len(split(memoryview(bytes(socket.data)))[0]) == 2)


def test_slow_client_that_has_closed_its_side_gets_all_its_answers():
    with neighbours(0) as at:
        at.quickly(produce("slow", MB))
        socket = at.slow(fetch("quick", min_bytes=1, max_wait_ms=500) + fetch("slow"), 20_000)
        socket.lab.client.loop.call_soon(socket.transport.write_eof)
        at.until(lambda: socket.ended)
        assert [len(frame) > MB for frame in split(memoryview(bytes(socket.data)))[0]] == [False, True]
