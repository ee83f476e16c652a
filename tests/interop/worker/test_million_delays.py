"""A million delayed messages wait with flat memory, and each is delivered once, while the worker and the broker are killed."""

from __future__ import annotations

import array
import asyncio
import contextlib
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from support.sizes import needs_minutes, size
from tautolog.local.served import Served
from tautolog.worker.store import open_store

MESSAGES, PARTS = size(10_000, 1_000_000), 5
DELAY_SECONDS, SPREAD_SECONDS = 3000, size(8, 40)
PATIENCE_SECONDS = size(120, 1200)
APP = """
import array, sys, time
from pathlib import Path
from tautolog.worker import Worker

real, ahead = time.time, float(Path("ahead").read_text())
time.time = lambda: real() + ahead  # so the test need not wait, and no message is due before all of them wait
kafka = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 500}
worker = Worker("shop", guarantee="transactional", store="sqlite:///store", kafka=kafka)

@worker.on("orders", delayed=True, batch=1000)
async def process(orders):
    early = [order for order in orders if int(order.headers[0][1]) > time.time() * 1000]
    numbers = array.array("i", [-1] if early else [int(order.key) for order in orders])
    orders[0].transaction.send("effects", numbers.tobytes())
"""


class Shop:
    def __init__(self, folder, bootstrap):
        self.folder, self.bootstrap, self.process = folder, bootstrap, None
        (folder / "app.py").write_text(APP)
        (folder / "ahead").write_text("0")

    def restart(self):
        self.kill()
        command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", self.bootstrap]
        self.process = subprocess.Popen(command, cwd=self.folder)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def peak_mb(self):
        return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) / 1024

    def waiting(self):
        async def read():
            async with open_store(f"sqlite:///{self.folder}/store", "shop") as store:
                return [
                    one.waiting.get("orders")
                    for one in await store.workers()
                    if one.worker.endswith(f"-{self.process.pid}")
                ]

        return next(iter(asyncio.run(read())), None)

    def until(self, condition):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not condition():
            assert time.monotonic() < deadline
            assert self.process.poll() is None
            time.sleep(0.5)


@needs_minutes(20)
@pytest.mark.skipif(sys.platform != "linux", reason="it reads the memory from /proc")
def test_many_messages_wait_with_flat_memory_and_come_once(tmp_path):
    with Served(tmp_path, {"group.initial.rebalance.delay.ms": 0}) as broker, contextlib.ExitStack() as stack:
        config = {"bootstrap.servers": broker.bootstrap}
        admin = AdminClient(config)
        for created in admin.create_topics([NewTopic("orders", 4), NewTopic("effects", 1)]).values():
            created.result()
        producer = Producer({**config, "linger.ms": 50, "queue.buffering.max.messages": 0, "enable.idempotence": True})
        shop, first_due, peaks = Shop(tmp_path, broker.bootstrap), time.time() + DELAY_SECONDS, []
        stack.callback(shop.kill)
        shop.restart()
        for end in range(MESSAGES // PARTS, MESSAGES + 1, MESSAGES // PARTS):
            for number in range(end - MESSAGES // PARTS, end):
                due = b"%d" % (first_due * 1000 + number * 7919 % (SPREAD_SECONDS * 1000))
                producer.produce("orders", b"x" * 100, b"%d" % number, headers=[("tautolog.deliver_at", due)])
            assert producer.flush(PATIENCE_SECONDS) == 0
            if not peaks:
                shop.until(shop.waiting)
                shop.restart()  # while it writes to the wait topic
            shop.until(lambda end=end: shop.waiting() == end)
            peaks.append(shop.peak_mb())
        assert peaks[-1] < peaks[1] + 20, f"the memory grows with the waiting messages: {peaks}"

        (tmp_path / "ahead").write_text(str(first_due - time.time() - SPREAD_SECONDS))
        shop.restart()
        effects = Consumer({**config, "group.id": "test", "auto.offset.reset": "earliest"})
        stack.callback(effects.close)
        effects.subscribe(["effects"])
        numbers = array.array("i")

        def delivered():
            for record in effects.consume(10_000, 0.1):
                if not record.error():
                    numbers.frombytes(record.value())
            return len(numbers)

        shop.until(shop.waiting)
        time.sleep(2)
        shop.restart()  # while it moves them
        for count, kill in ((1, shop.restart), (MESSAGES // 4, broker.restart), (MESSAGES // 2, shop.restart)):
            shop.until(lambda count=count: delivered() >= count)
            peaks.append(shop.peak_mb())
            if kill == broker.restart:
                broker.kill()
            kill()
        shop.until(lambda: delivered() >= MESSAGES and shop.waiting() == 0)
        peaks.append(shop.peak_mb())
        shop.process.terminate()
        assert shop.process.wait(60) == 0
        delivered()
        print(f"peaks of the worker's memory in MB: {[round(peak) for peak in peaks]}")  # noqa: T201  # for pytest -s
        assert sorted(numbers) == list(range(MESSAGES))
        assert max(peaks) < peaks[1] + 150, peaks
