"""confluent-kafka in the simulator shows the application the same as librdkafka does on real brokers."""

from __future__ import annotations

import difflib
import json
import random
import threading
import time

import pytest
from confluent_kafka import Consumer, Message, Producer
from confluent_kafka.aio import AIOConsumer, AIOProducer

from support.confluent import consuming, producing  # noqa: F401  # they register their scenarios
from support.confluent.comparison import KEPT, simulate
from support.confluent.consuming import MANUAL
from support.confluent.observer import BROKER_CONFIG, SCENARIOS, Observer, recorded
from support.sizes import seeds
from tautolog.testing import assert_holds, simulated


@pytest.mark.slow
@simulated(seeds=seeds(1, 20), faults=())
def test_scenarios_see_what_they_see_with_librdkafka(world):
    kafka = world.kafka(settings=BROKER_CONFIG)
    expected, differences = recorded(), []
    for name, scenario in SCENARIOS.items():
        observer = Observer(name, kafka.bootstrap, kafka.brokers[0])
        world.host(name.replace("_", "-")).run(lambda run=scenario, it=observer: it.call("end", run, it)).result()
        differences += difflib.unified_diff([*expected[name], "end: None"], observer.lines, name, lineterm="", n=1)
    assert not differences, "\n".join(differences)


@pytest.mark.slow
def test_kept_sequences_see_what_they_see_with_librdkafka():
    expected = recorded(KEPT)
    assert {one: seen["lines"] for one, seen in zip(expected, simulate(list(expected)), strict=True)} == expected


class OrderProducer(Producer):
    """It is defined before the simulator replaces its base."""

    def order(self, value):
        self.produce("orders", value)
        assert self.flush() == 0


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_subclasses_and_the_asyncio_clients_work_and_are_recorded(world):
    kafka = await world.kafka(topics={"orders": 1})
    config = {"bootstrap.servers": kafka.bootstrap}
    producer = OrderProducer(config)
    history = kafka.history()
    producer.order(b"apples")
    assert_holds(history)
    assert {event["process"] for event in history} >= {"producer-1"}
    async with AIOProducer(config) as producer:
        delivery = await producer.produce("orders", b"pears")
        await producer.flush()
        assert (await delivery).offset() == 1
    async with AIOConsumer(config | {"group.id": "g", "auto.offset.reset": "earliest"}) as consumer:
        await consumer.subscribe(["orders"])
        messages = await consumer.consume(2, 30)
    assert [message.value() for message in messages] == [b"apples", b"pears"]
    assert isinstance(messages[0], Message)


@pytest.mark.slow
@simulated(seeds=1, faults=())
def test_loop_around_poll_keeps_another_thread_out_for_long_but_not_for_ever(world):
    consumer = Consumer({"bootstrap.servers": world.kafka().bootstrap, "group.id": "g"})
    polls = 0
    for _ in range(10):
        worker = threading.Timer(0.01, consumer.assignment)
        worker.start()
        while worker.is_alive():
            consumer.poll(0.02)
            polls += 1
    assert polls > 200


@pytest.mark.slow
@pytest.mark.parametrize(("state", "connecting_s", "seconds"), [("wait-join", 1.2, 23), ("wait-sync", 0, 9)])
def test_member_waits_for_a_silent_coordinator_as_long_as_with_librdkafka(project, state, connecting_s, seconds):
    def test(world):
        kafka, times = world.kafka(topics={"orders": 1}), []

        def note(statistics):
            if json.loads(statistics)["cgrp"]["join_state"] == state:
                times.append(world.now)

        def consume():
            config = {"bootstrap.servers": kafka.bootstrap, "group.id": "g", "statistics.interval.ms": 100}
            consumer = Consumer(config | {"session.timeout.ms": 6000, "max.poll.interval.ms": 20_000}, stats_cb=note)
            consumer.subscribe(["orders"])
            consumer.poll()

        world.host("shop").run(consume).slow_down(0.3)  # so the broker is paused before the request arrives
        assert world.until(lambda: times)
        time.sleep(connecting_s)
        kafka.brokers[0].pause()
        time.sleep(30)
        assert times[-1] - times[0] == pytest.approx(seconds, abs=0.5)

    assert not project.failure(test)


def copy_in_transactions(bootstrap, name, protocol):
    config = {"bootstrap.servers": bootstrap}
    producer = Producer(config | {"transactional.id": name})
    producer.init_transactions()
    consumer = Consumer(config | protocol | {"group.id": "copy", "auto.offset.reset": "earliest", **MANUAL})
    consumer.subscribe(["orders"])
    while True:  # each error ends the program, and the next run begins at the committed offsets
        if messages := [one for one in consumer.consume(5, 1) if not one.error()]:
            offsets = consumer.position(consumer.assignment())
            producer.begin_transaction()
            for message in messages:
                producer.produce("copies", message.value(), message.key())
                time.sleep(0.1)
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
            producer.commit_transaction()


PROTOCOLS = [{}, {"partition.assignment.strategy": "cooperative-sticky"}, {"group.protocol": "consumer"}]


@pytest.mark.slow
@simulated(seeds=seeds(1, 60))
def test_transactions_copy_each_record_once_under_faults(world):
    kafka = world.kafka(brokers=3, topics={"orders": 3, "copies": 1})
    protocol = random.choice(PROTOCOLS)
    for name in ("first", "second"):
        world.host(name).run(copy_in_transactions, kafka.bootstrap, name, protocol)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for number in range(60):
        producer.produce("orders", str(number), str(number % 7))
        time.sleep(0.5)
    assert producer.flush() == 0
    world.healed()
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["copies"])
    copies = []

    def copied():
        copies.extend(message.value() for message in consumer.consume(100, 0.1))
        return copies

    kafka.assert_processed("orders", copied)


REFUSED = {
    "the setting test.mock.num.brokers=1 of confluent_kafka.Producer": "Producer({'test.mock.num.brokers': 1})",
    "the setting security.protocol=SSL of confluent_kafka.Consumer": "Consumer({'security.protocol': 'SSL'})",
    "confluent_kafka.AdminClient.describe_cluster": "AdminClient({}).describe_cluster()",
}


@pytest.mark.slow
@pytest.mark.parametrize("what", REFUSED)
def test_unknown_setting_or_method_is_refused_with_its_line(project, what):
    project.write(
        shop=f"""
        from confluent_kafka import Consumer, Producer
        from confluent_kafka.admin import AdminClient

        def main():
            try:
                {REFUSED[what]}
            except Exception:
                pass
        """
    )
    failure = project.failure(lambda world: world.host("shop").run("shop:main").result())
    assert f"{what} cannot run in the simulator" in failure
    assert f"shop.py:7: {REFUSED[what]}" in failure


@pytest.mark.slow
def test_wrong_address_is_in_the_log_of_a_failure(project):
    def test(world):
        OrderProducer({"bootstrap.servers": "broker"}).list_topics(timeout=5)

    assert "confluent-kafka: broker:9092: no host has this name" in project.failure(test)
