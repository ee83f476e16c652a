"""`tautolog route` over TCP, on our broker and at night on Apache Kafka. The simulator adds faults."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections import Counter

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.admin import NewTopic
from aiokafka.partitioner import murmur2
from confluent_kafka import Producer

from support.sizes import size
from support.wire.admin import Admin
from support.workers import QUICK, Environment, running, until
from tautolog.worker.routes.copying import worker_for
from tautolog.worker.routes.file import parse
from tautolog.worker.store.retrying import RetryingStore

COMMITTED = {"isolation_level": "read_committed"}


def router(env, *routes):
    document = {"group": env.group, "route": [{"from": env.topic, **route} for route in routes]}
    return worker_for(parse(document), bootstrap=env.bootstrap, store="memory:", kafka=QUICK)


def send(env, *records):
    """aiokafka cannot send a record that has only headers."""
    producer = Producer({"bootstrap.servers": env.bootstrap, "enable.idempotence": True})
    for record in records:
        producer.produce(env.topic, **record)
    assert producer.flush(30) == 0


async def all_committed(env, count):
    return sum((await env.committed()).values()) == count


def test_copy_is_equal_and_a_record_without_a_route_is_a_dead_letter(bootstrap, run):
    env = Environment(bootstrap)
    target, then = f"{env.topic}-copies", int(time.time() - 3600) * 1000
    headers = [("kind", b"copy"), ("none", None), ("twice", b"1"), ("twice", b"\xff")]
    contents = [(b"k", b"v"), (b"k", None), (None, b""), (None, None), (b"", b"\0" * 100_000)]

    async def scenario():
        await env.create()
        send(env, {"value": b"stray"}, {"value": b"noise", "key": b"noise"})
        send(env, *({"key": key, "value": value, "headers": headers, "timestamp": then} for key, value in contents))
        async with running(router(env, {"headers": {"kind": "copy"}, "to": target}, {"key": "noise", "to": []})):
            await until(lambda: all_committed(env, 7))
        return await env.read(target, 5, **COMMITTED), await env.read(f"{env.topic}.dead", 1, **COMMITTED)

    copies, (letter,) = run(scenario())
    assert [(one.key, one.value, list(one.headers), one.timestamp) for one in copies] == [
        (key, value, headers, then) for key, value in contents
    ]
    assert letter.value == b"stray"
    assert dict(letter.headers)["__dlq.errors.message"] == b"no route takes this record"


def test_delayed_record_is_copied_at_its_time_also_through_a_second_route(bootstrap, run):
    env = Environment(bootstrap)
    middle, last = f"{env.topic}-middle", f"{env.topic}-last"
    routes = {"everything": True, "to": middle}, {"from": middle, "everything": True, "to": last}

    async def scenario():
        await env.create()
        async with running(router(env, *routes)):
            send(env, {"value": b"first"})
            await until(lambda: all_committed(env, 1))
            due = int(time.time() * 1000) + 1500
            send(env, {"value": b"later", "headers": {"tautolog.deliver_at": str(due)}}, {"value": b"at once"})
            return due, await env.read(last, 3, **COMMITTED)

    due, copies = run(scenario())
    assert [one.value for one in copies] == [b"first", b"at once", b"later"]
    assert copies[2].timestamp >= due


def test_no_target_gets_a_record_that_one_of_them_refuses_and_the_others_do_not_wait(bootstrap, run, caplog):
    env = Environment(bootstrap)
    wide, narrow = f"{env.topic}-wide", f"{env.topic}-narrow"
    large, past = bytes(30_000), {"tautolog.deliver_at": "2020-01-01T00:00:00Z"}

    async def scenario():
        await env.create()
        async with Admin(bootstrap) as admin:
            await admin.create_topics([NewTopic(narrow, 1, 1, topic_configs={"max.message.bytes": "20000"})])
        send(env, *({"value": value} for value in (b"before", large, b"between", large, b"after")))
        send(env, *({"value": value, "headers": past} for value in (large, b"delayed")))
        async with running(router(env, {"everything": True, "to": [wide, narrow]})):
            topics = {wide: 4, narrow: 4, f"{env.topic}.dead": 3}
            return [await env.read(name, count, **COMMITTED) for name, count in topics.items()]

    *copies, letters = run(scenario())
    assert [[one.value for one in its] for its in copies] == [[b"before", b"between", b"after", b"delayed"]] * 2
    about = [dict(one.headers) for one in letters]
    assert [one["__dlq.errors.offset"] for one in about] == [b"1", b"3", b"5"]
    assert all(one["__dlq.errors.message"].startswith(f"topic {narrow} refuses".encode()) for one in about)
    assert "joining the group again" not in caplog.text


def test_created_target_takes_what_its_source_takes_also_through_a_second_route(bootstrap, run):
    env = Environment(bootstrap, partitions=3)
    middle, last = f"{env.topic}-middle", f"{env.topic}-last"
    worker = router(env, {"from": middle, "everything": True, "to": last}, {"everything": True, "to": middle})

    async def scenario():
        async with Admin(bootstrap) as admin:
            await admin.create_topic(env.topic, 3, {"max.message.bytes": "3000000"})
            async with (
                running(worker),
                AIOKafkaProducer(bootstrap_servers=bootstrap, max_request_size=2**22) as producer,
            ):
                await producer.send_and_wait(env.topic, bytes(2_000_000))
                await until(lambda: all_committed(env, 1))
                assert len(await producer.partitions_for(last)) == 3
                return await env.read(last, 1, **COMMITTED)

    assert [len(one.value) for one in run(scenario())] == [2_000_000]


def test_records_without_a_route_share_their_write_to_the_store(bootstrap, run, monkeypatch):
    env, save, writes = Environment(bootstrap), RetryingStore.save_joined, []

    def counted(self, progress, held):
        writes.extend(progress.dead)
        return save(self, progress, held)

    async def scenario():
        await env.create()
        send(env, *[{"value": b"stray"}] * 100)
        async with running(router(env, {"key": "another", "to": []})):
            return await env.read(f"{env.topic}.dead", 100, **COMMITTED)

    monkeypatch.setattr(RetryingStore, "save_joined", counted)
    assert len(run(scenario())) == 100
    assert 0 < len(writes) < 10


def test_command_copies_each_record_once_and_in_order_although_it_is_killed(bootstrap, run, tmp_path):
    env, count = Environment(bootstrap, partitions=3), size(6000, 60_000)
    even, everything = f"{env.topic}-even", f"{env.topic}-all"
    (tmp_path / "client.properties").write_text("session.timeout.ms=6000\n")
    (tmp_path / "routes.toml").write_text(
        f"""group = "{env.group}"
        route = [
            {{ from = "{env.topic}", key_pattern = "#.0", to = ["{even}", "{everything}"] }},
            {{ from = "{env.topic}", everything = true, to = "{everything}" }},
        ]"""
    )
    command = [sys.executable, "-m", "tautolog", "route", "routes.toml", "--bootstrap", bootstrap]
    command += ["--command-config", "client.properties"]

    async def passed(offsets):
        return sum((await env.committed()).values()) >= offsets

    run(env.create())
    for step in (1, 2, 3):
        numbers = range(count * (step - 1) // 3, count * step // 3)
        send(env, *({"key": f"{n % 50}.{n % 2}", "value": str(n)} for n in numbers))
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as process:
            try:
                offsets = count if step == 3 else numbers.start + 1
                run(until(lambda offsets=offsets: passed(offsets), max_pause_s=0))  # the kill must hit the copying
            finally:
                os.kill(process.pid, signal.SIGTERM if step == 3 else signal.SIGKILL)
    assert process.returncode == 0
    for topic, wanted in ((even, range(0, count, 2)), (everything, range(count))):
        with pytest.raises(TimeoutError):
            run(asyncio.wait_for(env.read(topic, len(wanted) + 1, **COMMITTED), size(3, 8)))
        copies = run(env.read(topic, len(wanted), **COMMITTED))
        assert Counter(int(one.value) for one in copies) == Counter(wanted)
        assert all(one.partition == (murmur2(one.key) & 0x7FFFFFFF) % 3 for one in copies)
        by_key = sorted(copies, key=lambda one: one.key)
        assert by_key == sorted(copies, key=lambda one: (one.key, int(one.value)))
