"""Segments end, and leave the disk, by the broker's clock: neither too often nor never."""

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TOPIC, TieredCluster, value_of
from tautolog.core.remote import ages
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow

FUTURE = WALL_MS + 50 * 60_000
LARGE = {"internal.segment.bytes": str(1 << 20)}


def write_at(world, timestamp):
    body = requests.produce(TOPIC, bytes(build([(None, value_of(0))], timestamp=timestamp)), timeout_ms=3000)
    answer = world.ask(1, body, 9)
    assert answer.responses[0].partition_responses[0].error_code == 0


def restart_often(world):
    process = world.processes[1]
    for _ in range(4):
        world.run(3000)
        process.kill()
        process.start()
        assert world.run(10_000, lambda: process.ready and world.leader(TOPIC, 0) == 1)
    world.run(1500)


def test_short_local_retention_ends_one_segment_in_an_interval():
    world = TieredCluster(remote_log_manager_task_interval_ms=2000, log_retention_check_interval_ms=100)
    world.create_tiered(LARGE | {"local.retention.ms": "1"}).write(200, pause_ms=30)
    assert 3 <= len(world.partition.remote.segments) <= 4
    world.uploaded(200, 2500)


@pytest.mark.parametrize("timestamp", [FUTURE, -1])
@pytest.mark.parametrize("config", ["local.retention.ms", "segment.ms"])
def test_age_of_the_active_segment_survives_restarts(config, timestamp):
    world = TieredCluster().create_tiered(LARGE | {config: "10000"})
    write_at(world, timestamp)
    restart_often(world)
    assert world.partition.remote.end_offset == 1


@pytest.mark.parametrize("timestamp", [FUTURE, -1])
def test_no_timestamp_pins_uploaded_segments(timestamp):
    world = TieredCluster().create_tiered({"local.retention.bytes": "-2", "local.retention.ms": "10000"})
    write_at(world, timestamp)
    world.write(9)
    world.uploaded(9)
    assert world.partition.log.start_offset == 0
    restart_often(world)
    assert world.partition.log.start_offset >= 9
    assert world.partition.log_start_offset == 0


@pytest.mark.quick
def test_timestamp_in_the_future_does_not_delay_the_upload():
    world = TieredCluster().create_tiered({"local.retention.bytes": "-2", "remote.copy.lag.ms": "3000"})
    write_at(world, FUTURE)
    world.write(3)
    assert not world.run(2500, world.uploads)
    world.uploaded(3, 1500)


def test_damaged_file_of_times_is_written_again():
    world = TieredCluster().create_tiered(LARGE | {"segment.ms": "10000"})
    world.write(1)
    world.run(1000)
    world.processes[1].disk.replace(f"{world.partition.log.folder}/{ages.NAME}", bytes(19) + b"x")
    restart_often(world)
    assert world.run(3000, lambda: world.partition.remote.end_offset == 1)
