"""Measures a handler that reads a record and sends one: `python -m benchmarks.sending [--messages N] [--profile]`.

The messages have 100 bytes and different keys. Both topics have 4 partitions. All programs have their default settings,
and commit a message only after Kafka has acknowledged its record. So FastStream has `AckPolicy.ACK`, and the plain loop
flushes its producer after each poll of up to 500 messages. FastStream gets fewer messages, because it is slower.

The broker does not sync. In the rows with 20 ms, a proxy holds back each acknowledgement for that long, as a cluster in
other zones would. The proxy is a thread of this process, so these rows include its CPU time.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from benchmarks.framework import CommandLine, Row, Table, positive, profile, scratch
from benchmarks.worker import PARTITIONS, Speed, Watch, create
from tautolog.local.ports import reserve
from tautolog.local.proxy import Proxy, Tap
from tautolog.local.served import Served
from tautolog.protocol.messages import api_keys
from tautolog.worker import Message, Worker

WRITE_MS = (0, 20)
POLL_MESSAGES = 500
ORDER = b"x" * 100


class SlowWrites(Tap):
    """Lets no response pass until `seconds` after the last Produce request of its connection."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._due = 0.0

    async def request(self, data: bytes) -> bytes:
        if data[4:6] == api_keys.PRODUCE.to_bytes(2):
            self._due = time.monotonic() + self._seconds
        return data

    async def answer(self, data: bytes) -> bytes:
        await asyncio.sleep(self._due - time.monotonic())
        return data


def plain_loop(bootstrap: str, group: str, messages: int) -> Speed:
    """Measure confluent-kafka alone."""
    from confluent_kafka import Consumer, Producer

    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    producer.produce("invoices", ORDER)  # it needs up to a second for its id
    producer.flush()
    consumer.subscribe(["orders"])
    watch = Watch(messages)
    while watch.left > 0:
        if orders := consumer.consume(min(POLL_MESSAGES, watch.left), 0.1):
            watch.count(len(orders))
            for order in orders:
                producer.produce("invoices", order.value(), order.key())
            producer.flush()
            for order in orders:
                consumer.store_offsets(order)
    speed = watch.speed()
    consumer.close()
    return speed


def ours(bootstrap: str, group: str, messages: int) -> Speed:
    """Measure a worker with SQLite."""
    with tempfile.TemporaryDirectory() as folder:
        worker = Worker(group, bootstrap=bootstrap, store=f"sqlite:///{folder}/worker.sqlite")
        watch = Watch(messages)

        @worker.on("orders")
        async def bill(order: Message) -> None:
            await worker.send("invoices", order.value, key=order.key)
            if watch.count(1):
                worker.stop()

        asyncio.run(worker.run(lambda _: None))  # it ends when everything is acknowledged and committed
        return watch.speed()


def faststream(bootstrap: str, group: str, messages: int) -> Speed:
    """Measure FastStream, which waits for each acknowledgement, and commits after each message."""
    from faststream import AckPolicy
    from faststream.kafka import KafkaBroker

    async def measure() -> Speed:
        broker = KafkaBroker(bootstrap, logger=None, enable_idempotence=True)
        watch = Watch(max(1, messages // 200))
        done = asyncio.Event()

        @broker.subscriber("orders", group_id=group, auto_offset_reset="earliest", ack_policy=AckPolicy.ACK)
        async def bill(order: bytes) -> None:
            watch.count(0)
            await broker.publish(order, "invoices", key=b"%d" % watch.left)
            if watch.count(1):
                done.set()

        await broker.start()
        await done.wait()
        speed = watch.speed()
        await broker.stop()
        return speed

    return asyncio.run(measure())


def run(program: Callable[[str, str, int], Speed], write_ms: int, brokers: dict[int, str], messages: int) -> Speed:
    """Read the messages with a new group."""
    return program(brokers[write_ms], f"bench-{time.time_ns()}", messages)


def rows() -> list[Row]:
    programs = {("loop", "a plain loop with confluent-kafka"): plain_loop, ("worker", "worker"): ours}
    if find_spec("faststream"):
        programs["faststream", "FastStream"] = faststream
    return [
        Row({f"{name}-{write_ms}": f"{title}, {write_ms} ms for a write"}, partial(run, program, write_ms))
        for write_ms in WRITE_MS
        for (name, title), program in programs.items()
    ]


def start_broker(servers: ExitStack, folder: Path, write_ms: int, messages: int) -> str:
    """Start a broker with the orders, and return its address."""
    folder.mkdir()
    broker = Served(folder, {"group.initial.rebalance.delay.ms": 0})
    if write_ms:
        (broker.port,) = reserve(1, servers)
        address = broker.address  # after its start, this is the advertised one
        proxy = servers.enter_context(Proxy(1, lambda _: address, lambda *_: SlowWrites(write_ms / 1000)))
        broker.arguments = "--advertise", proxy.addresses[0]
    servers.enter_context(broker)
    create(broker.bootstrap, "orders", PARTITIONS, ((b"%d" % number, ORDER) for number in range(messages)))
    create(broker.bootstrap, "invoices", PARTITIONS)
    return broker.bootstrap


def main() -> None:
    parser = CommandLine("benchmarks.sending", __doc__)
    parser.add_argument("--messages", type=positive(int), default=50_000, help="of each load (%(default)s)")
    parser.add_profile()
    options = parser.parse_args()
    chosen = parser.choose(rows(), options.only)
    with scratch() as folder, ExitStack() as servers:
        brokers = {ms: start_broker(servers, folder / str(ms), ms, options.messages) for ms in WRITE_MS}
        Table(options, ["messages/s", "per CPU second"]).describe(chosen, brokers, options.messages)
        for row in chosen if options.profile else ():
            profile(row, partial(row.measure, brokers, options.messages))


if __name__ == "__main__":
    main()
