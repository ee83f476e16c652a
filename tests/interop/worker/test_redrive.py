"""A redriven dead letter keeps its id. It is processed once, even if it is redriven several times."""

from __future__ import annotations

import asyncio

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
