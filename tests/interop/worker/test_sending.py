"""`worker.send` with a real broker: in handlers of both kinds, and outside of them."""

from __future__ import annotations

import asyncio
import dataclasses
import socket
import subprocess
import sys
import time
from datetime import timedelta

import pytest
from aiokafka.admin import NewTopic

from support.served import TIMEOUT_S
from support.wire.admin import Admin
from support.workers import QUICK, Environment, running, until
from tautolog.protocol.murmur2 import murmur2
from tautolog.worker import SendError, Worker
from tautolog.worker.connections import cluster
from tautolog.worker.sending import delivering

COMMITTED = {"isolation_level": "read_committed"}


@dataclasses.dataclass
class Invoice:
    total: int


async def created(bootstrap, partitions=1, **configs):
    """An environment, and a topic for its records."""
    shop = Environment(bootstrap)
    await shop.create()
    async with Admin(bootstrap) as admin:
        await admin.create_topics([NewTopic(f"{shop.topic}.out", partitions, 1, topic_configs=configs)])
    return shop, f"{shop.topic}.out"


async def has_committed(shop, offset):
    return await shop.committed() == {0: offset}


@pytest.mark.parametrize("guarantee", ["at-least-once", "lease", "inbox", "transactional"])
def test_only_the_run_that_succeeds_sends(bootstrap, guarantee, tmp_path):
    async def scenario():
        shop, out = await created(bootstrap)
        worker = shop.worker(guarantee=guarantee, store=f"sqlite:///{tmp_path}/store")

        @worker.on(shop.topic, first_delay=0)
        def plain(message):
            worker.send(out, f"run {message.attempt}", key="é", headers={"source": "shop"})
            if message.attempt == 1:
                raise OSError
            for value in (b"\xff", {"a": [1]}, Invoice(20), None):
                worker.send(out, value, key="é")

        await shop.send((None, b"1"))
        async with running(worker):
            await until(lambda: has_committed(shop, 1))
        return await shop.read(out, 5, **COMMITTED)

    records = asyncio.run(scenario())
    assert [one.value for one in records] == [b"run 2", b"\xff", b'{"a":[1]}', b'{"total":20}', None]
    assert {one.key for one in records} == {"é".encode()}
    assert records[0].headers[0] == ("source", b"shop")
    assert ("tautolog.id" in dict(records[0].headers)) == (guarantee != "transactional")


def test_handler_sends_to_its_own_topic_with_copied_headers_and_without_await(broker):
    async def scenario():
        shop, _ = await created(broker.bootstrap)
        worker, seen = shop.worker(), []

        @worker.on(shop.topic)
        async def again(message):
            seen.append(message.id)
            if len(seen) < 4:
                worker.send(shop.topic, message.value, headers=message.headers)

        await shop.send((None, b"the same"))
        async with running(worker):
            await until(lambda: has_committed(shop, 4))
        return seen

    assert len(set(asyncio.run(scenario()))) == 4


def test_record_that_returns_to_its_topic_with_copied_headers_is_no_repetition(broker):
    async def scenario():
        shop, out = await created(broker.bootstrap)
        worker, runs = shop.worker(guarantee="transactional"), []

        @worker.on(out)
        @worker.on(shop.topic)
        async def pass_on(message):
            runs.append(message.topic)
            if len(runs) < 3:
                await worker.send(shop.topic if message.topic == out else out, message.value, headers=message.headers)

        await worker.send(shop.topic, "ball", headers={"tautolog.id": "1", "tautolog.id.topic": shop.topic})
        async with running(worker):
            await until(lambda: len(runs) == 3)
        assert runs == [shop.topic, out, shop.topic]

    asyncio.run(scenario())


def test_only_the_message_whose_record_is_refused_becomes_a_dead_letter(bootstrap):
    async def scenario():
        shop, out = await created(bootstrap, **{"max.message.bytes": "2000"})
        worker = shop.worker()

        @worker.on(shop.topic)
        async def grow(message):
            await worker.send(out, message.value * (3000 if message.value == b"3" else 1))

        await shop.send(*((None, b"%d" % number) for number in range(8)))
        async with running(worker):
            await until(lambda: has_committed(shop, 8))
        return await shop.read(out, 7), await shop.read(f"{shop.topic}.dead", 1)

    records, (letter,) = asyncio.run(scenario())
    assert sorted(one.value for one in records) == [b"0", b"1", b"2", b"4", b"5", b"6", b"7"]
    assert letter.value == b"3"
    assert b"refuses a record of" in dict(letter.headers)["__dlq.errors.message"]
    assert dict(letter.headers)["__dlq.errors.delivery.count"] == b"1"


def test_missing_topic_fails_the_run_before_any_record_is_written(serve, monkeypatch):
    monkeypatch.setattr(cluster, "CREATE_SECONDS", 0.2)
    bootstrap = serve(
        settings={"auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": "0"}
    ).bootstrap

    async def scenario():
        shop, out = await created(bootstrap)
        worker = shop.worker()

        @worker.on(shop.topic, retries=1, first_delay=0)
        async def answer(_):
            await worker.send(out, "from the handler")
            await worker.send("missing", "lost")

        await shop.send((None, b"1"))
        async with running(worker):
            (letter,) = await shop.read(f"{shop.topic}.dead", 1)
        with pytest.raises(SendError, match="topic missing does not exist"):
            await worker.send("missing", "lost")
        await worker.send(out, "first")
        return dict(letter.headers), await shop.read(out, 1)

    headers, (record,) = asyncio.run(scenario())
    assert headers["__dlq.errors.message"] == b"SendError: topic missing does not exist"
    assert headers["__dlq.errors.delivery.count"] == b"2"
    assert record.value == b"first"


def test_task_that_outlives_its_run_cannot_send(broker):
    async def scenario():
        shop, out = await created(broker.bootstrap)
        worker, finished, tasks = shop.worker(), asyncio.Event(), []

        async def late():
            await finished.wait()
            await worker.send(out, "late")

        @worker.on(shop.topic)
        async def start(_):
            tasks.append(asyncio.create_task(late()))

        await shop.send((None, b"1"))
        async with running(worker):
            await until(lambda: has_committed(shop, 1))
            finished.set()
            with pytest.raises(SendError, match="has ended"):
                await tasks[0]

    asyncio.run(scenario())


def test_records_outside_of_handlers_keep_their_order_and_the_partition_of_java(bootstrap):
    async def scenario():
        shop, out = await created(bootstrap, partitions=5)
        worker = shop.worker()
        await asyncio.gather(*(worker.send(out, b"%05d" % n * 400, key=str(n % 10)) for n in range(200)))
        return await shop.read(out, 200)

    records = asyncio.run(scenario())
    assert all(one.partition == (murmur2(one.key) & 0x7FFFFFFF) % 5 for one in records)
    for partition in range(5):
        values = [one.value for one in records if one.partition == partition]
        assert values == sorted(values)


def test_burst_is_written_in_groups_and_each_call_gets_its_own_answer(broker, monkeypatch):
    """A delivery for each record costs so much that a large burst ends in the timeout."""
    deliveries, deliver = [], delivering.Sender.deliver

    def counted(self, records, *rest):
        deliveries.append(len(records))
        return deliver(self, records, *rest)

    async def scenario():
        shop, out = await created(broker.bootstrap)
        worker = shop.worker()
        values = [b"x" * 5_000_000 if number == 1005 else b"%d" % number for number in range(1200)]
        answers = await asyncio.gather(*(worker.send(out, value) for value in values), return_exceptions=True)
        return answers, await shop.read(out, 1199)

    monkeypatch.setattr(delivering.Sender, "deliver", counted)
    answers, records = asyncio.run(scenario())
    assert {number: type(one) for number, one in enumerate(answers) if one} == {1005: delivering.Refused}
    assert [int(one.value) for one in records] == [number for number in range(1200) if number != 1005]
    assert len(deliveries) < 10


def test_delay_replaces_a_copied_time(broker):
    async def scenario():
        shop, out = await created(broker.bootstrap)
        worker = shop.worker()
        await worker.send(out, "x", headers={"tautolog.deliver_at": "5"}, delay=timedelta(hours=1))
        return await shop.read(out, 1)

    before = time.time()
    ((name, due_ms),) = asyncio.run(scenario())[0].headers
    assert name == "tautolog.deliver_at"
    assert before <= int(due_ms) / 1000 - 3600 <= time.time() + 0.001


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"key": 7}, "bytes or a str"),
        ({"value": None}, "a value or a key"),
        ({"value": object()}, "JSON"),
        ({"headers": {"count": 1}}, "a header"),
        ({"delay": "1h"}, "number of seconds"),
        ({"delay": float("nan")}, "number of seconds"),
        ({"topic": "new invoices"}, "not a valid topic name"),
    ],
)
def test_wrong_argument_fails_in_the_call(broker, arguments, text):
    with pytest.raises((TypeError, ValueError), match=text):
        Worker("shop", bootstrap=broker.bootstrap).send(**{"topic": "invoices", "value": b"1", **arguments})


def test_failure_is_raised_or_else_logged(caplog):
    async def scenario(bootstrap):
        worker = Worker("shop", bootstrap=bootstrap, kafka=QUICK | {"request_timeout_ms": 300})
        worker.send("forgotten", b"1")
        with pytest.raises(SendError, match=r"awaited was not acknowledged within 0\.3 s"):
            await worker.send("awaited", b"1")
        for _ in range(3):
            worker.send("last", b"1")

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        asyncio.run(scenario(f"127.0.0.1:{closed.getsockname()[1]}"))
    errors = [one.getMessage() for one in caplog.records if one.name == "tautolog.worker" and one.levelname == "ERROR"]
    assert len(errors) == 2
    assert "nobody awaits it: a record for topic forgotten" in errors[0]
    assert "topic last was not acknowledged" in errors[1]
    assert "2 more" in errors[1]


PROGRAM = """
import asyncio, sys
from tautolog.worker import Worker
worker = Worker("shop", bootstrap=sys.argv[1])
async def route():
    await asyncio.create_task(worker.send(sys.argv[2], "async"))
asyncio.run(route())
asyncio.run(route())
worker.send(sys.argv[2], "plain")
"""


def test_program_that_never_calls_run_sends_and_ends_quietly(broker):
    shop, out = asyncio.run(created(broker.bootstrap))
    command = [sys.executable, "-c", PROGRAM, broker.bootstrap, out]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert [one.value for one in asyncio.run(shop.read(out, 3))] == [b"async", b"async", b"plain"]
