"""The delay of a quick client beside producers and consumers on slow links. The clients pace their own sockets, so no link is needed."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from benchmarks.brokers.servers import Brokers
from benchmarks.brokers.topics import Connection, new_topic
from tautolog.experiments.systems.client import TIMEOUT_S
from tautolog.experiments.systems.harness import Meter, Work, without_preparation
from tautolog.experiments.systems.kafka import FETCH, FETCH_BYTES
from tautolog.experiments.systems.loads import percentile
from tautolog.protocol.codec import encode_request
from tautolog.sim import requests

PRODUCERS, CONSUMERS = 450, 40
LARGE, QUICK = 1_000_000, 300_000
"""The bytes in a record of the slow clients, and in one of the quick client."""
BEGUN = 540_000
SENT_A_SECOND, READ_A_SECOND = 20_000, 400_000
PAUSE_S = 0.1


class Producer(Connection):
    @property
    def request(self) -> bytes:
        return self._publication


def _connect(brokers: Brokers) -> socket.socket:
    """The segments and the window of a real network, so that the kernel buffers as little as there."""
    link = socket.socket()
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_768)
    link.settimeout(TIMEOUT_S)
    link.connect(("127.0.0.1", int(brokers.bootstrap.rpartition(":")[2])))
    link.setblocking(False)  # noqa: FBT003  # it has no keyword
    return link


def _keep_pace(
    request: memoryview, sent: dict[socket.socket, int], readers: Sequence[socket.socket], done: threading.Event
) -> None:
    """Send and read slowly. No request is completed. Raises `OSError` if the broker closes a connection."""
    while not done.wait(PAUSE_S):
        for link, count in sent.items():
            end = min(max(count + int(SENT_A_SECOND * PAUSE_S), BEGUN), len(request) - 1)
            with suppress(BlockingIOError):
                sent[link] += link.send(request[count:end])
        for link in readers:
            with suppress(BlockingIOError):
                if not link.recv(int(READ_A_SECOND * PAUSE_S)):
                    raise OSError("a consumer was disconnected, although it was reading")


@without_preparation
def slow_neighbours(brokers: Brokers, seconds: float, meter: Meter) -> Work:
    """The quick client writes a record, and fetches one."""
    with new_topic(brokers) as slow, new_topic(brokers) as topic, ExitStack() as stack:
        with Producer(brokers.bootstrap, slow.name, LARGE) as producer:
            producer.produce(1, count=FETCH_BYTES // LARGE)
        fetch = requests.fetch(slow.name, 0, limit=FETCH_BYTES, max_bytes=FETCH_BYTES)
        sent = {stack.enter_context(_connect(brokers)): 0 for _ in range(PRODUCERS)}
        readers = [stack.enter_context(_connect(brokers)) for _ in range(CONSUMERS)]
        for link in readers:
            link.sendall(b"".join(encode_request(*FETCH, 1, "slow", fetch)))
        quick, done = stack.enter_context(Connection(brokers.bootstrap, topic.name, QUICK)), threading.Event()
        pool = stack.enter_context(ThreadPoolExecutor(1))
        pacing = pool.submit(_keep_pace, memoryview(producer.request), sent, readers, done)
        stack.callback(done.set)
        deadline = time.monotonic() + TIMEOUT_S
        while min(sent.values()) < BEGUN and time.monotonic() < deadline and not pacing.done():
            time.sleep(PAUSE_S)
        quick.produce(1, count=1)  # meanwhile the broker reads what the producers have sent at once
        delays: list[float] = []
        with meter:
            end = time.perf_counter() + seconds
            while (began := time.perf_counter()) < end or not delays:
                quick.produce(1, count=1)
                if not quick.fetch([0], len(delays) + 1)[0].records:
                    raise OSError("the quick client did not get its record")
                delays.append(1000 * (time.perf_counter() - began))
                time.sleep(PAUSE_S / 10)
        done.set()
        pacing.result()
        topic.check(len(delays) + 1, [quick.value])
    delays.sort()
    figures = {"p50, ms": percentile(delays, 50), "longest, ms": delays[-1]}
    return Work(len(delays), len(delays) * QUICK, 2 * len(delays), figures)
