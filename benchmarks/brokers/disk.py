"""What the disk does without a broker: the time of a sync, and the rate of a bare loop that writes and syncs."""

from __future__ import annotations

import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from benchmarks.brokers.loads import MAX_BYTES
from tautolog.common.durable import full_sync
from tautolog.experiments.systems.harness import Meter, Turn, Work

BATCH_BYTES = 1_000_000
SYNCS = 100


def sync_ms(folder: Path) -> float:
    """Return the median time to append a small record to a file, and to sync it."""
    times = []
    with tempfile.NamedTemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(bytes(100))
            full_sync(file.fileno())
            times.append(1000 * (time.perf_counter() - began))
    return statistics.median(times)


class BareLoop:
    """Takes the turns of a server. It appends 1 MB to a file and syncs it, once for each of `count` replicas."""

    compiles = False

    def __init__(self, folder: Path, count: int) -> None:
        self.folder = folder
        self._count = count

    def pids(self) -> list[int]:
        return []

    @contextmanager
    def load(self, record_bytes: int) -> Iterator[Turn]:
        """Its work counts as records of this size."""
        batch = os.urandom(BATCH_BYTES)

        def turn(seconds: float, meter: Meter) -> Work:
            with ExitStack() as stack:
                files = [
                    stack.enter_context(tempfile.NamedTemporaryFile(dir=self.folder, buffering=0))
                    for _ in range(self._count)
                ]
                written = 0
                with meter:
                    end = time.perf_counter() + seconds
                    while not written or (time.perf_counter() < end and written * self._count < MAX_BYTES):
                        for file in files:
                            file.write(batch)
                            full_sync(file.fileno())
                        written += BATCH_BYTES
            return Work(written // record_bytes, written)

        self.folder.mkdir(parents=True, exist_ok=True)
        yield turn
