"""Measures delayed messages: `python -m benchmarks.delay [--rate N] [--seconds N] [--longest SECONDS] [--profile]`.

Another process sends messages of 100 bytes to 4 partitions at a fixed rate. Each has a random delay of up to `--longest` seconds,
so it takes about two hops by default. One worker process moves them, and runs handlers that do nothing. It keeps up with the rate
if the messages are less than a second late. The messages for each second of its processor time show how far the rate can go.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import random
import statistics
import time
from argparse import Namespace
from functools import partial
from typing import Any

import uvloop

from benchmarks.framework import CommandLine, Row, Table, positive, profile, scratch
from tautolog.client.admin.topics import create_topic
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.local.served import Served
from tautolog.worker import Worker
from tautolog.worker.guarantees import GuaranteeName
from tautolog.worker.message import DELIVER_AT

PARTITIONS, KEYS = 4, 1000
COLUMNS = ["messages/s", "per CPU second", "ms late, median", "ms late, 99%"]
LOADS: dict[str, tuple[str, GuaranteeName, int | None]] = {
    "single": ("at least once, single handler", "at-least-once", None),
    "batches": ("at least once, batches of 500", "at-least-once", 500),
    "transactional": ("transactional, batches of 500", "transactional", 500),
    "inbox": ("inbox in SQLite, batches of 500", "inbox", 500),
}


def send(bootstrap: str, topic: str, messages: int, rate: int, longest: float) -> None:
    """Send the messages at this rate."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20, "queue.buffering.max.messages": 0})
    draw, began = random.Random(1), time.time()
    for number in range(messages):
        if not number % 100:
            time.sleep(max(0.0, began + number / rate - time.time()))
        due = b"%d" % ((time.time() + draw.random() * longest) * 1000)
        producer.produce(topic, b"x" * 100, b"%d" % (number % KEYS), headers=[(DELIVER_AT, due)])
    producer.flush()


async def measure(guarantee: GuaranteeName, batch: int | None, bootstrap: str, options: Namespace) -> tuple[float, ...]:
    """Return the figures of `COLUMNS`. The time of the last message's delay does not count for the rate."""
    name, messages = f"bench-{time.time_ns()}", max(2, int(options.rate * options.seconds))
    with connect(Cluster(bootstrap, {})) as link:
        create_topic(link, name, PARTITIONS, None, {})
    arguments = bootstrap, name, messages, options.rate, options.longest
    sender = multiprocessing.get_context("spawn").Process(target=send, args=arguments)
    late: list[float] = []
    began: list[float] = []
    with scratch() as folder:
        worker = Worker(name, bootstrap=bootstrap, store=f"sqlite:///{folder}/worker.sqlite", guarantee=guarantee)

        @worker.on(name, batch=batch, delayed=True)
        async def process(given: Any) -> None:
            now = time.time() * 1000
            late.extend([now - int(one.headers[0][1]) for one in (given if batch else [given])])
            if not began:
                began.append(time.perf_counter())
            if len(late) >= messages:
                began.append(time.perf_counter())
                worker.stop()

        busy = time.process_time()
        await worker.run(lambda _: sender.start())
        busy = time.process_time() - busy
    await asyncio.to_thread(sender.join)
    seconds = max(options.seconds, began[1] - began[0] - options.longest)
    return messages / seconds, messages / busy, statistics.median(late), statistics.quantiles(late, n=100)[-1]


def run(guarantee: GuaranteeName, batch: int | None, bootstrap: str, options: Namespace) -> tuple[float, ...]:
    return uvloop.run(measure(guarantee, batch, bootstrap, options))


def main() -> None:
    parser = CommandLine("benchmarks.delay", __doc__, rounds=1, seconds=20.0)
    parser.add_argument("--rate", type=positive(int), default=5000, help="messages a second (5000)")
    parser.add_argument("--longest", type=positive(float), default=10.0, help="the longest delay in seconds (10)")
    parser.add_profile()
    options = parser.parse_args()
    rows = [Row({name: title}, partial(run, guarantee, batch)) for name, (title, guarantee, batch) in LOADS.items()]
    chosen = parser.choose(rows, options.only)
    with scratch() as folder, Served(folder, {"group.initial.rebalance.delay.ms": 0}) as broker:
        Table(options, COLUMNS).describe(chosen, broker.bootstrap, options)
        for row in chosen if options.profile else ():
            profile(row, partial(row.measure, broker.bootstrap, options))


if __name__ == "__main__":
    main()
