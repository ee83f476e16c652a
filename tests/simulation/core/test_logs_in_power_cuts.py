"""With `--fsync interval`, producer states, compaction and remote segments rely on no record that a power cut can take."""

from support.broker.stepper import WALL_MS
from support.clusters.interval_cluster import IntervalCluster
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.object_store import URL


def with_orders(configs, **settings):
    world = IntervalCluster(**settings)
    assert world.ask(1, requests.create_topic("orders", 1, configs), 7).topics[0].error_code == 0
    world.run(1000)
    return world


def produce(world, value, **header):
    """Return the offset of a new record."""
    batch = build([(b"key", value)], **{"timestamp": world.instant().wall_ms} | header)
    return world.ask(1, requests.produce("orders", batch), 9).responses[0].partition_responses[0].base_offset


def values(world):
    return [bytes(record.value) for record in world.partition("orders").log.reader.records(0)]


def test_lost_batch_is_not_taken_for_a_duplicate_because_of_a_snapshot():
    world, producer = with_orders({}), {"producer_id": 7, "producer_epoch": 0, "timestamp": WALL_MS}
    produce(world, b"kept", base_sequence=0, **producer)
    world.sync()
    produce(world, b"lost", base_sequence=1, **producer)
    process, log = world.processes[1], world.partition("orders").log
    log.checkpoints.begin()
    process.kill()
    process.disk.mark_dirty(f"{log.folder}/{2:020}.snapshot")
    world.cut_power("orders")
    assert process.disk.size(f"{log.folder}/{2:020}.snapshot")
    world.restart()
    produce(world, b"again", base_sequence=1, **producer)
    assert values(world) == [b"kept", b"again"]


def test_cleaner_removes_a_value_only_for_a_durable_one():
    configs = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    world = with_orders(configs, log_cleaner_backoff_ms=100)
    for value in (b"first", b"second", b"third"):
        produce(world, value)
        world.run(5)
    assert world.run(20_000, lambda: b"first" not in values(world))
    world.cut_power("orders")
    world.restart()
    assert b"second" in values(world)


def test_new_record_gets_no_offset_of_an_uploaded_one():
    configs = {"remote.storage.enable": "true", "segment.ms": "1"}
    world = with_orders(configs, remote_storage_url=URL, remote_log_manager_task_interval_ms=100)
    process = world.processes[1]
    stalled, end_sync = (
        process._durability._data,
        process.end_sync,
    )  # a new segment begins a sync, which the upload can overtake
    process.end_sync = lambda series, sync: series is stalled or end_sync(series, sync)
    for value in (b"first", b"second", b"third"):
        produce(world, value)
        world.run(5)
    assert world.run(20_000, lambda: world.partition("orders").remote.end_offset >= 2)
    folder = world.partition("orders").log.folder
    world.cut_power("orders")
    assert not process.disk.size(f"{folder}/{1:020}.log")
    world.restart()
    assert produce(world, b"new") >= 2
