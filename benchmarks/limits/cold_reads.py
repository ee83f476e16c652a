"""Consumers read logs that are not in the page cache, while a producer writes to the same broker.

A log that is larger than the memory would take minutes to write. Its old part is on the disk only, so this drops the pages of a smaller
log instead. The table has the bytes that really came from the disk. In its last row, the broker runs on the disk of `slow_disk`.
"""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from benchmarks.limits import slow_disk
from benchmarks.limits.client import QUIET, Client, batch_of
from benchmarks.limits.machine import bytes_read, drop_pages
from tautolog.local.process import Fork
from tautolog.local.served import Served

STORED = 10**9
PARTITIONS = 8
RECORDS = 16
"""Records of 1 KB in a batch."""
ALONE = 1000
SLOW_BYTES = 5 << 20
"""What each consumer reads from the slow disk."""


def rows(folder: Path, scale: float) -> Iterator[list[str]]:
    yield ["consumers", "read", "from the disk", "producer: median", "99th percentile", "longest"]
    batch = batch_of(RECORDS, 1000)
    batches = max(1, round(STORED * scale / PARTITIONS / len(batch)))
    with Served(folder, arguments=QUIET) as served, Client(served, "old") as old, Client(served, "new") as producer:
        old.create(PARTITIONS)
        producer.create(1)
        for _ in range(batches):
            old.write(range(PARTITIONS), batch)
        drop_pages(served.data)
        yield ["none", "", "", *_latencies(producer.latencies_ms(lambda count: count < ALONE * min(scale, 1)))]
        for title, consumers, cold in [
            ("1, after the drop", 1, True),
            ("1, once more", 1, False),
            (f"{PARTITIONS}, after the drop", PARTITIONS, True),
            (f"{PARTITIONS}, once more", PARTITIONS, False),
        ]:
            if cold:
                drop_pages(served.data)
            before, began = bytes_read(served.pid, from_disk=True), time.monotonic()
            times = _beside_consumers(served, producer, consumers, batches, len(batch))
            speed = PARTITIONS * batches * len(batch) / (time.monotonic() - began)
            from_disk = bytes_read(served.pid, from_disk=True) - before
            yield [title, f"{speed / 1e6:,.0f} MB/s", f"{from_disk / 1e9:.1f} GB", *_latencies(times)]
    yield _on_slow_disk(folder, min(batches, SLOW_BYTES // len(batch)), len(batch))


def _on_slow_disk(folder: Path, batches: int, batch_size: int) -> list[str]:
    switch = folder / "slow"
    program = sys.executable, "-P", slow_disk.__file__, str(switch)
    with Served(folder, arguments=QUIET, program=program) as served, Client(served, "new") as producer:
        producer.write_to_all(1, batch_of(1, 100))
        switch.touch()
        began = time.monotonic()
        times = _beside_consumers(served, producer, PARTITIONS, batches, batch_size)
        speed = PARTITIONS * batches * batch_size / (time.monotonic() - began)
        switch.unlink()
    return [f"{PARTITIONS}, each read takes {slow_disk.READ_S} s", f"{speed / 1e6:,.0f} MB/s", "", *_latencies(times)]


def _beside_consumers(served: Served, producer: Client, count: int, batches: int, batch_size: int) -> list[float]:
    """Return the latencies of the producer while `count` processes read all partitions."""

    def consume(indexes: range) -> None:
        with Client(served, "old") as consumer:
            for index in indexes:
                done = 0
                while done < batches:
                    more = len(consumer.read(index, done * RECORDS)) // batch_size
                    if not more:
                        raise AssertionError(f"partition {index} ends after {done} of {batches} batches")
                    done += more

    forks = [Fork(partial(consume, range(first, PARTITIONS, count)), signal.SIGKILL) for first in range(count)]
    times = producer.latencies_ms(lambda sent: not sent or not all(fork.ended() for fork in forks))
    if any([fork.wait() for fork in forks]):  # noqa: C419  # each one must close its pipe
        raise AssertionError("a consumer has failed")
    return times


def _latencies(times: list[float]) -> list[str]:
    return [f"{times[at]:.1f} ms" for at in (len(times) // 2, len(times) * 99 // 100, -1)]
