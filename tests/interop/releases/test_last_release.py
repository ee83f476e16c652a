"""A program that follows the docs of the last release still works, unless the changelog has an upgrade step for it.

The workers of the guides run, and commands run for the keys of their JSON, their columns and their metrics. The other
programs would take many minutes, so only their names, options and arguments are checked. `test_pages.py` runs each
of them that today's guides still have.
"""

import asyncio
import contextlib
import json
import os
import re
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError
from tools.releases import COMMITS, OUTPUTS, outputs

from support.names_in_docs import python_blocks, wrong_commands, wrong_extras, wrong_python_calls, wrong_python_names
from support.released import ROOT, released_code, released_pages
from support.served import TIMEOUT_S
from support.wire.admin import Admin
from support.workers import QUICK, Environment, running, until
from tautolog.worker import Worker

EXCEPTIONS: dict[str, str] = {}
"""What this release breaks on purpose -> words of its upgrade step in the newest section of CHANGELOG.md.

A key is a part of the line that a failing test here prints, such as `--fsync never`, `.files[].rules`, or
`write-a-worker shop` for a worker. Empty this table at each release.
"""

LAST = COMMITS[-1]
ORDER = {"id": 7, "item": "tea", "count": 5, "amount": 20}
EFFECTS = {  # by page and group: the topics of the worker's handlers, and a text in its effects
    "write-a-worker shop": ("orders", 'invoice {"total":20}'),
    "choose-a-guarantee accounts": ("payments", "balance 20"),
    "delay-messages shop": ("reminders", '{"id":7'),
    "handle-dead-letters order-processor": ("orders", "charged b'{"),
    "scale-workers order-processor": ("orders", "{'id': 7"),
    "send-from-a-worker shop": ("welcomes", 'welcome, {"id":7'),
    "come-from-celery-or-faststream shop": ("welcomes", 'welcome, {"id":7'),
    "use-postgresql ledger": ("payments transfers fees", "[(3, 60)]"),
    "use-postgresql bank": ("deposits refunds fines", "[(3, 60)]"),
}
BY_CHANCE = "recorded.jsonl: .anomalies.*"
"""Whether one second of recording shows an anomaly depends on timing. The key `anomalies` itself is compared."""


def is_exception(line):
    return any(part in line for part in EXCEPTIONS)


def test_changelog_has_a_step_for_each_exception():
    newest_section = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8").split("\n## ")[1]
    text = " ".join(newest_section.split())
    assert [words for words in EXCEPTIONS.values() if not words or words not in text] == []


@pytest.mark.parametrize("find", [wrong_commands, wrong_extras, wrong_python_names, wrong_python_calls])
def test_names_options_and_arguments_exist(find):
    pages = released_pages(LAST)
    assert "docs/reference/python.md" in pages
    broken = [f"{path}: {name}" for path, text in pages.items() for name in find(text)]
    assert [line for line in broken if not is_exception(line)] == []


@pytest.mark.parametrize(
    ("describe", "kinds"),
    [(outputs.local, ("json",)), (outputs.served, ("served", "column")), (outputs.long, ("long",))],
    ids=["without a broker", "of a broker", "of a worker and of long commands"],
)
def test_json_keys_columns_routes_and_metrics_stay(describe, kinds, tmp_path):
    released = {fact for fact in OUTPUTS.read_text(encoding="utf-8").splitlines() if fact.startswith(kinds)}
    assert released
    gone = sorted(released - set(describe(tmp_path)))
    assert [fact for fact in gone if not is_exception(fact) and BY_CHANCE not in fact] == []


def workers_of_guides():
    """The code of each worker, by its page and group. A block that creates no worker continues the previous one."""
    workers = {}
    for path, text in released_pages(LAST).items():
        name = None
        for mark, code in python_blocks(text):
            if not path.startswith("docs/how-to/") or mark.startswith("not run"):
                continue
            if group := re.search(r'(?m)^worker = Worker\("([\w-]+)"', code):
                name = f"{Path(path).stem} {group[1]}"
                workers[name] = code
            elif name and "@worker.on" in code:
                workers[name] += f"\n\n{code}"
    # A Django project has several files, which do not run as one program.
    return {name: code for name, code in workers.items() if "from shop." not in code}


def code_of(name):
    if is_exception(name):
        pytest.skip("the changelog has an upgrade step for this worker")
    return workers_of_guides()[name]


def test_each_worker_of_a_guide_is_run():
    assert set(workers_of_guides()) == set(EFFECTS)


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


@pytest.mark.parametrize("name", EFFECTS)
def test_worker_of_a_guide_has_its_effect(name, serve, tmp_path, request):
    code = code_of(name)
    page, group = name.split()
    topics, effect = EFFECTS[name]
    bootstrap = serve(settings={"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"}).bootstrap
    places = [TopicPartition(topic, 0) for topic in topics.split()]
    (tmp_path / "bank-is-up").touch()
    (tmp_path / "ledger.py").write_text(workers_of_guides()["use-postgresql ledger"])  # the bank imports it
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
            with working(tmp_path, code, bootstrap, DATABASE_URL=schema.url if schema else "") as process:
                await until(lambda: process.poll() is not None or is_finished())
        assert process.returncode == 0, (tmp_path / "output").read_text()
        return await Environment(bootstrap).read("invoices", int(effect.startswith("invoice")))

    effects = [f"invoice {one.value.decode()}" for one in asyncio.run(scenario())]
    effects += [f"balance {balance}" for (balance,) in accounts.execute("SELECT balance FROM accounts")]
    effects += [str(schema.ask("SELECT count(*), sum(amount) FROM entries"))] if schema else []
    output = (tmp_path / "output").read_text()
    assert "dead letter" not in output
    assert effect in "\n".join([output, *effects])


def test_settings_of_aiokafka_that_the_docs_allow(broker):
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


def test_transactional_workers_of_the_last_release_and_of_today_share_a_group(broker, tmp_path):
    variables = released_code(LAST)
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
        with working(tmp_path, old, env.bootstrap, **variables) as released:
            await until(lambda: copied_by(b"old"))
            with working(today, new, env.bootstrap):
                await until(lambda: copied_by(b"old", b"new"))
                released.kill()
                await until(lambda: copied_by(b"new"))

    asyncio.run(scenario())
