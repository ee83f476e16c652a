"""Measures the goals of tiered storage, with real brokers, librdkafka and SeaweedFS on this machine: `python -m benchmarks.tiered`.

The store has the last core, and the brokers and the client share the others. It needs Linux, `weed` on the PATH and 8 GB of disk.
`--only lasting` needs neither: it uploads to a store that discards the data.
The exit code is 1 if a goal is missed.

A plain topic and a tiered one take turns, both with segments of 16 MiB that are deleted as early as possible. The command measures bursts
of writes, reads of old data, and the time and memory that a broker with a new disk needs to get in sync. Each figure is the median of three
rounds. On a machine with spare cores, only the CPU time of the event loop slows producers, because other threads sign and send the objects.
SeaweedFS cannot keep up with a burst, so most uploads happen after it. Under a sustained load above the store's rate, the broker throttles
the producers.

In `lasting`, one producer writes records of 1,000 bytes to one partition as fast as the broker permits, and the upload backlog must not
grow. Uploads carry a CRC-64 checksum; `--signed` signs each payload, as the broker does on a network without TLS. On a processor without
SHA-256 instructions, signing can double the broker's CPU time.
"""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import statistics
import sys
import time
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from benchmarks.brokers.librdkafka import CHUNK, Consumer, Producer, values
from benchmarks.discarding_s3 import discarding_s3
from benchmarks.framework import positive, scratch
from benchmarks.limits.__main__ import markdown
from benchmarks.limits.client import QUIET, Client, await_true
from benchmarks.limits.machine import processor_s
from support.servers import s3_server
from support.tiered.tiered_topics import ask, partition
from tautolog.core.remote.segments import SEGMENT, EpochStart, RemoteSegment
from tautolog.local.process import resident_mb
from tautolog.local.served import Served
from tautolog.net.disk.directory import CONFIG

MB = 10**6
TURN_BYTES = {100: 200 * MB, 1000: 400 * MB}
"""What a producer writes in one turn, for each size of a record."""
OLD_BYTES = 1000 * MB
REMOTE_BYTES = (150 * MB, 1500 * MB)
LASTING_S = 8
"""The time of one round with a lasting load. The first round does not count, because the backlog grows to its limit there."""
SAMPLES = 8
MET, MISSED = "met", "MISSED"

Rows = Iterator[list[str]]


class Bench:
    def __init__(self, folder: Path, options: argparse.Namespace) -> None:
        self._folder = folder
        self._scale = options.scale
        self._rounds = options.rounds
        self._segment_bytes = max(1 << 20, round((options.segment_mib << 20) * options.scale))

    def _served(self, name: str, brokers: int = 1) -> Served:
        arguments = [*QUIET, "--remote-storage", f"s3://{s3_server.BUCKET}/{name}"]
        return Served(
            self._folder / name, {"log.retention.check.interval.ms": 500}, brokers=brokers, arguments=arguments
        )

    def _create(self, served: Served, topic: str, *, tiered: bool = True) -> None:
        """A plain topic deletes its segments as early as a tiered one."""
        own = ["remote.storage.enable=true", "local.retention.bytes=0"] if tiered else ["retention.bytes=0"]
        ask(
            served,
            "topic",
            "create",
            topic,
            *(f"--config={one}" for one in (*own, f"segment.bytes={self._segment_bytes}")),
        )

    def _write(self, served: Served, topic: str, size: int, total_bytes: int) -> tuple[int, float, float]:
        """Return the number of records, their MB/s, and the MB/s until only the last segment is on the disk."""
        count = max(CHUNK, round(total_bytes * self._scale / size))
        with Producer(served.bootstrap, topic, size, {"acks": "all"}) as producer:
            producer.run(1, CHUNK)
            began = time.perf_counter()
            producer.run(count - 1, 32 * MB // size if size > 100 else 90_000)
            written_s = time.perf_counter() - began
        folders = list(served.data.glob(f"**/{topic}-0*"))
        await_true(lambda: all(len(list(folder.glob("*.log"))) == 1 for folder in folders), "the segments are uploaded")
        return count, count * size / MB / written_s, count * size / MB / (time.perf_counter() - began)

    def producing(self) -> Rows:
        with self._served("producing") as served:
            for size, total_bytes in TURN_BYTES.items():
                speeds: dict[str, list[list[float]]] = {"plain": [], "tiered": []}
                for kind in speeds:
                    self._create(served, f"{kind}-{size}", tiered=kind == "tiered")
                for turn in range(self._rounds):
                    for kind in sorted(speeds, reverse=bool(turn % 2)):
                        used_s = _used_s(served)
                        count, *found = self._write(served, f"{kind}-{size}", size, total_bytes)
                        speeds[kind].append([*found, *(1e9 * one / count / size for one in _used_s(served, used_s))])
                (plain, _, plain_ms, plain_loop_ms), (tiered, uploads, tiered_ms, tiered_loop_ms) = (
                    map(statistics.median, zip(*speeds[kind], strict=True)) for kind in speeds
                )
                figure = (
                    f"{tiered:.0f} MB/s, which is {tiered / plain:.0%}; {uploads:.0f} MB/s until all is uploaded; "
                    f"{tiered_ms:.1f} ms of the broker's processor time for each MB instead of {plain_ms:.1f} ms, "
                    f"and in its event loop {tiered_loop_ms:.1f} ms instead of {plain_loop_ms:.1f} ms"
                )
                yield _row(
                    f"producing records of {size} bytes", figure, "90% of a plain topic", met=tiered >= 0.9 * plain
                )

    def lasting(self) -> Rows:
        """A producer writes as fast as the broker permits. The rate is that at which the records reach the store."""
        with self._served("lasting") as served:
            self._create(served, "events")
            backlogs: list[float] = []
            marks = []
            with Producer(served.bootstrap, "events", 1000, {"acks": "all"}) as producer:
                for _ in range(self._rounds + 1):
                    sizes = []
                    for _ in range(SAMPLES):
                        producer.run(sys.maxsize, 32_000, LASTING_S * self._scale / SAMPLES)
                        row = partition(served)
                        sizes.append(producer.sent * 1000 - (row["remote_bytes"] or 0) / 1.01)  # 1 % are headers
                    backlogs.append(max(*sizes, 0) / MB)
                    marks.append((time.perf_counter(), row["remote_bytes"] or 0, *_used_s(served)))
        seconds, size, used_s, loop_s = (last - first for first, last in zip(marks[0], marks[-1], strict=True))
        speed, each = size / MB / seconds, 1000 * MB / max(size, 1)
        figure = f"{speed:.0f} MB/s; {used_s * each:.1f} ms of the broker's processor time for each MB, {loop_s * each:.1f} ms in its event loop"
        yield _row(f"uploading for {seconds:.0f} s to a store that discards", figure, "200 MB/s", met=speed >= 200)
        is_flat = max(backlogs[1:]) <= backlogs[0] + 0.02 * size / MB + 2 * self._segment_bytes / MB
        figure = ", ".join(f"{one:.0f}" for one in backlogs) + " MB"
        yield _row("the most that is not uploaded, in each round", figure, "flat", met=is_flat)

    def reading(self) -> Rows:
        with self._served("reading") as served:
            self._create(served, "old")
            count, speeds, shares = self._write(served, "old", 1000, OLD_BYTES)[0], [], []
            for _ in range(self._rounds):
                served.restart()  # it forgets its cache
                with Consumer(served.bootstrap, "old", {}) as consumer:
                    began, used_s = time.perf_counter(), _used_s(served)
                    consumer.start(0)
                    if consumer.receive() != (0, values(1000)[0]):
                        raise OSError("the first record is not the one that was sent")
                    consumer.skip(count - 1)
                    seconds = time.perf_counter() - began
                speeds.append(count * 1000 / MB / seconds)
                shares.append([one / seconds for one in _used_s(served, used_s)])
        speed, share, loop_share = map(statistics.median, (speeds, *zip(*shares, strict=True)))
        figure = f"{speed:.0f} MB/s; the broker uses {share:.0%} of a core, its event loop {loop_share:.0%}"
        yield _row(f"reading {count // 1000} MB of old data", figure, "150 MB/s", met=speed >= 150)

    def replacing(self) -> Rows:
        seconds, memory, remote, written = [], [], [], 0
        with self._served("replacing", 3) as served:
            self._create(served, "events")
            leader = partition(served)["leader"]
            for total_bytes in REMOTE_BYTES:
                self._write(served, "events", 1000, total_bytes - written)
                written = total_bytes
                remote.append(partition(served)["remote_bytes"] / MB)
                seconds.append(statistics.median(_replace(served, leader) for _ in range(self._rounds)))
                memory.append(resident_mb(served.pid_of(leader % 3 + 1)))
        sizes = f"with {remote[0]:.0f} MB and {remote[1]:.0f} MB in the store"
        figure = f"{seconds[0]:.1f} s and {seconds[1]:.1f} s"
        yield _row(
            f"a broker with a new disk is in sync, {sizes}",
            figure,
            "at most 50% more",
            met=seconds[1] < 1.5 * seconds[0],
        )
        figure = f"{memory[0]:.0f} MB and {memory[1]:.0f} MB; {_entry_bytes()} bytes for each segment"
        yield _row(f"memory of that broker, {sizes}", figure, "at most 20% more", met=memory[1] < 1.2 * memory[0])


def _used_s(served: Served, before: tuple[float, float] = (0, 0)) -> tuple[float, float]:
    """The processor time of the broker since `before`, and that of the thread of its event loop."""
    return processor_s(served.pid) - before[0], processor_s(served.pid, main_thread=True) - before[1]


def _replace(served: Served, leader: int) -> float:
    """Give a follower an empty disk, and return the seconds from its start until it is in sync."""
    number = leader % 3 + 1
    with Client(served, "events") as client:
        client.via = leader
        served.kill(number)
        await_true(lambda: not client.in_sync(), "the broker has left the in-sync replicas")
        folder = served.data / str(number)
        config = (folder / CONFIG).read_bytes()
        shutil.rmtree(folder)
        folder.mkdir()
        (folder / CONFIG).write_bytes(config)
        began = time.perf_counter()
        served.restart(number)
        await_true(client.in_sync, "the broker is in sync")
        return time.perf_counter() - began


def _entry_bytes() -> int:
    """The memory of one decoded entry in the metadata."""
    big = 2**40
    encoded = SEGMENT.encode(RemoteSegment(big, big, 7, bytes(16), big, 9, 999, 999, big, big, [EpochStart(7, big)]))
    tracemalloc.start()
    entries = [SEGMENT.decode(encoded) for _ in range(1000)]
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return size // len(entries)


def _row(load: str, figure: str, goal: str, *, met: bool) -> list[str]:
    return [load, figure, goal, MET if met else MISSED]


@contextmanager
def _store(folder: Path, *, discards: bool) -> Iterator[None]:
    """Start a store on the last core, and point the brokers at it. One that discards needs little, so they may use its core, too."""
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, cores[-1:])
    with ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, cores)
        port = (
            stack.enter_context(discarding_s3()) if discards else stack.enter_context(s3_server.S3Server(folder)).port
        )
        os.sched_setaffinity(0, cores if discards else cores[:-1] or cores)
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(s3_server.environment(port))
        yield


def _rows(folder: Path, options: argparse.Namespace) -> Rows:
    yield ["load", "figure", "goal", "verdict"]
    bench = Bench(folder, options)
    for discards, parts in itertools.groupby(options.only, lambda part: part == "lasting"):
        with _store(folder / "store", discards=discards):
            if options.signed:
                os.environ["AWS_UNSIGNED_PAYLOAD"] = "false"
            for part in parts:
                yield from getattr(bench, part)()


def main() -> int:
    parts = ("lasting", "producing", "reading", "replacing")
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tiered", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, help="these parts")
    parser.add_argument("--scale", type=positive(float), default=1.0, metavar="FACTOR", help="multiplies all sizes")
    parser.add_argument("--rounds", type=positive(int), default=3, help="rounds of each figure (%(default)s)")
    parser.add_argument("--segment-mib", type=positive(int), default=16, help="size of a segment (%(default)s)")
    parser.add_argument("--signed", action="store_true", help="sign the bytes of each upload, as without TLS")
    options = parser.parse_args()
    if set(options.only) != {"lasting"} and s3_server.find() is None:
        raise SystemExit(s3_server.MISSING)
    missed = False
    with scratch() as folder:
        for line in markdown(_rows(folder, options)):
            print(line, flush=True)
            missed |= MISSED in line
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
