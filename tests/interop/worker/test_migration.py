"""A worker takes over from a service that uses another client: it keeps the partitions of its keys, and its group."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor
from click.testing import CliRunner
from confluent_kafka import Producer

from support.workers import QUICK, Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.cli.workers import work_launch
from tautolog.worker import WorkerError

KEYS = [b"customer-%d" % number for number in range(30)]


@pytest.mark.parametrize(
    ("guarantee", "partitioner"),
    [
        ("at-least-once", None),
        *((guarantee, "consistent_random") for guarantee in ("at-least-once", "inbox", "transactional")),
    ],
)
def test_keys_go_to_the_partitions_that_librdkafka_chooses(bootstrap, tmp_path, guarantee, partitioner):
    orders, invoices = Environment(bootstrap), Environment(bootstrap, partitions=7)
    kafka = {**QUICK, "partitioner": partitioner} if partitioner else QUICK
    worker = orders.worker(guarantee=guarantee, store=f"sqlite:///{tmp_path}/shop.db", kafka=kafka)

    @worker.on(orders.topic)
    async def bill(_order):
        for key in KEYS:
            await worker.send(invoices.topic, b"worker", key=key)

    async def scenario():
        await asyncio.gather(orders.create(), invoices.create())
        producer = Producer(
            {"bootstrap.servers": bootstrap, **({} if partitioner else {"partitioner": "murmur2_random"})}
        )
        for key in KEYS:
            producer.produce(invoices.topic, b"librdkafka", key)
        producer.flush()
        await orders.send((None, b"1"))
        async with running(worker):
            return await invoices.read(invoices.topic, 2 * len(KEYS))

    records = asyncio.run(scenario())
    ours, theirs = (
        {record.key: record.partition for record in records if record.value == writer}
        for writer in (b"worker", b"librdkafka")
    )
    assert ours == theirs
    assert len(ours) == len(KEYS)


@pytest.mark.parametrize("partitioner", ["murmur2_random", "consistent_random"])
def test_file_of_another_client_moves_no_key_and_rejects_no_record(tmp_path, monkeypatch, partitioner):
    started = []

    async def run(workers, _supervisor, command):
        started.append((workers[0].kafka, command))
        return 0

    monkeypatch.setattr(work_launch, "run", run)
    monkeypatch.setattr("gc.set_threshold", lambda _: None)
    monkeypatch.setattr("logging.lastResort", None)  # restored afterwards
    monkeypatch.chdir(tmp_path)
    (tmp_path / "routes.toml").write_text('group = "g"\n[[route]]\nfrom = "a"\nto = "b"\neverything = true\n')
    (tmp_path / "client.properties").write_text("partitioner=consistent_random\nmax.request.size=20000\n")
    arguments = ["route", "routes.toml", "--command-config", "client.properties"]
    assert "--partitioner" in CliRunner().invoke(tautolog, arguments).stderr
    assert not started
    result = CliRunner().invoke(tautolog, [*arguments, "--partitioner", partitioner])
    ((kafka, command),) = started
    assert kafka == {"partitioner": partitioner}
    assert command[command.index("--partitioner") + 1] == partitioner
    assert "max.request.size" in result.stderr


@pytest.mark.parametrize("assignor", [RangePartitionAssignor, StickyPartitionAssignor])
def test_advice_for_a_group_with_another_assignor_works(bootstrap, assignor):
    env, handled = Environment(bootstrap, partitions=2), []
    settings = {**QUICK, "partition_assignment_strategy": [assignor]}
    refused, advised = env.worker(), env.worker(kafka=settings)
    for worker in (refused, advised):
        worker.on(env.topic)(lambda message: handled.append(message.partition))

    async def scenario():
        await env.create()
        async with AIOKafkaConsumer(env.topic, bootstrap_servers=bootstrap, group_id=env.group, **settings) as old:
            with pytest.raises(WorkerError, match=r"roundrobin .* stop them first.*partition_assignment_strategy"):
                await refused.run()
            async with running(advised):
                await until(lambda: len(old.assignment()) == 1)
                for partition in range(2):
                    await env.send((None, b"1"), partition=partition)
                await until(lambda: handled)
                assert {*handled, *(partition.partition for partition in old.assignment())} == {0, 1}

    asyncio.run(scenario())
