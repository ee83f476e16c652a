"""The workers in the guides of each release still do their work, and a worker of the last release shares a group with today's."""

import asyncio
import contextlib
import json
import os
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError
from tools.releases import COMMITS, STORED

from support.served import TIMEOUT_S
from support.sizes import size
from support.wire.admin import Admin
from support.workers import QUICK, Environment, running, until
from tautolog.testing.schema_registry.served import ServedRegistry
from tautolog.worker import Worker

PROGRAMS = {
    f"{file.parent.name} {name}": code
    for file in (STORED / release / "programs.json" for release in COMMITS[1:])
    for name, code in json.loads(file.read_text(encoding="utf-8")).items()
}
# Most programs stay the same. Each is kept once, under the last release that has it.
PROGRAMS = {name: code for code, name in {code: name for name, code in PROGRAMS.items()}.items()}
SENDERS = {name: PROGRAMS.pop(name) for name, code in list(PROGRAMS.items()) if "def send_invoice(" in code}
"""The programs without a handler."""
ORDER = {"id": 7, "item": "tea", "count": 5, "amount": 20}
EXPECTED = {  # by page and group: the topics of its handlers, and a text in its effects
    "write-a-worker order-processor": ("orders clicks", "b'ada' {'id': 7"),
    "write-a-worker accounts": ("payments", "balance 20"),
    "write-a-worker billing": ("orders", 'invoice {"total": 20}'),
    "write-a-worker shop": ("orders", 'invoice {"total":20}'),
    "choose-a-guarantee accounts": ("payments", "balance 20"),
    "choose-a-guarantee billing": ("orders", 'invoice {"total":20}'),
    "delay-messages shop": ("reminders", '{"id":7'),
    "handle-dead-letters order-processor": ("orders", "charged b'{"),
    "scale-workers order-processor": ("orders", "{'id': 7"),
    "send-from-a-worker billing": ("orders", 'invoice {"total":20}'),
    "send-from-a-worker shop": ("welcomes", 'welcome, {"id":7'),
    "come-from-celery-or-faststream shop": ("welcomes", 'welcome, {"id":7'),
    "trace-a-worker shop": ("orders", '"order.id": 7'),
    "use-postgresql bank": ("payments transfers refunds fees", "[(4, 80)]"),
    "use-postgresql ledger": ("payments transfers fees", "[(3, 60)]"),
    "use-the-inbox-with-postgresql bank": ("payments transfers fees", "[(3, 60)]"),
    "5d0d0964 use-postgresql bank": ("payments transfers fees", "[(3, 60)]"),
}


@contextlib.contextmanager
def working(folder, code, bootstrap, **environment):
    (folder / "program.py").write_text(code)
    command = [sys.executable, "-m", "tautolog", "work", "program:worker", "--bootstrap", bootstrap]
    with (folder / "output").open("w") as output:
        process = subprocess.Popen(command, cwd=folder, env=os.environ | environment, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(TIMEOUT_S)


def sample_of_programs():
    """All programs of the last release, and enough older ones to have each release and each page."""
    chosen = [name for name in PROGRAMS if name.startswith(COMMITS[-1])]
    for part in (1, 0):  # the page, and then the release
        for name in PROGRAMS:
            if name.split()[part] not in {other.split()[part] for other in chosen}:
                chosen.append(name)
    return chosen


@pytest.mark.parametrize("name", size(sample_of_programs(), PROGRAMS))
def test_program_of_a_released_guide_has_its_effect(name, serve, tmp_path, request):
    _, page, group = name.split()
    topics, effect = EXPECTED.get(name) or EXPECTED[f"{page} {group}"]
    bootstrap = serve(settings={"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"}).bootstrap
    places = [TopicPartition(topic, 0) for topic in topics.split()]
    (tmp_path / "bank-is-up").touch()
    accounts = sqlite3.connect(tmp_path / "accounts.db")
    request.addfinalizer(accounts.close)
    accounts.executescript("CREATE TABLE accounts (id, balance); INSERT INTO accounts VALUES ('ada', 0)")
    schema = request.getfixturevalue("postgresql").schema() if "postgresql" in page else None
    if schema:
        schema.ask("CREATE TABLE entries (id serial PRIMARY KEY, source text, amount integer)")
    sender = Worker("test", bootstrap=bootstrap)

    async def scenario():
        async with Admin(bootstrap) as admin:

            async def is_finished():
                with contextlib.suppress(KafkaError):  # the group has no coordinator yet
                    return [one.offset for one in (await admin.committed(group, places)).values()] == [1] * len(places)

            await admin.create_topic("invoices", 1)
            await admin.create_topic("receipts", 1)
            for topic in topics.split():
                await admin.create_topic(topic, 1)
                await sender.send(topic, 20 if schema else ORDER, key="ada")
            with working(tmp_path, PROGRAMS[name], bootstrap, DATABASE_URL=schema.url if schema else "") as process:
                await until(lambda: process.poll() is not None or is_finished())
        assert process.returncode == 0, (tmp_path / "output").read_text()
        return await Environment(bootstrap).read("invoices", int(effect.startswith("invoice")))

    effects = [f"invoice {one.value.decode()}" for one in asyncio.run(scenario())]
    effects += [f"balance {balance}" for (balance,) in accounts.execute("SELECT balance FROM accounts")]
    effects += [str(schema.ask("SELECT count(*), sum(amount) FROM entries"))] if schema else []
    output = (tmp_path / "output").read_text()
    assert "dead letter" not in output
    assert effect in "\n".join([output, *effects])


@pytest.mark.parametrize("name", SENDERS)
def test_sender_of_a_released_guide_writes_avro(name, serve, tmp_path):
    bootstrap = serve().bootstrap
    with contextlib.closing(ServedRegistry()) as registry:
        code = SENDERS[name].replace("http://127.0.0.1:8081", registry.url)
        code = code.replace('Worker("billing",', f'Worker("billing", bootstrap="{bootstrap}",')
        subprocess.run([sys.executable, "-c", f"{code}\nsend_invoice('Ada', 450)"], check=True, cwd=tmp_path)
    (invoice,) = asyncio.run(Environment(bootstrap).read("invoices", 1))
    assert (invoice.key, invoice.value[5:]) == (b"Ada", b"\x84\x07")


def test_settings_of_aiokafka_that_a_released_guide_allows(broker):
    env, got = Environment(broker.bootstrap), []
    settings = {"value_deserializer": json.loads, "key_deserializer": bytes.decode, "metadata_max_age_ms": 2**63 - 1}
    worker = env.worker(kafka=QUICK | settings | {"connections_max_idle_ms": 2**63 - 1})
    worker.on(env.topic)(lambda message: got.append((message.key, message.value)))

    async def scenario():
        await env.create()
        await env.send((b"k", b"{"), (b"k", b'{"id": 1}'))
        async with running(worker):
            await until(lambda: got)
        return await env.read(f"{env.topic}.dead", 1)

    assert [letter.value for letter in asyncio.run(scenario())] == [b"{"]
    assert got == [("k", {"id": 1})]


COPIER = """
from tautolog.worker import Worker

worker = Worker({group!r}, guarantee="transactional", store="memory:", kafka={kafka!r})

@worker.on({topic!r})
async def copy(message):
    message.transaction.send({topic!r} + ".out", message.value, key={who!r})
"""


@pytest.mark.parametrize("release", size([COMMITS[1], COMMITS[-1]], COMMITS[1:]))
def test_transactional_workers_of_a_release_and_of_today_share_a_group(release, broker, tmp_path):
    archive = subprocess.run(
        ["git", "archive", release, "reference"], cwd=Path(__file__).parents[3], capture_output=True, check=False
    )
    if archive.returncode:
        pytest.skip(f"this checkout lacks the commit {release}")
    subprocess.run(["tar", "x"], cwd=tmp_path, input=archive.stdout, check=True)
    env, sent = Environment(broker.bootstrap, partitions=2), []
    old, new = (COPIER.format(group=env.group, topic=env.topic, kafka=QUICK, who=who) for who in (b"old", b"new"))
    today = tmp_path / "today"
    today.mkdir()

    async def copied_by(*names):
        async def is_committed():
            return sum((await env.committed()).values()) == len(sent)

        for partition in (0, 1):
            sent.append(b"%d" % len(sent))
            await env.send((None, sent[-1]), partition=partition)
        await until(is_committed)
        copies = await env.read(f"{env.topic}.out", len(sent), isolation_level="read_committed")
        assert sorted(one.value for one in copies) == sorted(sent)
        return {one.key for one in copies[-2:]} == set(names)

    async def scenario():
        await env.create()
        async with Admin(env.bootstrap) as admin:
            await admin.create_topic(f"{env.topic}.out", 1)
        with working(tmp_path, old, env.bootstrap, PYTHONPATH=str(tmp_path / "reference")) as released:
            await until(lambda: copied_by(b"old"))
            with working(today, new, env.bootstrap):
                await until(lambda: copied_by(b"old", b"new"))
                released.kill()
                await until(lambda: copied_by(b"new"))

    asyncio.run(scenario())
