"""`assert_processed` in the simulator."""

from __future__ import annotations

import asyncio
import re
import time
from contextlib import nullcontext

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, Producer

from tautolog.testing.application.check import Lost
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings


def scenario(*, commit_first, work_s=0.5, kills=True, **arguments):
    """The host is killed while it works on order 2, or just after that."""

    async def test(world):
        cluster, charged, begun = await world.kafka(topics={"orders": 1}), [], []

        async def charge():
            options = {"group_id": "billing", "enable_auto_commit": False, "auto_offset_reset": "earliest"}
            options["isolation_level"] = "read_committed"
            async with AIOKafkaConsumer("orders", bootstrap_servers=cluster.bootstrap, **options) as consumer:
                async for order in consumer:
                    if commit_first:
                        await consumer.commit()
                    begun.append(order.value)
                    await asyncio.sleep(work_s * commit_first)
                    charged.append(order.value)
                    await asyncio.sleep(work_s * (not commit_first))
                    await consumer.commit()

        async def results():
            return charged

        async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, transactional_id="shop") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("orders", b"aborted", b"alice")
            await producer.abort_transaction()
            async with producer.transaction():
                for number in range(1, 4):
                    await producer.send_and_wait("orders", b"%d" % number, b"alice")
        host = world.host("billing").run(charge)
        if kills:
            await world.until(lambda: b"2" in begun)
            host.restart()
        await cluster.assert_processed("orders", results, **arguments)

    return test


def failure(test, folder):
    return Explorer(test, Settings(seeds=1, faults=()), "billing", folder).explore().failure


@pytest.mark.slow
def test_lost_record_has_a_story_and_a_picture(tmp_path):
    text = failure(scenario(commit_first=True), tmp_path)
    story = (
        r"'2' is lost \(key 'alice', offset 3 of partition 0 of orders\)",
        "billing #1  gets it",
        "billing #1  commits offset 4, which is past it",
        "billing #1  ends",
        "billing #2  continues after it",
    )
    assert re.search(".*".join(story), text, re.DOTALL), text
    [picture] = tmp_path.glob(".tautolog/*.html")
    assert "commits offset 4, which is past it" in picture.read_text(encoding="utf-8")


@pytest.mark.slow
def test_duplicate_fails_unless_it_is_allowed(tmp_path):
    assert "'2' was processed twice" in failure(scenario(commit_first=False), tmp_path)
    assert failure(scenario(commit_first=False, allow="duplicates"), tmp_path) == ""


@pytest.mark.slow
def test_slow_application_passes_although_it_needs_longer_than_the_timeout(tmp_path):
    assert failure(scenario(commit_first=True, work_s=20, kills=False, timeout=25), tmp_path) == ""


@pytest.mark.slow
@pytest.mark.parametrize("loses", [False, True])
def test_join_that_a_power_cut_has_taken_is_awaited_but_a_loss_is_not(tmp_path, loses):
    def test(world):
        cluster, charged = world.kafka(topics={"orders": 1}), []
        address = {"bootstrap.servers": cluster.bootstrap}

        def charge():
            consumer = Consumer({**address, "group.id": "billing", "auto.offset.reset": "earliest"})
            consumer.subscribe(["orders"])
            while True:
                if (order := consumer.poll(60)) is not None and not (loses and order.value() == b"1"):
                    charged.append(order.value())

        def send(*orders):
            producer = Producer(address)
            for order in orders:
                producer.produce("orders", order, "alice")
            producer.flush()

        send("1", "2")
        host = world.host("billing").run(charge)
        time.sleep(6)
        host.restart()  # its join waits until the session of the first run has ended
        send("3")
        time.sleep(1)
        cluster.brokers[0].power_off()
        cluster.brokers[0].restart()
        with pytest.raises(Lost) if loses else nullcontext():
            cluster.assert_processed("orders", lambda: charged)
        assert world.now < 30 if loses else world.now > 300

    assert failure(test, tmp_path) == ""
