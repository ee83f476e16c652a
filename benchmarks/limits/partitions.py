"""Many partitions on three brokers, which are real processes. Each broker has a replica of each partition."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.limits.client import QUIET, Client, await_true, batch_of
from benchmarks.limits.machine import processor_s
from tautolog.local.process import resident_mb
from tautolog.local.served import Served

SIZES = 1000, 10_000
IDLE_S = 10
SETTLE_S = 3
LATENCIES = 1000
NUMBERS = 1, 2, 3


def rows(folder: Path, scale: float) -> Iterator[list[str]]:
    sizes = [max(3, round(size * scale)) for size in SIZES]
    yield ["", *(f"{size:,} partitions" for size in sizes)]
    columns = [_measure(folder / str(number), size, min(scale, 1)) for number, size in enumerate(sizes)]
    for title in columns[0]:
        yield [title, *(column[title] for column in columns)]


def _measure(folder: Path, size: int, patience: float) -> dict[str, str]:
    figures: dict[str, str] = {}
    batch = batch_of(1, 100)
    served = Served(folder, {"min.insync.replicas": 2}, brokers=3, arguments=QUIET)
    running = set(NUMBERS)

    def spent() -> dict[int, float]:
        return {pid: processor_s(pid) for pid in map(served.pid_of, running)}

    @contextmanager
    def timed(title: str) -> Iterator[None]:
        before, began = spent(), time.monotonic()
        yield
        took = time.monotonic() - began
        work = sum(seconds - before.get(pid, 0) for pid, seconds in spent().items())
        figures[title] = f"{took:.1f} s ({work:.1f} s)"

    with served, Client(served, "wide") as client:
        with timed("create the topic, and write to each partition"):
            client.create(size)
            client.write_to_all(size, batch)
        _await_rest(served, SETTLE_S * patience)

        before = sum(spent().values())
        time.sleep(IDLE_S * patience)
        share = (sum(spent().values()) - before) / len(NUMBERS) / (IDLE_S * patience)
        figures["CPU time of an idle broker"] = f"{100 * share:.1f} % of a core"
        times = client.latencies_ms(lambda count: count < LATENCIES * patience, client.partitions()[0].leader_id)
        figures["one record at a time: median, 99th percentile"] = (
            f"{times[len(times) // 2]:.1f} ms, {times[len(times) * 99 // 100]:.1f} ms"
        )
        figures["memory of the largest broker"] = f"{max(resident_mb(served.pid_of(n)) for n in NUMBERS):.0f} MB"

        killed = client.controller()
        running.remove(killed)
        client.via = min(running)
        with timed("`kill -9` of the active controller, and write to each partition"):
            served.kill(killed)
            client.write_to_all(size, batch)
        with timed("start that broker, until all its replicas are in sync"):
            served.restart(killed)
            running.add(killed)
            await_true(client.in_sync, "all replicas are in sync")

        for number in NUMBERS:
            served.kill(number)
        running.clear()
        client.close()
        with timed("start all brokers after `kill -9`, and write to each partition"):
            served.restart(*NUMBERS)
            running.update(NUMBERS)
            client.write_to_all(size, batch)
        for number in NUMBERS:  # a clean stop would sync files that are deleted next
            served.kill(number)
    return figures


def _await_rest(served: Served, seconds: float) -> None:
    """Wait until the brokers have synced their new files: each uses less than a tenth of a core."""

    def rests() -> bool:
        before = [processor_s(served.pid_of(number)) for number in NUMBERS]
        time.sleep(max(seconds, 0.5))
        after = [processor_s(served.pid_of(number)) for number in NUMBERS]
        return all(now - then < max(seconds, 0.5) / 10 for then, now in zip(before, after, strict=True))

    os.sync()  # a broker that waits for a slow disk looks idle, too
    await_true(rests, "the brokers are idle")
