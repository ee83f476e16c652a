"""Machines return to a snapshot of their disks, and start without `recover`. Producers from before still run."""

import pytest

from support.clusters.sim_lab import DAY_MS, Lab

pytestmark = pytest.mark.slow


def stop(lab):
    for broker in lab.brokers:
        broker.stop()
    assert lab.until(lambda: not any(broker.is_alive for broker in lab.brokers))


def start(lab):
    for broker in lab.brokers:
        broker.start()
    assert lab.until(lab.cluster.is_ready)


@pytest.mark.quick("right-1")
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("clock", ["right", "behind", "ahead before the snapshot"])
def test_no_producer_id_repeats_after_two_rollbacks_to_one_snapshot(count, clock):
    def step(by_ms):
        for broker in lab.brokers:
            broker.machine.clock.step(by_ms)

    with Lab(count, configs={"message.timestamp.type": "LogAppendTime"}) as lab:
        if clock == "ahead before the snapshot":
            step(DAY_MS)
        lab.write(1)
        stop(lab)
        snapshots = [broker.disk.directory() for broker in lab.brokers]
        if clock != "right":
            step(-DAY_MS)
        producer_ids = []
        for number in range(3):
            start(lab)
            assert lab.sent(lab.producer(f"new-{number}"), b"new").outcome == "ok"
            log = lab.leader.node.replicas.get("orders", 0).log
            old_id, new_id = [header.producer_id for header, _ in log.reader.batches(0)]
            producer_ids.append(new_id)
            stop(lab)
            for broker, snapshot in zip(lab.brokers, snapshots, strict=True):
                broker.disk.exchange(snapshot)
        assert len({old_id, *producer_ids}) == 4
