"""Kills and pauses worker processes and kills the broker while orders arrive. A table contains the processed orders.

The run also writes a history. `tautolog check` must accept it.
"""

from __future__ import annotations

import asyncio
import collections
import json
import random
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
from aiokafka import AIOKafkaProducer
from click.testing import CliRunner

from support.sizes import size
from support.workers import Environment, until
from tautolog.cli.main import tautolog
from tautolog.history.file import HistoryFile
from tautolog.history.operations import Operations

PARTITIONS, KEYS = 6, 40
ORDERS, RATE = size((800, 50), (2500, 250))
APP = """
import asyncio, random, sqlite3
from tautolog.worker import Worker

worker = Worker("shop", concurrency=8, kafka={"session_timeout_ms": 2000, "heartbeat_interval_ms": 200})
ledger = sqlite3.connect("ledger.db", timeout=60, isolation_level=None)

@worker.on("orders", first_delay=0.01, retries=20)
async def process(order):
    await asyncio.sleep(0.001)
    write = order.transaction or ledger
    write.execute("INSERT INTO effects (customer, number) VALUES (?, ?)", (order.key.decode(), int(order.value)))
    if random.random() < 0.05:
        raise OSError("after the effect")
"""


class Workers:
    """Processes of `tautolog work`. Each killed process is replaced."""

    def __init__(self, folder, bootstrap, *options):
        self.folder = folder
        command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", bootstrap, *options]
        self.command = [*command, "--history", "history.jsonl", "--log-level", "error"]
        self.processes = []
        self.killed = set()
        self.logs = []

    def start(self):
        self.logs.append(self.folder / f"worker-{len(self.logs)}.log")
        with self.logs[-1].open("w") as log:
            self.processes.append(subprocess.Popen(self.command, cwd=self.folder, stdout=log, stderr=log))

    def kill_one(self, choose):
        """Kill one process with SIGKILL, and start another one."""
        process = self.processes.pop(choose.randrange(len(self.processes)))
        process.kill()
        process.wait(10)
        self.killed.add(process.pid)
        self.start()

    async def pause_one(self, choose):
        """Pause a process longer than its session timeout. Other workers get its partitions, and it does not know this."""
        process = choose.choice(self.processes)
        process.send_signal(signal.SIGSTOP)
        await asyncio.sleep(4)
        process.send_signal(signal.SIGCONT)

    def stop(self):
        for process in self.processes:
            process.terminate()
        return [process.wait(60) for process in self.processes]


@pytest.mark.parametrize(
    ("guarantee", "worker_rules"),
    [
        *size([], [("at-least-once", "at-least-once"), ("lease", "at-least-once")]),
        ("inbox", "exactly-once"),
    ],
)
def test_no_order_is_lost_or_processed_twice_with_the_inbox(serve, tmp_path, guarantee, worker_rules):
    broker = serve(settings={"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"})
    (tmp_path / "app.py").write_text(APP)
    with closing(sqlite3.connect(tmp_path / "ledger.db")) as ledger:
        ledger.execute("PRAGMA journal_mode = WAL")
        ledger.execute("CREATE TABLE effects (id INTEGER PRIMARY KEY, customer TEXT, number INTEGER)")
        ledger.commit()
        workers = Workers(tmp_path, broker.bootstrap, "--guarantee", guarantee, "--store", "sqlite:///ledger.db")
        try:
            asyncio.run(scenario(broker, workers, tmp_path, ledger))
            assert workers.stop() == [0, 0, 0]
        finally:
            for process in workers.processes:
                process.kill()
        effects = ledger.execute("SELECT customer, number FROM effects ORDER BY id").fetchall()
    counts = collections.Counter(number for _, number in effects)
    assert counts.keys() == set(range(ORDERS)), "lost"
    if guarantee == "inbox":
        assert set(counts.values()) == {1}, "processed twice"
    last = {}
    for customer, number in dict.fromkeys(effects):
        assert number > last.get(customer, -1), "out of order"
        last[customer] = number
    if guarantee == "lease":
        assert overlaps(tmp_path / "history.jsonl", workers.killed) == []
    assert f'"f":"guarantee","value":"{worker_rules}"' in (tmp_path / "history.jsonl").read_text()
    checked = CliRunner().invoke(
        tautolog, ["check", "--rules", "idempotent", str(tmp_path / "history.jsonl")], standalone_mode=False
    )
    assert checked.return_value == 0, checked.output


def overlaps(path, killed):
    """The messages that two workers processed at the same time."""
    running, found = {}, []
    for line in path.read_text().splitlines():
        event = json.loads(line)
        if event["f"] == "process":
            worker = int(event["process"].rpartition("/")[0].rpartition("-")[2])
            busy = running.setdefault(tuple(event["value"]), set())
            busy.add(worker) if event["type"] == "invoke" else busy.discard(worker)
            if len(busy - killed) > 1:
                found.append(event)
    return found


async def scenario(broker, workers, folder, ledger):
    choose = random.Random(7)
    env = Environment(broker.bootstrap, partitions=PARTITIONS)
    env.topic, env.group = "orders", "shop"
    await env.create()
    for _ in range(3):
        workers.start()
    file = HistoryFile(folder / "history.jsonl", append=True)
    history = Operations(file, "clients", group="clients")
    sending = asyncio.create_task(send(broker.bootstrap, history, ledger))
    await until(lambda: count(ledger))
    for _ in range(2):
        workers.kill_one(choose)
        await workers.pause_one(choose)
    broker.kill()
    broker.restart()
    await sending
    workers.kill_one(choose)
    await until(lambda: count(ledger) == ORDERS)
    await until(lambda: "is ready" in workers.logs[-1].read_text())
    logs = {}
    for record in await env.read("orders", ORDERS):
        logs.setdefault(f"orders-{record.partition}", []).append([record.offset, int(record.value)])
    history.note("assign", sorted(logs))
    history.note("poll", [["poll", logs]])
    file.close()


def count(ledger):
    return ledger.execute("SELECT count(DISTINCT number) FROM effects").fetchone()[0]


async def send(bootstrap, history, ledger):
    """Send the orders one by one. An idempotent producer keeps the order of each key, even while the broker is down."""
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, enable_idempotence=True, acks="all")
    await producer.start()

    async def acknowledged(number, partition, future):
        operation = history.begin("send", [["send", f"orders-{partition}", number]])
        offset = (await future).offset
        history.end(operation._replace(value=[["send", f"orders-{partition}", [offset, number]]]))

    async with asyncio.TaskGroup() as waiting:
        for number in range(ORDERS):
            customer = number % KEYS
            future = await producer.send("orders", b"%d" % number, b"%d" % customer, customer % PARTITIONS)
            waiting.create_task(acknowledged(number, customer % PARTITIONS, future))
            await asyncio.sleep(1 / RATE)
            if number == ORDERS // 4:  # on a slow machine, all would be sent before the first fault
                await until(lambda: count(ledger))
    await producer.stop()
