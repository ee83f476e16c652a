"""What a power cut leaves with the `--fsync` of `tautolog serve`, and in a cluster whose nodes have different modes."""

import pytest

from support.clusters.sim_lab import Lab, commit
from tautolog.cli.server.serve import syncing
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.net.server.node import Fsync

DEFAULT = Fsync(syncing({})[0])
ORDERS = "orders", 0


def send_all(lab, values):
    producer = lab.producer(f"producer-{lab.now_ms}")
    for value in values:
        assert lab.sent(producer, value).outcome == "ok"
    producer.kill()


def numbered(word, count):
    return [b"%s %d" % (word, number) for number in range(count)]


def cut_power(lab, *brokers):
    for broker in brokers:
        broker.machine.power_off()
    lab.run(100)


def restart(lab, *brokers):
    for broker in brokers:
        broker.start()
    assert lab.until(lambda: all(broker.is_serving for broker in brokers) and lab.cluster.serving(*ORDERS))


@pytest.mark.parametrize(("fsync", "keeps_all"), [(DEFAULT, True), (Fsync.NEVER, False)])
def test_default_broker_keeps_what_it_has_acknowledged(fsync, keeps_all):
    with Lab(fsync=fsync) as lab:
        send_all(lab, numbered(b"order", 20))
        cut_power(lab, lab.broker)
        restart(lab, lab.broker)
        assert (lab.read_all() == numbered(b"order", 20)) == keeps_all


@pytest.mark.parametrize(("fsync", "gets_all"), [(DEFAULT, True), (Fsync.NEVER, False)])
def test_running_consumer_of_a_default_broker_skips_nothing_after_a_power_cut(fsync, gets_all):
    with Lab(fsync=fsync) as lab:
        consumer, got = lab.consumer(), []
        consumer.act(lambda now: consumer.node.assign(now, [ORDERS]))

        def has(value):
            consumer.act(lambda now: got.extend(record.value for record in consumer.node.poll(now)))
            return value in got

        send_all(lab, numbered(b"old", 20))
        assert lab.until(lambda: has(b"old 19"))
        consumer.pause()
        cut_power(lab, lab.broker)
        restart(lab, lab.broker)
        send_all(lab, numbered(b"new", 30))
        consumer.resume()
        assert lab.until(lambda: has(b"new 29"))
        assert (got[20:] == numbered(b"new", 30)) == gets_all


@pytest.mark.parametrize("of_coordinator", list(Fsync))
def test_group_skips_nothing_that_the_leader_has_lost_whatever_the_mode_of_its_coordinator(of_coordinator):
    settings = {"default.replication.factor": "1", "offsets.topic.replication.factor": "1"}
    with Lab(2, settings, partitions=2, controller="controller") as lab:
        consumer = lab.consumer(group_id="billing")
        consumer.act(lambda now: consumer.node.assign(now, [("orders", 0), ("orders", 1)]))
        assert not commit(lab, consumer, {ORDERS: 0}).error
        coordinator = lab.cluster.leader(OFFSETS_TOPIC)
        index = next(index for index in (0, 1) if lab.cluster.leader("orders", index) is not coordinator)
        leader = lab.cluster.leader("orders", index)
        coordinator.fsync = of_coordinator
        leader.fsync = Fsync.NEVER
        for broker in lab.brokers:
            broker.stop()
            broker.start()
        lab.run(5000)

        def produce(values):
            producer = lab.producer(f"producer-{lab.now_ms}")
            return [lab.sent(producer, value, partition=index).offset for value in values]

        produce(numbered(b"old", 10))
        assert not commit(lab, consumer, {("orders", index): 10}).error
        consumer.kill()
        cut_power(lab, leader)
        leader.start()
        assert produce(numbered(b"new", 15))[0] < 10

        successor, got = lab.consumer("successor", group_id="billing"), []
        successor.act(lambda now: successor.node.assign(now, [("orders", index)]))

        def has_last():
            successor.act(lambda now: got.extend(record.value for record in successor.node.poll(now)))
            return b"new 14" in got

        assert lab.until(has_last)
        assert got == numbered(b"new", 15)


def test_one_replica_that_syncs_always_keeps_the_records_if_it_returns_last():
    """As in a rolling upgrade. The others have lost the records, and have a majority without it."""
    with Lab(3, started=False) as lab:
        upgraded, *others = lab.brokers
        for broker in others:
            broker.fsync = Fsync.NEVER
        lab.cluster.start([("orders", 3, {})])
        producer = lab.producer()
        for index in range(3):
            for value in numbered(b"order", 5):
                assert lab.sent(producer, value, partition=index).outcome == "ok"
        cut_power(lab, *lab.brokers)
        for broker in others:
            broker.start()
        lab.run(25_000)
        restart(lab, upgraded)
        assert lab.until(lab.is_healthy)
        for index in range(3):
            assert lab.read_all(f"reader-{index}", partition=index) == numbered(b"order", 5)


def test_first_process_with_always_syncs_what_a_killed_one_has_left_before_it_serves_it():
    with Lab(fsync=Fsync.NEVER) as lab:
        send_all(lab, numbered(b"order", 20))
        lab.broker.kill()
        lab.broker.fsync = Fsync.ALWAYS
        restart(lab, lab.broker)
        assert lab.read_all() == numbered(b"order", 20)
        cut_power(lab, lab.broker)
        restart(lab, lab.broker)
        assert lab.read_all("again") == numbered(b"order", 20)
