"""ListOffsets and OffsetForLeaderEpoch give the same answers wherever the records are."""

import random

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TOPIC, TieredCluster
from tautolog.core.api import list_offsets
from tautolog.core.runtime.store_calls import Get
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as epochs
from tautolog.protocol.records.batch import assign, parse, stamp
from tautolog.protocol.records.record import Record, build


def with_times(times, **settings):
    """Two records are a batch, and three batches a segment."""
    world = TieredCluster(**settings).create_tiered()
    for at in range(0, len(times), 2):
        assert (
            world.append([Record(0, WALL_MS + time, None, bytes(120)) for time in times[at : at + 2]]).error_code == 0
        )
    return world.only_remote(len(times) - 6)


@pytest.mark.quick("1", "2")
@pytest.mark.parametrize("seed", range(3))
def test_search_finds_what_a_scan_finds(seed):
    rng = random.Random(seed)
    times = [rng.randrange(20) + offset // 4 for offset in range(32)]
    world = with_times(times)
    for start in (0, 3, 7, 15, 29):
        assert world.delete_records(start) == (0, start)
        for time in range(0, 30, 2):
            expected = next((offset for offset in range(start, 32) if times[offset] >= time), -1)
            found = world.list_offset(WALL_MS + time)
            assert (found.error_code, found.offset) == (0, expected)
        newest = world.list_offset(list_offsets.MAX_TIMESTAMP)
        assert newest.offset == times.index(max(times[start:]), start)
        assert (newest.timestamp, newest.leader_epoch) == (WALL_MS + max(times[start:]), 0)


def test_newest_record_may_be_deleted_in_its_segment():
    world = with_times([1, 90, 2, 3, 4, 5, 6, 50, 50, 7, 8, 9, 50, 10])
    assert world.list_offset(list_offsets.MAX_TIMESTAMP).offset == 1
    world.delete_records(2)
    assert world.list_offset(list_offsets.MAX_TIMESTAMP).offset == 7


def test_search_finds_a_batch_whose_header_has_no_max_timestamp():
    """Earlier releases have stored such a header of a client unchecked."""
    world, data = TieredCluster().create_tiered(), build([Record(0, WALL_MS + 60_000, None, b"")])
    stamp(data, parse(data), -1, log_append_time=False)
    assign(data, parse(data), 0, 0)
    world.partition.append_fetched(data, world.broker.now)
    world.write(7)
    world.only_remote(4)
    assert world.list_offset(WALL_MS).offset == world.list_offset(list_offsets.MAX_TIMESTAMP).offset == 0


def test_borders_of_both_parts():
    def borders():
        names = "EARLIEST", "EARLIEST_LOCAL", "LATEST_TIERED", "EARLIEST_PENDING_UPLOAD", "LATEST"
        found = [world.list_offset(getattr(list_offsets, name)) for name in names]
        assert all(one.leader_epoch == min(one.offset, 0) for one in found)
        return [one.offset for one in found]

    world = TieredCluster().create_tiered()
    world.write(1)
    assert borders() == [0, 0, -1, 0, 1]
    world.write(7)
    world.only_remote(6).delete_records(1)
    assert borders() == [1, 6, 5, 6, 8]
    assert not world.gets


def test_recent_times_do_not_need_the_store():
    world = with_times(list(range(14)))
    world.store.fails = lambda request: isinstance(request, Get)
    assert world.list_offset(WALL_MS + 13).offset == world.list_offset(list_offsets.MAX_TIMESTAMP).offset == 13
    assert world.list_offset(WALL_MS + 3).error_code == ErrorCode.KAFKA_STORAGE_ERROR


@pytest.mark.parametrize(("version", "timeout_ms", "expected_ms"), [(9, 0, 700), (10, 300, 300)])
def test_search_ends_after_its_timeout(version, timeout_ms, expected_ms):
    world = with_times(list(range(14)), remote_list_offsets_request_timeout_ms=700)
    world.store_delay_ms, began_ms = 2000, world.now_ms
    assert world.list_offset(WALL_MS + 3, version, timeout_ms=timeout_ms).error_code == ErrorCode.REQUEST_TIMED_OUT
    assert expected_ms <= world.now_ms - began_ms < expected_ms + 20
    assert world.list_offset(WALL_MS + 3, timeout_ms=9000).offset == 3


def test_epochs_of_remote_records_are_known():
    def ends():
        wanted = [epochs.OffsetForLeaderPartition(0, -1, epoch) for epoch in range(world.partition.leader_epoch + 2)]
        body = epochs.OffsetForLeaderEpochRequest(-1, [epochs.OffsetForLeaderTopic(TOPIC, wanted)])
        return [(one.leader_epoch, one.end_offset) for one in world.ask(1, body, 4).topics[0].partitions]

    world = TieredCluster().create_tiered({"local.retention.bytes": "-2"})
    for count in (4, 1, 4, 3):
        world.write(count)
        world.processes[1].kill()
        world.rejoins(1)
    world.write(1)
    local = ends()
    assert {end for _, end in local} == {4, 5, 9, 12, 13, -1}
    assert world.alter({"local.retention.bytes": "0"})[0] == 0
    world.only_remote(12)
    assert ends() == local
    world.delete_records(4)
    assert ends() == [(0, 4), (1, 4), *local[2:]]
    assert not world.gets


def test_last_stable_offset_is_not_below_a_start_that_the_log_has_not_applied():
    world = TieredCluster().create_tiered()
    for sequence in range(3):
        world.send_as(1, sequence, transactional=True)
    partition = world.partition
    assert partition.last_stable_offset == 0
    partition.remote.start_at(2)
    assert (partition.log.start_offset, partition.log_start_offset, partition.last_stable_offset) == (0, 2, 2)


@pytest.mark.parametrize("timestamp", [WALL_MS, list_offsets.MAX_TIMESTAMP])
def test_search_skips_deleted_records_that_are_still_on_the_disk(timestamp, monkeypatch):
    world = TieredCluster().create_tiered()
    for time in (90, 1, 2):
        assert world.append([Record(0, WALL_MS + time, None, b"value")]).error_code == 0
    monkeypatch.setattr(world.partition.remote, "start_offset", 2)  # the local start follows in a later step
    assert world.list_offset(timestamp).offset == 2
