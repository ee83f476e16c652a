"""A dead letter keeps its whole message if any codec makes that fit, and its topic does not drop it."""

from __future__ import annotations

import asyncio
import json
import random

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from support.managed_limits import ManagedLimits, batches_of
from support.sizes import sweep
from support.wire.admin import Admin
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker
from tautolog.worker.errors import UsageError

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())
BROKER = {"transaction.state.log.num.partitions": 1}
LIMIT = {"max.message.bytes": "60000"}
ORDER = json.dumps([{"item": "tea", "line": number} for number in range(5000)]).encode()
FAR_REPETITIONS = random.Random(0).randbytes(40_000) * 4
"""gzip looks back only 32 KB."""
guarantees = pytest.mark.parametrize("guarantee", ["at-least-once", "transactional"])


def note_codecs(limits):
    """Return a list that gets the codec of each batch that the worker sends."""
    codecs = []
    limits.violates = lambda request: codecs.extend(Codec(parse(batch).compression) for batch in batches_of(request))
    return codecs


def rejecting(cluster, guarantee="at-least-once", **kafka):
    kafka["client_id"] = "shop"
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", guarantee=guarantee, kafka=kafka)

    @worker.on("orders")
    async def ship(_order):
        raise Reject("the warehouse is down")

    return worker


async def letters_of(world, values, guarantee, limit=LIMIT, **kafka):
    """Let the messages of one key fail, and return the value of each letter, or None for a stub."""
    cluster = await world.kafka(1, {}, BROKER)
    for topic in ("orders", "orders.dead"):
        await cluster.create_topic(topic, 1, limit)
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, compression_type="zstd") as producer:
        for value in values:
            await producer.send_and_wait("orders", value, key=b"Ada")
    worker = rejecting(cluster, guarantee, **kafka)
    settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    async with (
        AIOKafkaConsumer("orders.dead", bootstrap_servers=cluster.bootstrap, **settings) as consumer,
        asyncio.TaskGroup() as tasks,
    ):
        tasks.create_task(worker.run())
        letters = [await asyncio.wait_for(consumer.getone(), 60) for _ in values]
        worker.stop()
    return [None if "tautolog.omitted" in dict(letter.headers) else letter.value for letter in letters]


@pytest.mark.quick
@guarantees
@calm
async def test_letter_that_is_too_large_is_compressed(world, monkeypatch, guarantee):
    codecs = note_codecs(ManagedLimits(world, monkeypatch))
    values = [ORDER, b"small", FAR_REPETITIONS, b"last"]
    assert await letters_of(world, values, guarantee) == values
    assert codecs[-1] == Codec.uncompressed


@guarantees
@calm
async def test_max_request_size_limits_the_compressed_letter(world, monkeypatch, guarantee):
    codecs = note_codecs(ManagedLimits(world, monkeypatch))
    values = [ORDER, random.Random(0).randbytes(70_000), FAR_REPETITIONS]
    letters = await letters_of(world, values, guarantee, limit={}, max_request_size=60_000)
    assert letters == [ORDER, None, FAR_REPETITIONS]
    assert {Codec.gzip, Codec.zstd} <= set(codecs)


@sweep()
@pytest.mark.parametrize("refusal", ["UNSUPPORTED_COMPRESSION_TYPE", "UNSUPPORTED_FOR_MESSAGE_FORMAT"])
@guarantees
@calm
async def test_cluster_without_compression_gets_a_stub(world, monkeypatch, guarantee, refusal):
    limits = ManagedLimits(world, monkeypatch)
    limits.compression_error = ErrorCode[refusal]
    codecs = note_codecs(limits)
    assert await letters_of(world, [ORDER, b"small"], guarantee) == [None, b"small"]
    assert set(codecs) == {Codec.uncompressed, Codec.gzip}


@pytest.mark.quick("compact")
@pytest.mark.parametrize(
    ("config", "value", "safe"),
    [
        pytest.param("cleanup.policy", "compact", "delete", id="compact"),
        pytest.param("cleanup.policy", "compact,delete", "delete", id="both"),
        pytest.param("retention.ms", "60000", "604800000", id="minute"),
    ],
)
@calm
async def test_topic_that_would_drop_letters_is_refused(world, config, value, safe):
    cluster = await world.kafka(1, {"orders": 1})
    await cluster.create_topic("orders.dead", 1, {config: value})
    worker = rejecting(cluster)
    with pytest.raises(UsageError, match=f"has {config}={value}: .* alter orders.dead --config {config}={safe}"):
        await worker.run(lambda _: worker.stop())


@pytest.mark.parametrize("of_source", [{}, {"cleanup.policy": "delete"}], ids=["default", "own"])
@calm
async def test_new_topic_takes_no_default_that_drops_letters(world, of_source):
    cluster = await world.kafka(1, {}, {"log.cleanup.policy": "compact,delete", "log.retention.ms": 60_000})
    await cluster.create_topic("orders", 1, of_source)
    worker = rejecting(cluster)
    await worker.run(lambda _: worker.stop())
    async with Admin(cluster.bootstrap) as admin:
        (response,) = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, "orders.dead")])
    configs = {name: value for name, value, *_ in response.resources[0][4]}
    assert (configs["cleanup.policy"], configs["retention.ms"]) == ("delete", "604800000")
