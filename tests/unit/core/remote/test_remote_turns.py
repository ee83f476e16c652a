"""Many partitions share the store: what a wide fetch reads from it, and how many uploads run at once."""

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, offsets_of
from tautolog.core.remote import uploads
from tautolog.core.remote.tiering import COPIES_AT_ONCE
from tautolog.core.runtime.node import StoreCall
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow

PARTITIONS = 24
BATCH = bytes(build([(None, bytes(4000))], timestamp=WALL_MS))
CHUNK = 2 * len(BATCH)


def with_partitions(count, configs, **settings):
    world = TieredCluster(**settings)
    body = requests.create_topic(TOPIC, count, TIERED | configs, replication_factor=1, timeout_ms=5000)
    assert world.admin(body, 7).topics[0].error_code == 0
    world.run(100)
    return world, [world.broker.replicas.get(TOPIC, index) for index in range(count)]


def append_to_each(world, partitions):
    data = [PartitionProduceData(one.index, BATCH) for one in partitions]
    world.ask(1, ProduceRequest(None, -1, 9000, [TopicProduceData(TOPIC, bytes(16), data)]), 9)


def with_history(**more):
    """Each partition has 12 remote batches in 6 chunks. The cache holds fewer chunks than there are partitions."""
    configs = {"internal.segment.bytes": str(6 * CHUNK)}
    settings = {"remote_read_cache_bytes": 22 * CHUNK, "remote_log_manager_task_interval_ms": 600_000}
    world, partitions = with_partitions(PARTITIONS, configs, **settings | more)
    for _ in range(13):
        append_to_each(world, partitions)
    assert world.run(10_000, lambda: all(one.log.start_offset == 12 for one in partitions))
    world.gets.clear()
    return world


def fetch(world, positions, max_bytes):
    """Fetch once, and move the partitions that had records to the end, as clients do. Return their numbers."""
    wanted = [FetchPartition(index, -1, offset, -1, -1, CHUNK) for index, offset in positions.items()]
    body = FetchRequest(topics=[FetchTopic(TOPIC, bytes(16), wanted)], max_bytes=max_bytes, min_bytes=1, max_wait_ms=50)
    served = [data for data in world.ask(1, body, 12).responses[0].partitions if data.records]
    for data in served:
        del positions[data.partition_index]
        if (offset := offsets_of(data)[-1] + 1) < 12:
            positions[data.partition_index] = offset
    return [data.partition_index for data in served]


@pytest.mark.parametrize("max_bytes", [1, CHUNK + len(BATCH) + 100])
def test_small_answers_of_a_wide_fetch_read_each_chunk_once(max_bytes):
    world, positions, order = with_history(), dict.fromkeys(range(PARTITIONS), 0), []
    for _ in range(400):
        if positions:
            order += fetch(world, positions, max_bytes)
            world.run(100)
    assert not positions
    assert len([get for _, get in world.gets if get.key.endswith(".data")]) == 6 * PARTITIONS
    assert len(set(order[: 3 * PARTITIONS])) == PARTITIONS


def test_lost_objects_do_not_take_the_turns_of_other_partitions():
    world, positions = with_history(), dict.fromkeys(range(PARTITIONS), 0)
    for key in list(world.store.data):
        if int(key.split("/")[3]) < PARTITIONS - 1:
            del world.store.data[key]
    for _ in range(40):
        fetch(world, positions, CHUNK)
        world.run(20)
    assert PARTITIONS - 1 not in positions


def chunks_read(world):
    return len([get for _, get in world.gets if get.key.endswith(".data")])


@pytest.mark.parametrize("burst", [1, 2])
def test_slow_consumers_cause_few_more_reads_than_they_use(burst):
    """Each has its own partition, and pauses for longer than a chunk is protected."""
    world = with_history(remote_read_cache_bytes=40 * CHUNK)
    consumers = [{index: 0} for index in range(PARTITIONS)]
    for _ in range(6 // burst):
        for positions in consumers:
            for _ in range(burst):
                while not fetch(world, positions, CHUNK):
                    pass
            world.run(200)
    assert not any(consumers)
    assert chunks_read(world) <= 1.2 * 6 * PARTITIONS


def test_slow_consumer_that_stops_leaves_nothing_read_in_vain():
    world, positions = with_history(), {0: 0}
    for _ in range(6):
        assert fetch(world, positions, 1)
        world.run(3000)
    assert chunks_read(world) == 3


def test_stuck_reads_do_not_keep_other_partitions_waiting():
    world = with_history(remote_log_reader_threads=2)
    process = world.processes[1]
    carry_out, process.carry_out = process.carry_out, lambda effect: isinstance(effect, StoreCall) or carry_out(effect)
    for index in range(2):
        fetch(world, {index: 0}, CHUNK)
    process.carry_out = carry_out
    assert not fetch(world, {2: 0}, CHUNK)
    assert any(fetch(world, {2: 0}, CHUNK) for _ in range(50))


def test_small_segments_do_not_wait_for_each_other():
    world, partitions = with_partitions(PARTITIONS, {"internal.segment.bytes": str(1 << 20), "segment.ms": "100"})
    world.store_delay_ms = 1000
    append_to_each(world, partitions)

    assert world.run(6000, lambda: all(one.remote.segments for one in partitions))
    assert world.run(20_000, lambda: sum(key.endswith(".published") for key in world.store.data) == PARTITIONS)


def test_only_eight_segments_of_a_megabyte_share_the_link():
    _, (partition,) = with_partitions(1, {"internal.segment.bytes": str(1 << 20)})
    assert COPIES_AT_ONCE * uploads.WHOLE_SHARE // uploads.share_of(partition.log, 1_000_000) == 8


def test_single_upload_uses_all_puts_of_the_broker(monkeypatch):
    monkeypatch.setattr(uploads, "_sizes", lambda _log: (len(BATCH), len(BATCH)))
    world, partitions = with_partitions(1, {"internal.segment.bytes": str(6 * CHUNK)})
    world.claimed().store_delay_ms = 1000
    for _ in range(13):
        append_to_each(world, partitions)
    world.run(500)
    assert world.broker.tiering.copies.open_puts == uploads.OPEN_PUTS
    world.uploaded(12)
    assert world.broker.tiering.copies.open_puts == 0
