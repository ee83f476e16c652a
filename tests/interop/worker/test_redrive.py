"""A redriven dead letter keeps its id. It is processed once, even if it is redriven several times."""

from __future__ import annotations

import asyncio
import json
from functools import partial

import psycopg
import pytest
from click.testing import CliRunner

from support.wire.admin import Admin
from support.workers import Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.worker import Reject, once

ANY_STATE = ("--state=open", "--state=redriven")


def test_message_redriven_twice_is_processed_once(broker, tmp_path):
    env = Environment(broker.bootstrap)

    async def redrive():
        command = ["dead-letters", "redrive", f"{env.topic}.dead", *ANY_STATE, "--bootstrap", env.bootstrap]
        return (await asyncio.to_thread(CliRunner().invoke, tautolog, command)).output

    async def scenario():
        await env.create()
        await env.send((b"k", b"order"))
        worker = env.worker(store=f"sqlite:///{tmp_path}/state.db")
        tried = []

        @worker.on(env.topic)
        async def process(order):
            tried.append(order.id)
            if len(tried) <= 2:
                raise Reject("no such customer yet")

        async with running(worker):
            await until(lambda: reached(env, 1))
            assert await redrive() == f"redrove 1 message to {env.topic}\n"
            await until(lambda: reached(env, 2))  # it failed again, and is now a dead letter twice
            for end in (4, 6):
                assert await redrive() == f"redrove 2 messages to {env.topic}\n"
                await until(lambda end=end: reached(env, end))
        return tried

    tried = asyncio.run(scenario())
    assert len(tried) == 3, "two failures and one success"
    assert len(set(tried)) == 1


def test_once_recognises_a_message_that_is_redriven_from_its_source(broker, postgresql):
    env, url, seen = Environment(broker.bootstrap), postgresql.schema().url, []
    worker = env.worker(store=url)

    @worker.on(env.topic, dead_letter=f"failed-{env.topic}")  # with this name, a redrive copies the original's headers
    def process(order):
        with psycopg.connect(url) as connection, once(order, connection) as is_new:
            seen.append(is_new)
        raise Reject("the mail server is down")

    async def scenario():
        await env.create()
        await env.send((b"k", b"order"))
        async with running(worker):
            await until(lambda: reached(env, 1))
            command = ["dead-letters", "redrive", f"failed-{env.topic}", "--all", "--bootstrap", env.bootstrap]
            await asyncio.to_thread(CliRunner().invoke, tautolog, command)
            await until(lambda: reached(env, 2))

    asyncio.run(scenario())
    assert seen == [True, False]


async def reached(env, offset):
    return await env.committed() == {0: offset}


@pytest.mark.parametrize("batch", [None, 10])
def test_redrive_reaches_only_the_group_of_its_dead_letter(broker, batch):
    env, other = Environment(broker.bootstrap), Environment(broker.bootstrap)
    copies, other.topic = other.topic, env.topic
    mail, billing = env.worker(), other.worker()
    mailed, charged, passed_on = [], [], []

    @mail.on(env.topic)
    async def write(order):
        mailed.append(order.value)
        if len(mailed) == 1:
            raise Reject("the mail server is down")
        await mail.send(copies, order.value, headers=order.headers)

    billing.on(env.topic, batch=batch, expires_after=3600)(charged.append)
    billing.on(copies)(passed_on.append)

    async def redrive(end, *options):
        command = ["dead-letters", "redrive", f"{env.topic}.dead", *ANY_STATE, "--bootstrap", env.bootstrap, *options]
        await asyncio.to_thread(CliRunner().invoke, tautolog, command)
        await until(lambda: reached(env, end))
        await until(lambda: reached(other, end))
        return len(mailed), len(charged)

    async def scenario():
        await env.create()
        async with Admin(env.bootstrap) as admin:
            await admin.create_topic(copies, 1)
        await env.send((b"k", b"order"))
        async with running(mail, billing):
            await until(lambda: reached(env, 1))
            assert await redrive(2) == (2, 1)
            await until(lambda: passed_on)  # a record with copied headers is for all groups
            assert await redrive(3, "--to-all-groups") == (2, 2)

    asyncio.run(scenario())


def test_redrive_into_a_compacted_topic_serves_only_the_groups_that_lack_the_original(serve):
    bootstrap = serve({"log.cleaner.backoff.ms": "50"}).bootstrap
    groups = shop, stock, live, new = [Environment(bootstrap) for _ in range(4)]
    teas = {env: [] for env in groups}
    topic = shop.topic

    def worker(env):
        async def update(price):
            if price.key == b"tea":
                teas[env].append(price.value)
                if env in {shop, stock} and len(teas[env]) == 1:
                    raise Reject("a bug")

        env.topic = topic
        worker = env.worker()
        worker.on(topic)(update)
        return worker

    async def command(*line, stdin=None):
        result = await asyncio.to_thread(CliRunner().invoke, tautolog, [*line, "--bootstrap", bootstrap], stdin)
        assert result.exit_code == 0, result.output
        return result.stdout

    async def catch_up(*some):
        # `shop.send` has acks=1, so the following read could end before its record.
        await command("produce", topic, "--json", stdin='{"key": "milk", "value": "1"}')
        end = json.loads((await command("consume", topic, "--json")).splitlines()[-1])["offset"] + 1
        for env in some:
            await until(partial(reached, env, end))

    async def has_compacted_tea():
        await shop.send((b"milk", b"1"))  # only a new record ends a segment
        return (await shop.read(topic, 1))[0].offset > 0

    async def scenario():
        await command("topic", "create", topic, "--partitions=1", "--config=cleanup.policy=compact")
        await shop.send((b"tea", b"4"))
        async with running(*map(worker, (shop, stock, live))):
            await catch_up(shop, stock, live)
            await command("dead-letters", "redrive", f"{topic}.dead", "--filter", f"group={shop.group}")
            await catch_up(shop, stock, live)
            await command("topic", "alter", topic, "--config=segment.ms=1", "--config=min.cleanable.dirty.ratio=0")
            await until(has_compacted_tea)
            async with running(worker(new)):
                await catch_up(new)
                # The second copy replaces the first one, which all groups have passed, and not the original.
                await command("topic", "alter", topic, "--config=min.compaction.lag.ms=3600000")
                await command("dead-letters", "redrive", f"{topic}.dead", "--all")
                await catch_up(*groups)

    asyncio.run(scenario())
    assert [len(teas[env]) for env in groups] == [2, 2, 1, 1]
