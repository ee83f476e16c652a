"""`world.settled()` waits for each group, and fails if it cannot know that they have caught up."""

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.sizes import seeds
from tautolog.worker import Worker


async def consume(kafka, group, done, *, topic="orders", work_s=0.0, start_s=0.0, limit=None, commits=True):
    await asyncio.sleep(start_s)
    options = {"group_id": group, "enable_auto_commit": False, "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(topic, bootstrap_servers=kafka.bootstrap, **options) as consumer:
        async for record in consumer:
            await asyncio.sleep(work_s)
            done.add(record.value)
            if commits:
                await consumer.commit()
            if len(done) == limit:
                return


async def with_orders(world, count=3):
    kafka = await world.kafka(topics={"orders": 2, "invoices": 1})
    async with AIOKafkaProducer(bootstrap_servers=kafka.bootstrap) as producer:
        for number in range(count):
            await producer.send_and_wait("orders", b"%d" % number, partition=0)
    return kafka


@pytest.mark.parametrize("second", [{"work_s": 40}, {"start_s": 40}, {"limit": 3}], ids=["slow", "late", "finished"])
def test_quick_group_does_not_hide_another(project, second):
    async def test(world):
        kafka, quick, other = await with_orders(world), set(), set()
        world.host("quick").run(lambda: consume(kafka, "quick", quick))
        world.host("other").run(lambda: consume(kafka, "other", other, **second))
        await world.settled()
        assert len(quick) == len(other) == 3
        assert world.now < 150

    assert not project.failure(test)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"commits": False}, "billing has committed nothing in orders-0, which ends at 3"),
        ({"start_s": 1000}, "no consumer group has read a topic for 20 s"),
    ],
    ids=["stuck", "absent"],
)
def test_group_that_does_not_catch_up_fails_the_test(project, options, words):
    async def test(world):
        kafka = await with_orders(world)
        world.host("billing").run(lambda: consume(kafka, "billing", set(), **options))
        await world.settled(timeout=20)

    assert words in project.failure(test)


def test_plain_test_needs_kafka(project):
    assert "call world.kafka() first" in project.failure(lambda world: world.settled())


@pytest.mark.slow
def test_pipeline_of_workers_has_finished_after_faults(project):
    async def test(world):
        kafka, done = await with_orders(world, 20), set()

        async def billing():
            worker = Worker("billing", bootstrap=kafka.bootstrap)

            @worker.on("orders")
            async def bill(message):
                await asyncio.sleep(3)
                await worker.send("invoices", message.value)

            await worker.run()

        world.host("billing").run(billing)
        world.host("mail").run(lambda: consume(kafka, "mail", done, topic="invoices"))
        await world.settled()
        assert len(done) == 20

    faults = ("kill", "cut-off", "pause", "power-off")
    assert not project.failure(test, seeds=seeds(2, 40), faults=faults, limit_seconds=1800)


def test_call_without_await_fails_the_test(project):
    async def test(world):
        await with_orders(world)
        world.settled()

    async def with_tasks(world):
        tasks = [asyncio.create_task(world.until(bool)) for _ in range(2)]
        tasks[0].cancel()

    assert "the test never awaits settled(), so that call has done nothing" in project.failure(test)
    assert not project.failure(with_tasks)
