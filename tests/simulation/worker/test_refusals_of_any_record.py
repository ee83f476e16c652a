"""A broker returns an error for each record of a topic, whatever the record contains."""

from __future__ import annotations

import asyncio
import itertools
import math

import pytest

from support.sizes import sweep
from tautolog.core.broker import Broker
from tautolog.core.controller.creation import Refusal
from tautolog.core.permissions import refusals
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.testing import simulated
from tautolog.worker import SendError, UsageError, Worker
from tautolog.worker.routes.copying import worker_for
from tautolog.worker.routes.file import parse

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=(), limit_seconds=2000)


def refuse(monkeypatch, world, is_refused, cause, count=math.inf):
    """Fail the first `count` of these requests. Return a list that gets their times."""
    receive, times = Broker.receive, []

    def receive_or_refuse(broker, now, sender, request):
        if len(times) >= count or not is_refused(request.body):
            receive(broker, now, sender, request)
            return
        times.append(world.now)
        shape = refusals.shape_of(type(request.body).__name__.removesuffix("Request"), request.version)
        response = refusals.empty_answer(request.body)
        refusals.refuse(response, request.body, shape, Refusal(ErrorCode[cause], None))
        broker.reply(request.token, response)

    monkeypatch.setattr(Broker, "receive", receive_or_refuse)
    return times


def writes_to(topic):
    return lambda body: isinstance(body, ProduceRequest) and body.topic_data[0].name == topic


async def dead_letter(world, guarantee):
    """Let an order fail, and return its dead letter."""
    cluster = await world.kafka(1, {}, {"transaction.state.log.num.partitions": 1})
    for topic in ("orders", "orders.dead"):
        await cluster.create_topic(topic)
    await Worker("web", bootstrap=cluster.bootstrap).send("orders", b"cake")
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", guarantee=guarantee)

    @worker.on("orders", retries=0)
    async def bill(_order):
        raise ValueError("no price")

    running = asyncio.create_task(worker.run())
    assert await world.until(lambda: cluster._read_all([("orders.dead", 0)]), 300)
    worker.stop()
    await running
    (letter,) = cluster._read_all([("orders.dead", 0)])
    return letter


@calm
async def test_backoff_does_not_start_again_while_a_broker_fails(world, monkeypatch):
    cluster = await world.kafka(1)
    await cluster.create_topic("orders")
    times = refuse(monkeypatch, world, writes_to("orders"), "UNKNOWN_SERVER_ERROR")
    web = Worker("web", bootstrap=cluster.bootstrap)
    for _ in range(2):
        with pytest.raises(SendError):
            await web.send("orders", b"cake")
    pauses = [later - earlier for earlier, later in itertools.pairwise(times)]
    assert pauses[0] < 0.2
    assert min(pauses[-5:]) >= 1


@sweep(each=["guarantee"])
@pytest.mark.parametrize(
    ("guarantee", "cause", "count"),
    [
        ("at-least-once", "INVALID_TOPIC_EXCEPTION", 1),
        ("at-least-once", "INVALID_TIMESTAMP", 1),
        ("at-least-once", "UNKNOWN_SERVER_ERROR", 8),
        ("transactional", "INVALID_TOPIC_EXCEPTION", 2),
        ("transactional", "INVALID_TIMESTAMP", 2),
    ],
)
@calm
async def test_dead_letter_stays_whole_if_its_content_is_not_the_cause(world, monkeypatch, guarantee, cause, count):
    times = refuse(monkeypatch, world, writes_to("orders.dead"), cause, count)
    letter = await dead_letter(world, guarantee)
    assert len(times) == count
    assert bytes(letter.value) == b"cake"


@calm
async def test_only_a_stub_that_was_written_is_reported(world, monkeypatch, caplog):
    refuse(
        monkeypatch, world, writes_to("orders.dead"), "INVALID_RECORD", 4
    )  # all three forms, and the whole one again
    letter = await dead_letter(world, "at-least-once")
    assert dict(letter.headers)["tautolog.omitted"] == b"value"
    assert caplog.text.count("was shortened") == 1


@calm
async def test_missing_target_names_why_its_source_is_not_described(world, monkeypatch):
    cluster = await world.kafka(1)
    await cluster.create_topic("orders")
    refuse(monkeypatch, world, lambda body: isinstance(body, DescribeConfigsRequest), "TOPIC_AUTHORIZATION_FAILED")
    routes = parse({"group": "routes", "route": [{"from": "orders", "everything": True, "to": "copies"}]})
    worker = worker_for(routes, bootstrap=cluster.bootstrap, store="memory:")
    with pytest.raises(UsageError, match=r"TOPIC_AUTHORIZATION_FAILED.*grant it DescribeConfigs on orders"):
        await worker.run()
