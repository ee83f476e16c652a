"""Measures the cost of `serve --metrics`: `python -m benchmarks.metrics [--starts N]`. It needs Linux.

A broker uses one core, so its CPU time for a request limits its throughput. Brokers with and without metrics get the same short loads
in turn. A figure is the median ratio of their CPU times. A second broker without metrics shows the noise. Processes of the same program
differ a little, so the brokers are started several times.

`--slow-request-ms` costs more than metrics alone, because the broker then times every request instead of a sample.
"""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benchmarks.framework import CommandLine, Row, Table, positive, scratch
from tautolog.experiments.systems.kafka import KafkaClient
from tautolog.local.served import Served

LOADS = {  # the title, the size of a record, records in a batch, requests in flight, requests in one turn
    "large": ("produce, 256 KB batches", 1000, 256, 4, 12),
    "small": ("produce, 16 KB batches", 100, 160, 4, 60),
    "single": ("one record a request, one at a time", 100, 1, 1, 100),
    "pipelined": ("one record a request, 100 in flight", 100, 1, 100, 400),
}
COLUMNS = ("µs a request", "with metrics, % more", "noise, %")


def cpu_ns(broker: Served) -> int:
    """The CPU time of all threads. Linux makes the id of this clock from the process id: see clock_getcpuclockid(3)."""
    while Path(f"/proc/{broker.pid}/stat").read_text("ascii").rpartition(") ")[2][0] == "R":
        time.sleep(0.001)  # the clock is exact only while the process waits
    return time.clock_gettime_ns(~broker.pid << 3 | 2)


def measure(name: str, brokers: list[Served], rounds: int) -> Iterator[tuple[float, float, float]]:
    """Yield the figures of each round. The second of the three brokers has metrics."""
    _, size, together, ahead, requests = LOADS[name]
    with ExitStack() as stack:
        clients = [stack.enter_context(KafkaClient(broker.port, name, size, together)) for broker in brokers]
        for client in clients:
            client.produce(ahead, count=200 * together)  # a broker samples requests only after some time
        for _ in range(rounds):
            times = [0.0] * len(brokers)
            for index in random.sample(range(len(brokers)), len(brokers)):
                before = cpu_ns(brokers[index])
                clients[index].produce(ahead, count=requests * together)
                times[index] = (cpu_ns(brokers[index]) - before) / requests
            plain, metered, other = times
            yield plain / 1000, 100 * (2 * metered / (plain + other) - 1), 100 * (other / plain - 1)


def main() -> None:
    parser = CommandLine("benchmarks.metrics", __doc__, rounds=30)
    parser.add_argument("--starts", type=positive(int), default=6, help="how often the brokers are started (6)")
    options = parser.parse_args()
    rows = parser.choose([Row({name: load[0]}, partial(measure, name)) for name, load in LOADS.items()], options.only)
    table = Table(options, COLUMNS)
    figures = [[] for _ in rows]
    for _ in range(options.starts):
        with scratch() as folder, ExitStack() as stack:
            brokers = [
                stack.enter_context(Served(folder / str(n), fsync="never", arguments=("--log-level", "warning", *more)))
                for n, more in enumerate([(), ("--metrics", "127.0.0.1:0"), ()])
            ]
            for row, found in zip(rows, figures, strict=True):
                found.extend(row.measure(brokers, options.rounds))
    for row, found in zip(rows, figures, strict=True):
        ((name, title),) = row.titles.items()
        table.add(name, title, dict(zip(COLUMNS, zip(*found, strict=True), strict=True)))


if __name__ == "__main__":
    main()
