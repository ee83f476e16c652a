"""Measures the cost of `serve --metrics`: `python -m benchmarks.metrics [--starts N]`. It needs Linux.

A broker uses one core, so its CPU time for a request limits its throughput. Brokers with and without metrics get the same short loads
in turn. A figure is the median ratio of their CPU times. A second broker without metrics shows the noise. Processes of the same program
differ a little, so the brokers are started several times.
"""

from __future__ import annotations

import argparse
import random
import statistics
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from tautolog.experiments.systems.kafka import Tautolog

LOADS = {  # the size of a record, records in a batch, requests in flight, requests in one turn
    "produce, 256 KB batches": (1000, 256, 4, 12),
    "produce, 16 KB batches": (100, 160, 4, 60),
    "one record a request, one at a time": (100, 1, 1, 100),
    "one record a request, 100 in flight": (100, 1, 100, 400),
}
TURNS = 30


class WithMetrics(Tautolog):
    def _command(self) -> list[str]:
        return [*super()._command(), "--metrics", "127.0.0.1:0"]


def cpu_ns(broker: Tautolog) -> int:
    """The CPU time of all threads. Linux makes the id of this clock from the process id: see clock_getcpuclockid(3)."""
    while Path(f"/proc/{broker.process.pid}/stat").read_text("ascii").rpartition(") ")[2][0] == "R":
        time.sleep(0.001)  # the clock is exact only while the process waits
    return time.clock_gettime_ns(~broker.process.pid << 3 | 2)


def measure(brokers: list[Tautolog], times: dict[str, list[list[float]]]) -> None:
    for number, (title, (size, together, ahead, requests)) in enumerate(LOADS.items()):
        with ExitStack() as stack:
            clients = [stack.enter_context(broker.connect(f"load-{number}", size, together)) for broker in brokers]
            for client in clients:
                client.produce(ahead, count=200 * together)  # a broker samples requests only after some time
            for _ in range(TURNS):
                turn = [0.0] * len(brokers)
                for index in random.sample(range(len(brokers)), len(brokers)):
                    before = cpu_ns(brokers[index])
                    clients[index].produce(ahead, count=requests * together)
                    turn[index] = (cpu_ns(brokers[index]) - before) / requests
                times[title].append(turn)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.metrics", description=__doc__)
    parser.add_argument("--starts", type=int, default=6, help="how often the brokers are started (default 6)")
    times = defaultdict(list)
    for _ in range(parser.parse_args().starts):
        with tempfile.TemporaryDirectory(prefix="tautolog-bench-") as folder, ExitStack() as stack:
            kinds = enumerate((Tautolog, WithMetrics, Tautolog))
            measure([stack.enter_context(kind(Path(folder, str(number)))) for number, kind in kinds], times)
    print(f"{'':38}{'µs a request':>14}{'with metrics':>14}{'noise':>8}")
    for title, turns in times.items():
        cost = statistics.median(2 * metered / (plain + other) for plain, metered, other in turns) - 1
        noise = statistics.median(other / plain for plain, _, other in turns) - 1
        print(f"{title:38}{statistics.median(turn[0] for turn in turns) / 1000:14.1f}{cost:+14.1%}{noise:+8.1%}")


if __name__ == "__main__":
    main()
