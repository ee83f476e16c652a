"""The cleaner keeps a batch without records at the end of each segment and at the start of each epoch.

Only the last batch of a response may be one of those, and only at the end of the log may it be the only batch.
"""

import pytest

from support.broker.small_broker import SmallBroker
from support.broker.small_broker import batch as small_batch
from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, fetch_request, offsets_of, value_of
from tautolog.core.log.compaction.rewriting import emptied
from tautolog.core.partition.fetch import reads
from tautolog.protocol.records.batch import assign, batches, parse
from tautolog.sim import requests

KEYS = b"abzczzzzzzzzdzze"
KEPT = [0, 1, 3, 12, 14, 15]


def compacted():
    """Each segment has three records. The cleaner runs once, so it joins no segments."""
    world = TieredCluster(log_cleaner_backoff_ms=2000)
    cleaned = {"cleanup.policy": "compact", "internal.segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"}
    world.try_create(cleaned)
    for offset, key in enumerate(KEYS):
        world.append([(bytes([key]), value_of(offset))])
    assert world.run(5000, lambda: world.partition.log.local.cleaned_to >= len(KEYS) - 1)
    assert [batch.base_offset for batch, _ in world.partition.log.reader.batches(0) if not batch.record_count] == [
        2,
        5,
        8,
        11,
    ]
    return world


@pytest.mark.parametrize("limit", [1, 100, 1 << 20])
@pytest.mark.parametrize("tiered", [False, True])
def test_each_response_has_the_next_record(tiered, limit):
    world = compacted()
    if tiered:
        assert world.alter(TIERED | {"cleanup.policy": "delete"})[0] == 0
        world.claimed().only_remote(15)
    for offset in [*range(len(KEYS)), *reversed(range(len(KEYS)))]:
        assert offsets_of(world.fetch(offset, limit=limit))[:1] == [next(one for one in KEPT if one >= offset)]


def test_partition_without_room_for_its_record_gets_no_empty_batch():
    world = compacted()
    world.try_create({}, "plain")
    world.append([(None, b"x")], "plain")
    answer = world.ask(1, fetch_request({"plain": 0, TOPIC: 4}, limit=200), 12)
    assert [bool(topic.partitions[0].records) for topic in answer.responses] == [True, False]


def test_long_row_of_empty_batches_takes_several_steps(monkeypatch):
    world = compacted()
    monkeypatch.setattr(reads, "MOST_EMPTY_READS", 2)
    assert not world.fetch(4, max_wait_ms=0).records
    assert offsets_of(world.fetch(4, max_wait_ms=0))[0] == 12


def test_last_empty_batch_moves_the_consumer_to_its_end():
    partition = compacted().partition
    records, _ = reads._next_records(partition, None, 4, 1 << 20, 12, at_least_one=True, committed=True, connection=1)
    assert [(batch.next_offset, batch.record_count) for batch in batches(records)] == [(12, 0)]


def test_read_that_continues_an_earlier_one_hides_empty_batches_too():
    broker = SmallBroker()
    broker.controller.add("orders", 1)
    for _ in range(2):
        broker.produce("orders", small_batch())
    partition = broker.replicas.get("orders", 0)
    data = emptied(parse(small_batch()))
    assign(data, parse(data), 2, partition.leader_epoch)
    partition.log.append(data, [parse(data)], broker.now)
    broker.produce("orders", small_batch())
    partition.log.local.roll(broker.now)
    partition.log.reader.read_checked(0, 1, 4, at_least_one=True)
    records, _ = reads._next_records(partition, None, 1, 1 << 20, 4, at_least_one=True, committed=False, connection=1)
    assert [batch.base_offset for batch in batches(records)] == [1, 3]


def compacted_across_epochs(brokers=1):
    """Three epochs in a row have lost all their records."""
    world = TieredCluster(brokers, default_replication_factor=1, log_cleaner_backoff_ms=500)
    world.try_create({"cleanup.policy": "compact", "internal.segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"})
    leader = world.leader(TOPIC, 0)
    world.append([(b"silver", b"1")])
    for _ in range(3):
        world.processes[leader].kill()
        world.processes[leader].start()
        assert world.run(20_000, lambda: world.processes[leader].ready)
        world.run(500)
        world.append([(b"gold", b"1")])
    world.append([(b"gold", b"2")])
    world.append([(b"end", bytes(900))])
    assert world.run(5000, lambda: stored_counts(world.partition) == [1, 0, 0, 0, 1, 1])
    return world


def stored_counts(partition):
    return [batch.record_count for batch, _ in partition.log.reader.batches(0)]


def assert_only_last_batches_are_empty(world, node_id=None):
    for offset in range(5):
        for limit in range(1, 400, 50):
            data = world.fetch(offset, node_id, limit=limit)
            assert offsets_of(data) in ([[4], [4, 5]] if offset else [[0], [0, 4]])
            assert all([batch.record_count for batch in batches(data.records)][:-1])


@pytest.mark.parametrize("later", [{}, {"cleanup.policy": "delete"}, TIERED | {"cleanup.policy": "delete"}], ids=len)
def test_restarts_put_no_row_of_empty_batches_into_a_response(later):
    world = compacted_across_epochs()
    assert world.alter(later)[0] == 0
    if "remote.storage.enable" in later:
        world.claimed().only_remote(5)
    assert_only_last_batches_are_empty(world)


def test_row_of_empty_batches_at_the_end_becomes_its_last_batch():
    partition = compacted_across_epochs().partition
    records, _ = reads._next_records(partition, None, 1, 1 << 20, 4, at_least_one=True, committed=True, connection=1)
    assert [(batch.next_offset, batch.record_count) for batch in batches(records)] == [(4, 0)]


@pytest.mark.slow
@pytest.mark.parametrize("leads", [False, True])
def test_replica_that_has_only_copied_the_empty_batches_hides_them_too(leads):
    """They are in its active segment, its own cleaner has never run, and the topic is no longer compacted."""
    world = compacted_across_epochs(brokers=3)
    old = world.leader(TOPIC, 0)
    new = old % 3 + 1
    assert world.alter({"cleanup.policy": "delete", "internal.segment.bytes": None})[0] == 0
    world.admin(requests.reassign(TOPIC, 0, [new] if leads else [old, new]), 0)
    world.run(3000)
    copy = world.processes[new].broker.replicas.get(TOPIC, 0)
    assert (copy.leads, len(copy.log.segments), stored_counts(copy)) == (leads, 1, [1, 0, 0, 0, 1, 1])
    assert_only_last_batches_are_empty(world, new)
