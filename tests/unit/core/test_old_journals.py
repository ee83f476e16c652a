"""The records that a new coordinator must decode follow its state, and not the age of the cluster."""

from __future__ import annotations

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.share.records import Key
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests

WRITES = 60
BACKOFF_MS = 1000


def commit(world, number):
    response = world.ask(world.leader(OFFSETS_TOPIC, 0), requests.commit_offset("readers", "orders", number), 9)
    assert response.topics[0].partitions[0].error_code == 0


def committed(broker):
    return broker.groups.groups["readers"].offsets["orders"][0].offset


def raise_epoch(world, _number):
    assert world.ask(world.leader(TRANSACTIONS_TOPIC, 0), InitProducerIdRequest("shop", 60_000), 4).error_code == 0


def epoch(broker):
    return broker.transactions.transactions["shop"].epoch


def share_key(broker):
    return Key("readers", broker.image.topics["orders"].topic_id, 0)


def move_start(world, number):
    def move(broker):
        assert broker.share_coordinator.initialize(share_key(broker), number + 1, number) == 0

    world.act(world.leader(SHARE_STATE_TOPIC, 0), move)
    world.run(20)


def start(broker):
    return broker.share_coordinator.summary(share_key(broker)).start_offset


def cluster():
    world = ClusterWorld(
        0,
        log_cleaner_backoff_ms=BACKOFF_MS,
        transaction_state_log_num_partitions=1,
        share_coordinator_state_topic_num_partitions=1,
    )
    world.start()
    world.create("orders")
    return world


def records(world, topic):
    logs = (process.broker.replicas.get(topic, 0).log for process in world.processes.values())
    return [sum(batch.record_count for batch, _ in log.reader.batches(0)) for log in logs]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topic", "key_type", "write", "read"),
    [
        (OFFSETS_TOPIC, 0, commit, committed),
        (TRANSACTIONS_TOPIC, 1, raise_epoch, epoch),
        (SHARE_STATE_TOPIC, 2, move_start, start),
    ],
)
def test_each_replica_of_an_existing_journal_drops_its_overwritten_records(monkeypatch, topic, key_type, write, read):
    world = cluster()
    key = "readers:AAAAAAAAAAAAAAAAAAAAAQ:0" if topic == SHARE_STATE_TOPIC else "readers"
    world.ask(1, FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key]), 6)
    world.run(2000)
    for number in range(WRITES):
        write(world, number)
    world.run(3 * BACKOFF_MS)
    assert min(records(world, topic)) >= WRITES

    monkeypatch.setattr(NodeLimits, "journal_segment_bytes", 1000)
    world.run(3 * BACKOFF_MS)
    assert records(world, topic) == [1, 1, 1]

    first = world.leader(topic, 0)
    world.processes[first].kill()
    assert world.run(10_000, lambda: world.leader(topic, 0) not in {first, -1})
    world.run(500)
    assert read(world.processes[world.leader(topic, 0)].broker) == WRITES - 1


def test_compacted_topic_of_a_user_keeps_its_segment_size(monkeypatch):
    monkeypatch.setattr(NodeLimits, "journal_segment_bytes", 1)
    world = cluster()
    world.ask(1, requests.create_topic("prices", 1, configs={"cleanup.policy": "compact"}), 7)
    world.run(500)
    leader = world.leader("prices", 0)
    batch = bytearray(build([(b"apple", b"3")], timestamp=WALL_MS))
    assert world.ask(leader, requests.produce("prices", batch), 9).responses[0].partition_responses[0].error_code == 0
    world.run(3 * BACKOFF_MS)
    assert len(world.processes[leader].broker.replicas.get("prices", 0).log.segments) == 1
