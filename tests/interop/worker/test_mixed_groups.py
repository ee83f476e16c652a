"""A rolling upgrade and its rollback: workers of the last release and of today share a group and a Redis."""

from __future__ import annotations

import asyncio
import signal
import sys
from contextlib import ExitStack

import pytest
from tools.releases import COMMITS

from support.released import released_code
from support.sizes import sweep
from support.workers import QUICK, Environment, until
from tautolog.local.process import ChildProcess

PARTITIONS = 2
APP = """
import os
from tautolog.worker import Worker
worker = Worker({group!r}, bootstrap={bootstrap!r}, store={store!r}, guarantee={guarantee!r}, kafka={kafka!r})

@worker.on({topic!r})
async def book(payment):
    if worker.guarantee == "inbox":
        payment.transaction.rpush("booked", payment.value)
    else:
        await worker.send({topic!r} + "-booked", payment.value)
    with open("calls", "a") as calls:
        print(os.environ["AGE"], payment.partition, payment.token or 0, file=calls)
"""


@sweep()
@pytest.mark.parametrize("guarantee", ["at-least-once", "lease", "inbox", "transactional"])
def test_upgrade_and_rollback_under_traffic_lose_nothing(broker, empty_redis, tmp_path, guarantee):
    env = Environment(broker.bootstrap, PARTITIONS)
    output = Environment(broker.bootstrap)
    output.topic = f"{env.topic}-booked"
    (tmp_path / "app.py").write_text(APP.format(store=empty_redis.url, guarantee=guarantee, kafka=QUICK, **vars(env)))
    (tmp_path / "calls").touch()
    variables = {"old": released_code(COMMITS[-1]), "new": {}}
    sent = []

    def start(age):
        command = [sys.executable, "-m", "tautolog", "work", "app:worker"]
        log = tmp_path / f"{age}-{len(sent)}.log"
        program = ChildProcess(age, command, log, environment=variables[age] | {"AGE": age}, folder=tmp_path)
        programs.callback(program.end, signal.SIGKILL)
        return program

    def calls():
        return [line.split() for line in (tmp_path / "calls").read_text().splitlines()]

    async def send_until_handled_by(*ages):
        before = len(calls())

        async def send():
            for partition in range(PARTITIONS):
                sent.append(b"%d" % len(sent))
                await env.send((b"Ada", sent[-1]), partition=partition)
            await asyncio.sleep(0.1)
            return {age for age, *_ in calls()[before:][-2 * PARTITIONS :]} == set(ages)

        await until(send)

    async def is_committed():
        return sum((await env.committed()).values()) >= len(sent)

    async def scenario():
        await env.create()
        await output.create()
        old = start("old")
        await send_until_handled_by("old")
        new = start("new")
        await send_until_handled_by("old", "new")
        await asyncio.to_thread(old.end)
        await send_until_handled_by("new")
        start("old")
        await send_until_handled_by("old", "new")
        await asyncio.to_thread(new.end)
        await send_until_handled_by("old")
        await until(is_committed)
        if guarantee == "inbox":
            return [value.encode() for value in empty_redis.ask("LRANGE", "booked", 0, -1)]
        await output.send((None, b"end"))
        records = await output.read(output.topic, len(sent) + 1, isolation_level="read_committed")
        assert records.pop().value == b"end"
        return [record.value for record in records]

    with ExitStack() as programs:
        assert sorted(asyncio.run(scenario())) == sorted(sent)
    for number in map(str, range(PARTITIONS)):
        tokens = [int(token) for _, partition, token in calls() if partition == number]
        assert tokens == sorted(tokens)
    assert [log.name for log in tmp_path.glob("*.log") if "different stores" in log.read_text()] == []
