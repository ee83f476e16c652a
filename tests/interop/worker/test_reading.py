"""A worker reads every message once it runs: whatever happens to its topic, and within its memory."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import NewPartitions, RecordsToDelete
from aiokafka.structs import OffsetAndMetadata

from support.served import Program, wait_for
from support.wire.admin import Admin
from support.workers import QUICK, Environment, running, until
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.offset_fetch import OffsetFetchResponse
from tautolog.protocol.records import codecs
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.reading import reading
from tautolog.worker.running import run as worker_running
from tautolog.worker.store.memory import MemoryStore


@pytest.fixture
def env(bootstrap):
    return Environment(bootstrap)


@pytest.fixture
def store(monkeypatch):
    """One store for all runs."""
    shared = MemoryStore("shop")
    monkeypatch.setattr(worker_running, "open_store", lambda *_: shared)
    return shared


def collecting(env, **settings):
    worker, seen = env.worker(kafka=QUICK | {"metadata_max_age_ms": 200} | settings), []

    @worker.on(env.topic)
    async def process(message):
        seen.append(message.value)

    return worker, seen


async def committed(env, offsets):
    async def reached():
        return await env.committed() == offsets

    await until(reached)


async def reported(store, condition):
    async def holds():
        return any(map(condition, await store.workers()))

    await until(holds)


async def create_again(env):
    async with Admin(env.bootstrap) as admin:
        await admin.delete_topics([env.topic])
    await env.create()


def values(*texts):
    return [(None, text) for text in texts]


def test_latest_skips_only_what_was_there_before_the_first_run(env, store):
    """The same worker runs twice, on two event loops."""
    worker, seen = collecting(env, auto_offset_reset="latest")

    async def first():
        await env.create()
        await env.send(*values(b"history"))
        async with running(worker):
            await committed(env, {0: 1})

    async def second():
        async with Admin(env.bootstrap) as admin:
            await admin.create_partitions({env.topic: NewPartitions(2)})
        await env.send(*values(b"between"), partition=0)
        await env.send(*values(b"new partition"), partition=1)
        async with running(worker):
            await until(lambda: len(seen) >= 2)

    asyncio.run(first())
    asyncio.run(second())
    assert sorted(seen) == [b"between", b"new partition"]


def test_missing_topic_is_awaited_and_not_created(env, caplog):
    worker, seen = collecting(env, auto_offset_reset="latest")

    async def scenario():
        ready = asyncio.Event()
        task = asyncio.create_task(worker.run(lambda _: ready.set()))
        await ready.wait()
        async with Admin(env.bootstrap) as admin:
            assert env.topic not in await admin.list_topics()
        await env.create()
        await env.send(*values(b"first"))
        await until(lambda: seen)
        worker.stop()
        await task

    asyncio.run(scenario())
    assert "the worker waits for it" in caplog.text


def test_topic_that_is_created_again_during_a_stall_is_read_from_its_beginning(env, store):
    worker, seen = collecting(env)

    async def replace():
        await create_again(env)
        await env.send(*values(*[b"new"] * 5))

    async def scenario():
        await env.create()
        await env.send(*values(*[b"old"] * 3))
        async with running(worker):
            await until(lambda: len(seen) == 3)
            with ThreadPoolExecutor() as threads:
                threads.submit(asyncio.run, replace()).result()  # blocks the worker's event loop
            await committed(env, {0: 5})

    asyncio.run(scenario())
    assert seen == [b"old"] * 3 + [b"new"] * 5


@pytest.mark.parametrize("guarantee", ["at-least-once", "inbox"])
def test_late_commit_for_a_deleted_topic_is_not_used(env, guarantee, tmp_path):
    worker, seen = collecting(env)
    inbox = guarantee == "inbox"
    if inbox:
        worker.guarantee, worker.store = guarantee, f"sqlite:///{tmp_path}/store"

    async def scenario():
        place = TopicPartition(env.topic, 0)
        await env.create()
        await env.send(*values(b"old"))
        async with running(worker):
            await committed(env, {0: 1})
        async with Admin(env.bootstrap) as admin:
            late = await admin.committed(env.group, [place])
        assert not inbox or late[place].metadata.startswith("tautolog inbox="), "the store has the topic id"
        await create_again(env)
        await env.send((b"key", b"a"), (b"key", b"b"))  # messages without a key may run in any order
        await commit(env, late)
        async with running(worker):
            await committed(env, {0: 2})

    asyncio.run(scenario())
    assert seen == [b"old", b"a", b"b"]


async def commit(env, offsets):
    async with AIOKafkaConsumer(bootstrap_servers=env.bootstrap, group_id=env.group, enable_auto_commit=False) as one:
        one.assign(list(offsets))
        await one.commit(offsets)


def test_error_instead_of_the_committed_offsets_is_not_read_as_no_offset(env, monkeypatch):
    worker, seen = collecting(env)
    real, loading = KnownCluster.ask, [(7, OffsetFetchResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))]

    async def answer(cluster, node, api, *rest, **options):
        if loading and api.name == "OffsetFetch":
            return loading.pop()
        return await real(cluster, node, api, *rest, **options)

    async def scenario():
        await env.create()
        await env.send(*values(b"a", b"b"))
        await commit(env, {TopicPartition(env.topic, 0): OffsetAndMetadata(1, "")})
        monkeypatch.setattr(KnownCluster, "ask", answer)
        async with running(worker):
            await until(lambda: b"b" in seen)

    asyncio.run(scenario())
    assert (seen, loading) == ([b"b"], [])


@pytest.mark.parametrize(("offset", "sentence"), [(1, "offsets 1 to 2 were deleted"), (9, "its log ends at 5")])
def test_offset_outside_the_log_is_reported(env, store, caplog, offset, sentence):
    worker, seen = collecting(env, auto_offset_reset="latest" if offset == 1 else "earliest")

    async def scenario():
        place = TopicPartition(env.topic, 0)
        await env.create()
        await env.send(*values(b"0", b"1", b"2", b"3", b"4"))
        await commit(env, {place: OffsetAndMetadata(offset, "")})
        async with Admin(env.bootstrap) as admin:
            await admin.delete_records({place: RecordsToDelete(3)})
        async with running(worker):
            await committed(env, {0: 5})
            if offset == 1:
                await reported(store, lambda report: report.deleted == 2)

    asyncio.run(scenario())
    assert seen == [b"3", b"4"]
    assert sentence in caplog.text


def test_lag_is_zero_behind_markers_and_aborted_records(env, store):
    worker, seen = collecting(env)

    async def scenario():
        await env.create()
        async with AIOKafkaProducer(bootstrap_servers=env.bootstrap, transactional_id=env.group) as producer:
            for value, end in ((b"kept", producer.commit_transaction), (b"aborted", producer.abort_transaction)):
                await producer.begin_transaction()
                await producer.send_and_wait(env.topic, value)
                await end()
        async with running(worker):
            await committed(env, {0: 4})
            await reported(store, lambda report: report.lag == {f"{env.topic}-0": 0})

    asyncio.run(scenario())
    assert seen == [b"kept"]


def test_batch_that_expands_too_far_becomes_a_dead_letter(env, monkeypatch):
    worker, seen = collecting(env)
    monkeypatch.setattr(codecs, "MOST_BYTES", 100_000)

    async def scenario():
        await env.create()
        async with AIOKafkaProducer(bootstrap_servers=env.bootstrap, compression_type="zstd") as producer:
            for value in (b"before", bytes(200_000), b"after"):
                await producer.send_and_wait(env.topic, value)
        async with running(worker):
            await committed(env, {0: 3})
        return dict((await env.read(f"{env.topic}.dead", 1))[0].headers)

    assert b"offsets 1 to 1" in asyncio.run(scenario())["__dlq.errors.message"]
    assert seen == [b"before", b"after"]


def test_stuck_partitions_stay_within_the_memory_and_starve_no_other(env, monkeypatch):
    limit, size, readers, most, seen = 1_000_000, 20_000, [], [0], []
    env.partitions = 8
    add = reading.Reader.add
    monkeypatch.setattr(reading.Reader, "add", lambda *arguments: (readers.append(arguments[0]), add(*arguments)))
    worker, free = env.worker(in_flight_bytes=limit), asyncio.Event()

    @worker.on(env.topic)
    async def process(message):
        if message.partition:
            await free.wait()
        elif len(message.value) == size and seen.count(0) < 50:
            sources = readers[-1].sources.values()
            most.append(sum(one.backlog.fetched_bytes + reading._memory(one) for one in sources))
        seen.append(message.partition)

    async def scenario():
        await env.create()
        for number in range(1, 8):
            await env.send(*[(b"key", bytes(size))] * 50, partition=number)
        async with running(worker):
            await until(
                lambda: readers and all(one.partition.offsets.unfinished for one in [*readers[-1].sources.values()][1:])
            )
            await env.send(*[(b"key", bytes(size))] * 50, (b"key", bytes(limit)), partition=0)
            await until(lambda: seen == [0] * 51)
            free.set()
            await until(lambda: len(seen) == 401)

    asyncio.run(scenario())
    assert limit / 4 < most[1] < limit, "seven partitions have 7 MB"


def test_command_leaves_the_logging_of_the_application_alone(broker, tmp_path):
    env = Environment(broker.bootstrap)
    (tmp_path / "shop.py").write_text(
        "import logging, tautolog.worker\nlogging.basicConfig(level='INFO', format='MINE %(message)s')\n"
        f"worker = tautolog.worker.Worker({env.group!r}, bootstrap={env.bootstrap!r})\n"
        f"worker.on({env.topic!r})(lambda message: logging.getLogger('shop').info('charged'))\n"
    )
    asyncio.run(env.send(*values(b"x")))
    log, command = tmp_path / "log", [sys.executable, "-m", "tautolog", "work", "shop:worker"]
    with log.open("w") as file, Program(command, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=file) as worker:
        wait_for(lambda: "MINE charged\n" in log.read_text() or worker.poll() is not None)
        worker.terminate()
    assert "MINE charged\n" in log.read_text()
