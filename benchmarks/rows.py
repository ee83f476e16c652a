"""The rows of `python -m benchmarks`. Each row is one load, which is the same for every broker with Kafka's protocol.

Each load has its own topic, which is deleted afterwards. `seconds` is the length of the load. Topics that are only read
are filled once for each broker.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable
from typing import Any

from benchmarks import librdkafka, raw
from benchmarks.framework import Row
from tautolog.experiments.systems.kafka import KafkaSystem
from tautolog.experiments.systems.system import System

_names = itertools.count(1)


def _topic(peer: System) -> str:
    name = f"bench-{next(_names)}"
    raw.create_topic(peer.bootstrap, name)
    return name


def _produce(
    size: int, batch: int, unit: float, in_flight: str = "1000000", linger: str = "5"
) -> Callable[[System, float], float]:
    settings = {
        "acks": "1",
        "batch.size": str(batch),
        "batch.num.messages": "1" if batch == 1 else "100000",
        "message.max.bytes": "1048588",
        "linger.ms": linger,
        "max.in.flight.requests.per.connection": in_flight,
    }
    ahead = 20_000 if batch == 1 else max(20_000, 32 * batch // size)

    def measure(peer: System, seconds: float) -> float:
        if not isinstance(peer, KafkaSystem):
            return _direct(size, batch, unit)(peer, seconds)
        topic = _topic(peer)
        sent, took = librdkafka.produce(
            peer.bootstrap, topic, size=size, seconds=seconds, ahead=ahead, settings=settings
        )
        raw.delete_topic(peer.bootstrap, topic)
        return sent / took * unit

    return measure


def _direct(size: int, batch: int, unit: float) -> Callable[[System, float], float]:
    """Produce prepared bytes over one socket."""
    together = max(1, batch // size)

    def measure(peer: System, seconds: float) -> float:
        with peer.connect(f"bench-{next(_names)}", size, together) as client:
            sent, took = client.produce(max(4, min(100, 512 // together)), seconds=seconds)
            client.delete()
        return sent / took * unit

    return measure


def _latency(peer: System, seconds: float) -> tuple[float, float]:
    with peer.connect(f"bench-{next(_names)}") as client:
        percentiles = raw.latency(client, int(2000 * seconds))
        client.delete()
    return percentiles


_filled: dict[tuple[str, int], tuple[str, int]] = {}
_FILL = {1000: 300_000, 100: 1_500_000}
"""Records of a topic that is read, for each second of the load."""


def _consume(size: int, unit: float) -> Callable[[System, float], float | None]:
    def measure(peer: System, seconds: float) -> float | None:
        if not isinstance(peer, KafkaSystem):
            return None
        found = _filled.get((peer.bootstrap, size))
        if found is None:
            count = max(1000, int(_FILL[size] * seconds))
            found = _filled[peer.bootstrap, size] = _topic(peer), count
            settings = {"batch.size": "1000000", "batch.num.messages": "100000", "linger.ms": "5"}
            librdkafka.produce(
                peer.bootstrap, found[0], size=size, seconds=0, ahead=100_000, settings=settings, count=count
            )
        topic, count = found
        took = librdkafka.consume(peer.bootstrap, topic, count=count, settings={"fetch.wait.max.ms": "10"})
        return count / took * unit

    return measure


def fill(bootstrap: str) -> None:
    """Write a hundred thousand records of 1 KB."""
    raw.create_topic(bootstrap, "filled")
    librdkafka.produce(bootstrap, "filled", size=1000, seconds=0, ahead=100_000, settings={}, count=100_000)


def _aiokafka(peer: System, seconds: float) -> float | None:
    if not isinstance(peer, KafkaSystem):
        return None
    topic = _topic(peer)
    rate = asyncio.run(_aiokafka_load(peer.bootstrap, topic, seconds))
    raw.delete_topic(peer.bootstrap, topic)
    return rate / 1000


async def _aiokafka_load(bootstrap: str, topic: str, seconds: float) -> float:
    """Send batches of 100-byte records. Most of the time is spent in the event loop of the client."""
    from aiokafka import AIOKafkaProducer

    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, acks="all", max_batch_size=131_072)
    await producer.start()
    value = bytes(100)
    done = 0
    try:
        began = time.perf_counter()
        waiting: set[Any] = set()
        while time.perf_counter() - began < seconds:
            batch = producer.create_batch()
            count = 0
            while batch.append(key=None, value=value, timestamp=None) is not None:
                count += 1
            batch.close()
            waiting.add(await producer.send_batch(batch, topic, partition=0))
            done += count
            if len(waiting) >= 5:
                _, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.gather(*waiting)
        return done / (time.perf_counter() - began)
    finally:
        await producer.stop()


ROWS = [
    Row({"produce-1mb": "produce 1 KB records in 1 MB batches, acks=1, MB/s"}, _produce(1000, 1_000_000, 1e-3)),
    Row({"produce-16kb": "produce 1 KB records in 16 KB batches, MB/s"}, _produce(1000, 16_384, 1e-3)),
    Row({"produce-100b": "produce 100 B records, 256 KB batches, M records/s"}, _produce(100, 262_144, 1e-6)),
    Row(
        {"single": "one record a request, 100 in flight, acks=1, k requests/s"},
        _produce(100, 1, 1e-3, in_flight="100", linger="0"),
    ),
    Row({"single-raw": "the same from one raw socket, k requests/s"}, _direct(100, 1, 1e-3)),
    Row(
        {"latency-p50": "one at a time, acks=all, p50, ms", "latency-p99": "one at a time, acks=all, p99, ms"}, _latency
    ),
    Row({"consume-1kb": "consume 1 KB records, MB/s"}, _consume(1000, 1e-3)),
    Row({"consume-100b": "consume 100 B records, M records/s"}, _consume(100, 1e-6)),
    Row({"aiokafka": "aiokafka, acks=all, k records/s"}, _aiokafka),
]
