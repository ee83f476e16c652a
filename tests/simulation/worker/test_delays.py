"""Delay and expiry without faults of hosts: times, order, clocks, long waits, and topics that an operator changes."""

from __future__ import annotations

import asyncio
import logging
import time

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

from support.delays import DAY, DUE, WAIT, YEAR, Shop
from support.sizes import seeds, size
from support.wire.admin import Admin
from tautolog.testing import simulated
from tautolog.worker import Retry, Worker
from tautolog.worker.connections import connection
from tautolog.worker.delay import intake, topics
from tautolog.worker.group import observer

LATEST = 0.8
"""The seconds that a message may be late: a tick, a transaction and a fetch."""


def warnings():
    """The texts that the workers log from now on."""
    texts = []
    handler = logging.Handler(logging.WARNING)
    handler.emit = lambda record: texts.append(record.getMessage())
    logging.getLogger("tautolog.worker").addHandler(handler)
    return texts


async def reasons(shop):
    letters = await shop.records("orders.dead")
    return {int(one.value): dict(one.headers)["__dlq.errors.message"].decode() for one in letters}


async def started(world, guarantee="transactional", **settings):
    shop = await Shop.create(world, guarantee, **settings)
    shop.start()
    await shop.send([0], -1)
    assert await world.until(lambda: shop.runs)
    shop.runs.clear()
    return shop


async def messages_are_punctual_in_order_and_counted_and_their_records_are_deleted(world):
    pytest.MonkeyPatch().setattr(topics, "TRIM_SECONDS", 3)  # each run has a process of its own
    shop = await started(world)
    await shop.send([0.3, 1.7, 3.1, 7.9, 15.6, 0, YEAR], 100)
    await shop.send([20] * 30, since=time.time(), pause=0.4)  # each takes another path
    await world.until(lambda: 103 in shop.numbers)
    assert await shop.waiting() in {31, 32}
    await world.until(lambda: len(shop.runs) == 36)
    assert shop.numbers == [105, 100, 101, 102, 103, 104, *range(30)]
    assert all(0 <= run.late < LATEST for run in shop.runs), [run.late for run in shop.runs]
    await asyncio.sleep(7)
    assert await shop.waiting() == 1
    assert [record.value for record in await shop.records(WAIT) if record.partition] == [b"106"]
    assert await shop.records(DUE) == []


@pytest.mark.slow
@simulated(seeds=seeds(1, 3), faults=())
async def test_message_waits_a_year_while_records_offsets_and_transactional_ids_expire(world):
    checks = ("log.retention.check.interval.ms", "offsets.retention.check.interval.ms")
    often = dict.fromkeys((*checks, "transaction.remove.expired.transaction.cleanup.interval.ms"), 500)
    shop = await started(world, settings=often)
    await shop.send([2, YEAR], more=[("source", b"shop")])
    (sent,) = [record for record in await shop.records("orders") if record.value == b"1"]
    await asyncio.sleep(4)

    async def skip(seconds):
        for host in (*shop.hosts, *shop.cluster.brokers):
            host.set_clock(seconds)
        await asyncio.sleep(4)

    await skip(200 * DAY)
    shop.hosts[0].stop()
    await asyncio.sleep(2)
    await skip(100 * DAY)
    shop.hosts[0].restart()
    await skip(0)
    await skip(65 * DAY - 40)
    assert (shop.numbers, await shop.records("orders")) == ([0], [])
    assert await world.until(lambda: len(shop.runs) > 1)
    _, late, message = shop.runs[1]
    assert 0 <= late < LATEST
    assert (message.topic, message.partition, message.key) == ("orders", sent.partition, b"k")
    assert (message.timestamp, message.headers) == (sent.timestamp, sent.headers)
    assert message.id.endswith(f":{sent.partition}:{sent.offset}")


async def group_that_must_not_reset_its_offsets_needs_none_for_its_due_topic(world):
    shop = await Shop.create(world, "at-least-once")
    shop.kafka["auto_offset_reset"] = "none"
    async with AIOKafkaConsumer(bootstrap_servers=shop.cluster.bootstrap, group_id="shop") as operator:
        partitions = [TopicPartition("orders", number) for number in range(2)]
        operator.assign(partitions)
        await operator.commit(dict.fromkeys(partitions, 0))
    shop.start()
    await shop.send([5, None])
    assert await world.until(lambda: len(shop.runs) == 2, 30)
    assert shop.numbers == [1, 0]


async def wrong_clock_makes_no_message_early_and_holds_up_no_other(world):
    shop = await started(world, "at-least-once")
    (host,) = shop.hosts
    host.set_clock(3600)
    await shop.send([3600 + 3])  # it gets into a short level, with a tick that is an hour ahead
    await asyncio.sleep(0.3)
    host.set_clock(-3600)
    await shop.send([3, 2.2], 1)
    await asyncio.sleep(5)
    assert shop.numbers == [2, 1]

    shop.after = lambda order: order.value == b"3" and host.set_clock(-6)
    await shop.send([1, 1], 3, since=time.time())  # the second is in the due topic when the clock is set back
    await asyncio.sleep(10)
    assert shop.numbers == [2, 1, 3, 4]
    assert all(0 <= run.late < LATEST for run in shop.runs)


async def expired_messages_become_dead_letters_and_the_rest_of_their_batch_runs(world):
    shop = await Shop.create(world, batch=10, expires_after=20)

    def fail(order):
        if order.value == b"6":
            raise Retry(after=30)

    def expires(seconds):
        return [("tautolog.expires_at", b"%d" % ((time.time() + seconds) * 1000))]

    shop.after = fail
    await shop.send([None, 1])
    await asyncio.sleep(25)
    await shop.send([None], 2, more=expires(-1))
    await shop.send([None, 30], 3)  # the age of a delayed message counts from its time
    await shop.send([YEAR], 5, more=expires(DAY))
    await shop.send([2], 6, key=b"another key")
    shop.start()
    await asyncio.sleep(40)
    assert sorted(shop.numbers) == [3, 4, 6]
    found = await reasons(shop)
    assert sorted(found) == [0, 1, 2, 5, 6]
    assert all(found[number].endswith("s old, and expires_after is 20 s") for number in (0, 1, 6))
    assert found[2].startswith("expired: tautolog.expires_at is 2023-")
    assert "is not after tautolog.deliver_at" in found[5]


async def message_that_a_crash_has_written_twice_runs_once(world, guarantee="inbox"):
    shop = await Shop.create(world, guarantee)
    finish, killed = intake.Intake._finish, []

    def forget_once(self, partition, taken):
        if killed:
            finish(self, partition, taken)
        else:
            killed.append(True)

    pytest.MonkeyPatch().setattr(intake.Intake, "_finish", forget_once)
    await shop.send([15], key=None)
    shop.start()
    assert await shop.until(shop.waiting, 1) == 1
    shop.hosts[0].restart()
    assert await shop.until(shop.waiting, 2) == 2
    assert await shop.until(shop.waiting, 0) == 0
    await asyncio.sleep(3)
    assert shop.numbers == [0]


async def idle_delayed_topics_do_not_hold_up_another(world):
    names, late = ("orders", "idle", "also-idle"), []
    cluster = await world.kafka(1, dict.fromkeys(names, 1))

    async def note(order):
        late.append(time.time() - int(order.headers[-1][1]) / 1000)

    async def work():
        worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:")
        for topic in names:
            worker.on(topic, delayed=True)(note)
        await worker.run()

    world.host("worker").run(work)
    await asyncio.sleep(6)
    await Shop(world, cluster, None).send([1] * 4, pause=1)
    assert await world.until(lambda: len(late) == 4)
    assert max(late) < LATEST, late


QUICK = (
    messages_are_punctual_in_order_and_counted_and_their_records_are_deleted,
    group_that_must_not_reset_its_offsets_needs_none_for_its_due_topic,
    wrong_clock_makes_no_message_early_and_holds_up_no_other,
    expired_messages_become_dead_letters_and_the_rest_of_their_batch_runs,
    message_that_a_crash_has_written_twice_runs_once,
    idle_delayed_topics_do_not_hold_up_another,
)


@pytest.mark.slow
@simulated(seeds=len(QUICK), faults=())
async def test_quick_scenarios(world):
    """Each seed has another one, because a test for each would start Python for each."""
    await QUICK[world._world.choices.seed % len(QUICK)](world)


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_lease_lets_a_second_copy_not_run_either(world):
    await message_that_a_crash_has_written_twice_runs_once(world, "lease")


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_mover_that_cannot_reach_a_level_leaves_the_group(world):
    texts = warnings()
    pytest.MonkeyPatch().setattr(observer, "SILENCE_SECONDS", 1000)  # that of the assigned partitions
    shop = await Shop.create(world, "at-least-once", brokers=3)
    shop.start()
    await shop.send([YEAR])
    assert await shop.until(shop.waiting, 1) == 1
    coordinator = shop.cluster.leader("__consumer_offsets")
    shop.hosts[0].cut_off(next(broker for broker in shop.cluster.brokers if broker.name != coordinator.name))
    assert await world.until(lambda: any(f"{WAIT} could not be read" in text for text in texts), 200), texts


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_each_group_has_its_own_waiting_messages(world):
    shop = await Shop.create(world, "at-least-once")
    shop.kafka["auto_offset_reset"] = "latest"  # it must not apply to the due topic
    for group in ("shop", "another group"):
        world.host(group.replace(" ", "-")).run(lambda group=group: shop.work(group))
    await asyncio.sleep(5)
    await shop.send([3])
    await asyncio.sleep(10)
    assert shop.numbers == [0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("topic", size([WAIT], [WAIT, DUE]))
@simulated(seeds=seeds(1, 2), faults=())
async def test_deleted_topic_is_reported_and_created_again(world, topic):
    texts = warnings()
    shop = await started(world, "at-least-once")
    async with Admin(shop.cluster.bootstrap) as admin:
        await admin.delete_topics([topic])
    await asyncio.sleep(1)
    await shop.send([1])
    assert await world.until(lambda: shop.runs, 100), texts
    assert any(f"topic {topic} was deleted, and the delayed messages in it are lost" in text for text in texts)


@pytest.mark.slow
@pytest.mark.parametrize(("delayed", "guarantee"), [(None, "inbox"), (False, "transactional")])
@simulated(seeds=1, faults=())
async def test_waiting_messages_are_delivered_after_delayed_is_removed(world, delayed, guarantee):
    texts = warnings()
    shop = await started(world, guarantee)
    await shop.send([20])
    assert await shop.until(shop.waiting, 1) == 1
    shop.hosts[0].stop()
    await asyncio.sleep(1)
    shop.subscription["delayed"] = delayed
    offsets = []
    shop.after = lambda order: offsets.append(order.offset)
    shop.start()
    assert await world.until(lambda: shop.runs, 30)
    assert (shop.numbers, offsets) == ([0], [1])
    assert 0 <= shop.runs[0].late < LATEST

    await shop.send([DAY], 1)  # no further message begins to wait
    await asyncio.sleep(3)
    assert (await shop.waiting(), shop.numbers) == (0, [0] if delayed is None else [0, 1])

    async with Admin(shop.cluster.bootstrap) as admin:
        await admin.delete_topics([WAIT, DUE])
    assert await world.until(lambda: any("stops reading" in text for text in texts), 30), texts
    await shop.send([None], 2)
    assert await world.until(lambda: 2 in shop.numbers, 30)
    async with AIOKafkaConsumer(bootstrap_servers=shop.cluster.bootstrap) as consumer:
        assert not {WAIT, DUE} & await consumer.topics()


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_failed_write_to_the_wait_topic_is_repeated(world):
    records, failures = intake.Intake._records, [TimeoutError()]

    def fail_once(self, taken):
        if failures:
            raise failures.pop()
        return records(self, taken)

    pytest.MonkeyPatch().setattr(intake.Intake, "_records", fail_once)
    shop = await Shop.create(world, "at-least-once")
    shop.start()
    await shop.send([15])
    await asyncio.sleep(20)
    assert (failures, shop.numbers) == ([], [0])


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_foreign_record_in_a_wait_topic_becomes_a_dead_letter(world):
    shop = await started(world)
    async with AIOKafkaProducer(bootstrap_servers=shop.cluster.bootstrap) as producer:
        for number, (key, partition) in enumerate([(None, 3), (b"\x02" * 50, 3), (b"short", 20), (b"positions", 0)]):
            await producer.send_and_wait(WAIT, b"%d" % number, key, partition)
    await asyncio.sleep(1)
    shop.hosts[0].restart()
    await shop.send([2.1], 9)
    await asyncio.sleep(20)
    assert shop.numbers == [9]
    assert [(number, why[:27]) for number, why in sorted((await reasons(shop)).items())] == [
        (number, "it is not a delayed message") for number in range(3)
    ]


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_waiting_messages_cost_almost_no_requests(world):
    shop = await started(world)
    await shop.send([DAY, YEAR])
    await asyncio.sleep(70)
    ask, asked = connection.BrokerConnection.ask, []

    def counted(self, api, request, seconds):
        asked.append(repr(request))
        return ask(self, api, request, seconds)

    pytest.MonkeyPatch().setattr(connection.BrokerConnection, "ask", counted)
    await asyncio.sleep(60)
    assert 0 < sum(WAIT in request for request in asked) <= 20
