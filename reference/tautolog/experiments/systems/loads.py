"""The loads that all message queues get: one connection that sends prepared bytes (`client`)."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final, Protocol

from tautolog.experiments.systems.client import Client
from tautolog.experiments.systems.harness import Meter, Turn, Work, without_preparation

MAX_BYTES: Final = 500_000_000
"""A turn ends early when it has written so much, because Redis keeps all of it in memory."""
STORED: Final = 64_000
"""Messages of 1 KB in the queue that is read again and again."""
BATCH: Final = 16

_numbers = itertools.count(1)


class Queues(Protocol):
    """A server on which a client can create a queue."""

    def connect(self, queue: str, size: int = 100, together: int = 1) -> Client:
        """A client with a new queue."""


def percentile(ordered: Sequence[float], percent: float) -> float:
    """Return the value that `percent` of the sorted values lie below.

    >>> percentile(range(1000), 50), percentile(range(1000), 99.9), percentile([7], 99)
    (500, 999, 7)
    """
    return ordered[min(len(ordered) - 1, round(len(ordered) * percent / 100))]


@contextmanager
def _new_queue(server: Queues, size: int, together: int = 1) -> Iterator[Client]:
    with server.connect(f"queue-{next(_numbers)}", size, together) as client:
        yield client
        client.delete()  # not after an error, because then answers to the load may still be under way


def _write(server: Queues, seconds: float, meter: Meter, *, size: int, together: int, ahead: int) -> Work:
    with _new_queue(server, size, together) as client:
        with meter:
            count, _ = client.produce(ahead, count=MAX_BYTES // size, seconds=seconds)
        client.check_stored(count)
    return Work(count, count * size, count // client.in_request)


def _one_at_a_time(server: Queues, seconds: float, meter: Meter) -> Work:
    with _new_queue(server, 100) as client:
        times: list[float] = []
        with meter:
            end = time.perf_counter() + seconds
            while not times or time.perf_counter() < end:
                times.append(client.produce(1, count=1)[1] * 1e6)
        client.check_stored(len(times))
    times.sort()
    figures = {"p50, µs": percentile(times, 50), "p99, µs": percentile(times, 99)}
    return Work(len(times), 100 * len(times), len(times), figures)


@contextmanager
def read(server: Queues) -> Iterator[Turn]:
    """Fill a queue once. Each turn reads it from its begin, as often as the time allows."""

    def turn(seconds: float, meter: Meter) -> Work:
        count = 0
        with meter:
            end = time.perf_counter() + seconds
            while not count or time.perf_counter() < end:
                client.read(stored)
                count += stored
        return Work(count, 1000 * count)

    with _new_queue(server, 1000, BATCH) as client:
        stored, _ = client.produce(32, count=STORED)
        yield turn


requests: Final = without_preparation(partial(_write, size=100, together=1, ahead=100))
write: Final = without_preparation(partial(_write, size=1000, together=BATCH, ahead=32))
latency: Final = without_preparation(_one_at_a_time)
