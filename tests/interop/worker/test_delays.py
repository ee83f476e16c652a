"""Delay and expiry with real time, on our broker and at night on Apache Kafka. The simulator tests long delays and faults."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from click.testing import CliRunner

from support.sizes import size
from support.wire.admin import Admin
from support.wire.secured import Secured
from support.workers import QUICK, Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.client import configs as client_config
from tautolog.client.inheritance import FOR_EVER
from tautolog.worker import Reject, UsageError, Worker, WorkerError
from tautolog.worker.delay import topics
from tautolog.worker.store import open_store

YEAR = 365 * 86_400
GUIDE = Path(__file__).parents[3] / "docs/how-to/delay-messages.md"


def at(seconds, *more):
    """The headers of a message that is due in so many seconds."""
    return [("tautolog.deliver_at", b"%d" % ((time.time() + seconds) * 1000)), *more]


async def letters_of(env, count):
    records = await env.read(f"{env.topic}.dead", count, isolation_level="read_committed")
    return {record.key: {name: (value or b"").decode() for name, value in record.headers} for record in records}


@pytest.mark.parametrize("guarantee", ["transactional", *size([], ["at-least-once", "lease", "inbox"])])
def test_message_comes_at_its_time_as_it_was_sent(bootstrap, run, tmp_path, guarantee):
    env, seen, store = Environment(bootstrap), [], f"sqlite:///{tmp_path}/store"
    worker = env.worker(guarantee=guarantee, store=store)

    @worker.on(env.topic, delayed=True)
    async def handle(message):
        seen.append((time.time(), message.topic, message.offset, message.key, message.value, message.headers))

    async def reports():
        async with open_store(store, env.group) as opened:
            return [report.waiting for report in await opened.workers()] == [{env.topic: 1}]

    async def is_committed():
        return await env.committed() == {0: 4}

    async def scenario():
        await env.create()
        async with running(worker):
            await env.send((b"a", b"at once"))
            await until(lambda: seen)
            due = datetime.fromtimestamp(time.time() + 1.6, UTC)
            headers = [("tautolog.deliver_at", due.isoformat().encode()), ("empty", None)]
            await env.send((b"a", b"next year", at(YEAR)), (b"a", None, headers), (b"a", b"at once"))
            await until(lambda: len(seen) == 3)
            await until(is_committed)
            await until(reports)
        assert [offset for _, _, offset, *_ in seen] == [0, 3, 2]
        assert seen[2][1:] == (env.topic, 2, b"a", None, tuple(headers))
        assert seen[2][0] >= due.timestamp()

    run(scenario())


@pytest.mark.parametrize("guarantee", ["at-least-once", *size([], ["transactional"])])
def test_dead_letters_have_the_original_and_the_reason(bootstrap, run, guarantee):
    env, seen = Environment(bootstrap), []
    worker = env.worker(guarantee=guarantee)

    @worker.on(env.topic, delayed=True, batch=10)
    async def handle(messages):
        if any(message.key == b"rejected" for message in messages):
            raise Reject("no such customer")
        seen.extend(len(message.value) for message in messages)

    async def scenario():
        async with Admin(bootstrap) as admin:
            await admin.create_topic(env.topic, 1, {"max.message.bytes": "20000"})
            await admin.create_topic(f"{env.topic}.wait.{env.group}", 27, {**FOR_EVER, "max.message.bytes": "28192"})
        unreadable = [(text, b"", [("tautolog.deliver_at", text)]) for text in (b"soon", b"1798300800")]
        await env.send(*unreadable, (b"far", b"", at(20 * YEAR)), (b"rejected", b"", at(1, ("source", b"shop"))))
        await env.send((b"at the limit", b"x" * 19_870, at(1)))
        async with AIOKafkaProducer(bootstrap_servers=bootstrap, compression_type="gzip") as producer:
            await producer.send_and_wait(env.topic, b"x" * 100_000, b"expands", headers=at(1))
        async with running(worker):
            letters = await letters_of(env, 5)
            await until(lambda: seen == [19_870])
        return letters

    letters = run(scenario())
    for key, words in {
        b"soon": "tautolog.deliver_at ('soon') is neither milliseconds",
        b"1798300800": "is too small for milliseconds since 1970",
        b"far": "is more than ten years ahead",
        b"expands": "it is too large to wait",
        b"rejected": "no such customer",
    }.items():
        assert words in letters[key]["__dlq.errors.message"]
    rejected = letters[b"rejected"]
    assert (rejected["__dlq.errors.topic"], rejected["__dlq.errors.offset"]) == (env.topic, "3")
    assert (rejected["source"], rejected["tautolog.id"][-4:]) == ("shop", ":0:3")


def test_redriven_message_runs_once_unless_it_has_expired(bootstrap, run, tmp_path):
    env, tried, letters = Environment(bootstrap), [], []

    def worker_with(expires_after):
        worker = env.worker(guarantee="inbox", store=f"sqlite:///{tmp_path}/store")

        @worker.on(env.topic, delayed=True, expires_after=expires_after)
        async def handle(message):
            tried.append((message.key, message.id))
            if len(tried) == 1:
                raise Reject("not yet")

        return worker

    async def redrive():
        command = ["dead-letters", "redrive", f"{env.topic}.dead", "--bootstrap", bootstrap]
        command += ["--state=open", "--state=redriven"]
        result = await asyncio.to_thread(CliRunner().invoke, tautolog, command)
        assert result.exit_code == 0, result.output

    async def scenario():
        await env.create()
        async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
            an_hour_ago = int(time.time() - 3600) * 1000
            await producer.send_and_wait(env.topic, b"", b"old", timestamp_ms=an_hour_ago, headers=at(-3000))
        await env.send((b"expired", b"", [("tautolog.expires_at", b"2020-01-01T00:00Z")]))
        async with running(worker_with(7200)):
            await env.read(f"{env.topic}.dead", 2)
        await redrive()  # the new record is young, but its message is not
        reader = Environment(bootstrap).worker()
        reader.on(f"{env.topic}.dead")(lambda letter: letters.append(dict(letter.headers)["__dlq.errors.message"]))
        async with running(worker_with(600), reader):
            await until(lambda: len(letters) == 4)
        assert sorted(letter[:11] for letter in letters) == [b"Reject: not", b"expired: it", *[b"expired: ta"] * 2]
        await redrive()  # two copies of each
        async with running(worker_with(7200)):
            await env.send((b"last", b"", at(1)))
            await until(lambda: tried[-1][0] == b"last")
        assert tried[:-1] == [tried[0]] * 2

    run(scenario())


def test_finished_records_are_deleted_and_a_new_mover_continues(bootstrap, run, monkeypatch):
    monkeypatch.setattr(topics, "TRIM_SECONDS", 0.3)
    env, seen = Environment(bootstrap), []
    names, worker = topics.names_of(env.group, env.topic), env.worker()
    worker.on(env.topic, delayed=True)(lambda message: seen.append(message.offset))

    async def only_markers_are_left(consumer):
        partitions = [TopicPartition(names.due, 0), *(TopicPartition(names.wait, level) for level in range(1, 27))]
        starts, ends = await consumer.beginning_offsets(partitions), await consumer.end_offsets(partitions)
        return sum(ends.values()) - sum(starts.values()) < 50

    async def scenario():
        await env.create()
        for end in (100, 200):
            async with running(worker), AIOKafkaConsumer(bootstrap_servers=bootstrap) as consumer:
                await env.send(*[(b"k", b"", at(1.7))] * 100)
                await until(lambda end=end: len(seen) >= end)
                await until(lambda: only_markers_are_left(consumer))
        assert seen == list(range(200))

    run(scenario())


@pytest.mark.parametrize(
    ("kind", "partitions", "configs", "sentence"),
    [
        (
            "wait",
            27,
            {},
            r"has retention.ms=604800000, so Kafka may delete delayed messages: set cleanup.policy=delete",
        ),
        ("due", 1, {**topics.NEEDED, "cleanup.policy": "compact"}, "has cleanup.policy=compact"),
        ("wait", 3, topics.NEEDED, "needs 27 partitions, and has 3"),
    ],
)
def test_topic_with_other_settings_is_refused(bootstrap, run, kind, partitions, configs, sentence):
    env = Environment(bootstrap)
    worker = env.worker()
    worker.on(env.topic, delayed=True)(print)

    async def scenario():
        async with Admin(bootstrap) as admin:
            await admin.create_topic(f"{env.topic}.{kind}.{env.group}", partitions, configs)
        await worker.run(lambda _: worker.stop())

    with pytest.raises(UsageError, match=sentence):
        run(scenario())


def test_history_is_not_added_to_another_file(broker, run, tmp_path):
    routes = tmp_path / "routes.toml"
    routes.write_text('group = "router"\n')
    env = Environment(broker.bootstrap)
    worker = env.worker(history=str(routes))
    worker.on(env.topic)(print)
    with pytest.raises(UsageError, match="the file exists, and is not a history"):
        run(worker.run())
    assert routes.read_text() == 'group = "router"\n'


def test_history_has_each_message_in_both_of_its_partitions(broker, run, tmp_path):
    env, seen, path = Environment(broker.bootstrap), [], tmp_path / "history.jsonl"
    worker = env.worker(history=str(path))
    worker.on(env.topic, delayed=True)(seen.append)

    async def scenario():
        await env.create()
        await env.send((b"k", b"", at(1)), (b"k", b""))
        async with running(worker):
            await until(lambda: len(seen) == 2)

    run(scenario())
    events = [event for event in map(json.loads, path.read_text().splitlines()) if event.get("f") == "process"]
    due = f"{env.topic}.due.{env.group}-0"
    assert {tuple(event["value"]) for event in events} == {(f"{env.topic}-0", 0), (f"{env.topic}-0", 1), (due, 0)}
    checked = CliRunner().invoke(tautolog, ["check", str(path), "--verbose"], standalone_mode=False)
    assert (checked.return_value, "worker=at-least-once" in checked.output) == (0, True)


def test_permissions_of_the_guide_are_enough_and_each_missing_one_is_named(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(topics, "TRIM_SECONDS", 0.3)
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    use, create, care, transactions = re.findall(r"^tautolog (acl add .*)$", GUIDE.read_text("utf-8"), re.MULTILINE)
    seen = []

    describe = care.replace("--operation delete ", "")

    def admin(line, stdin=""):
        config = broker.client_config("SASL_SSL")
        options = ["--bootstrap", config.pop("bootstrap.servers")]
        options += [text for pair in config.items() for text in ("-X", "=".join(pair))]
        result = CliRunner().invoke(tautolog, [*shlex.split(line), *options], input=stdin)
        assert result.exit_code == 0, result.output

    async def work(condition):
        security, others = client_config.split(broker.client_config("SASL_SSL", user="shop", password="secret"))
        settings = QUICK | client_config.for_aiokafka(security)
        worker = Worker("shop", bootstrap=others["bootstrap.servers"], store="memory:", kafka=settings)
        worker.on("reminders", delayed=True)(seen.append)
        async with running(worker) as (task,):
            await until(lambda: task.done() or condition())

    with Secured(tmp_path, {"authorizer.class.name": authorizer, "super.users": "User:admin"}) as broker:
        admin("user add shop", "secret\n")
        admin("topic create reminders --partitions 1")
        admin("acl add shop --operation read --topic reminders --group shop")
        admin("acl add shop --operation write --operation create --topic reminders.dead")
        admin("produce reminders --header tautolog.deliver_at=2020-01-01T00:00Z", "first\n")
        for line, sentence in (
            (use, "permission denied for the topic reminders.wait.shop: delayed=True needs Read, Write"),
            (create, "wait topic reminders.wait.shop cannot be created: permission denied"),
            (describe, "cannot check that topic reminders.wait.shop keeps delayed messages"),
            (transactions, "permission denied for the transactional id shop-reminders.wait.shop-0"),
        ):
            with pytest.raises(WorkerError, match=sentence):
                asyncio.run(work(lambda: False))
            admin(line)
        asyncio.run(work(lambda: seen and "reminders.due.shop grows without a limit" in caplog.text))
        admin(care)
        caplog.clear()
        admin("produce reminders --header tautolog.deliver_at=2020-01-01T00:00Z", "second\n")
        asyncio.run(work(lambda: len(seen) == 2))
        assert [record.message for record in caplog.records if record.name == "tautolog.worker"] == []
