"""The start of one broker after `kill -9`. It is killed right after the last acknowledgement of a load at full speed."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.limits.client import QUIET, Client, batch_of
from benchmarks.limits.machine import bytes_read, processor_s
from tautolog.local.served import Served

WRITTEN = 4 * 10**9
LOADS = (1, 1000), (100, 16), (1000, 16)
"""The number of partitions, and of the records of 1 KB in a batch."""
REQUEST_RECORDS = 1000


def rows(folder: Path, scale: float) -> Iterator[list[str]]:
    yield ["partitions", "batches", "written", "read at startup", "startup time"]
    for partitions, records in LOADS:
        yield _measure(folder / "broker", max(1, round(partitions * min(1, 10 * scale))), records, WRITTEN * scale)
        shutil.rmtree(folder / "broker")


def _measure(folder: Path, partitions: int, records: int, size: float) -> list[str]:
    batch = batch_of(records, 1000)
    together = min(partitions, REQUEST_RECORDS // records)
    ends = [0] * partitions
    with Served(folder, arguments=QUIET) as served, Client(served, "busy") as client:
        client.create(partitions)
        began, count = time.monotonic(), 0
        while count * len(batch) < size:
            indexes = [number % partitions for number in range(count, count + together)]
            client.write(indexes, batch)
            count += together
            for index in indexes:
                ends[index] += records
        written = f"{count * len(batch) / 1e9:.1f} GB in {time.monotonic() - began:.0f} s"
        served.kill()
        client.close()

        began = time.monotonic()
        served.start()
        if client.end_offsets(partitions) != ends:
            raise AssertionError("the broker has lost acknowledged records")
        start = f"{time.monotonic() - began:.1f} s ({processor_s(served.pid):.1f} s)"
        read = f"{bytes_read(served.pid) / 1e6:,.0f} MB"
        served.kill()
    return [f"{partitions:,}", f"{records:,} KB", written, read, start]
