"""A replica that is away while the others compact still learns of each deletion, and of each record that it must truncate."""

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from support.clusters.one_partition import without_start_epochs
from tautolog.core.log import epochs
from tautolog.protocol.records.record import build
from tautolog.sim import requests


@pytest.fixture(params=[False, True], ids=["start epochs", "data version 5"])
def old_format(request, monkeypatch):
    if request.param:
        without_start_epochs(monkeypatch)
    return request.param


def compacting(brokers=3, **settings):
    world = ClusterWorld(
        1,
        brokers,
        log_cleanup_policy="compact,delete",
        log_cleaner_backoff_ms=200,
        log_cleaner_delete_retention_ms=100,
        log_cleaner_min_cleanable_ratio=0,
        **{"log_roll_ms": 1} | settings,
    ).start()
    world.read = lambda *_: None  # it expects a record at each offset
    world.create("names", factor=3)
    return world


def write(world, leader, *records, acks=-1, pause_ms=400):
    for record in records:
        data = bytearray(build([record], timestamp=WALL_MS + world.now_ms))
        answer = world.ask(leader, requests.produce("names", data, 0, acks=acks, timeout_ms=9000), 9)
        assert answer.responses[0].partition_responses[0].error_code == 0
        world.run(pause_ms)


def partition(process):
    return process.broker.replicas.get("names", 0)


def values(process):
    log = partition(process).log
    return [record.value for record in log.reader.records(log.start_offset) if record.key == b"a"]


@pytest.mark.slow
def test_tombstone_stays_until_all_replicas_have_it():
    world = compacting()
    leader = world.leader("names", 0)
    absent = next(process for node_id, process in world.processes.items() if node_id != leader)
    write(world, leader, (b"a", b"old"))
    absent.kill()
    write(world, leader, (b"a", None), *[(b"b", b"other")] * 5)
    assert values(world.processes[leader]) == [None]

    absent.start()
    write(world, leader, *[(b"b", b"other")] * 16)
    assert [values(process) for process in world.processes.values()] == [[], [], []]


def three_replicas_without_the_third():
    world = compacting(5, min_insync_replicas=1, log_roll_ms=1000)
    replicas = partition(world.processes[world.leader("names", 0)]).replicas
    first, second, third = (world.processes[node_id] for node_id in replicas)
    write(world, first.node_id, (b"a", b"committed"))
    third.kill()
    assert world.run(10_000, lambda: len(partition(first).isr) == 2)
    return world, first, second, third


def return_to_a_leader_with_a_compacted_copy(world, first, second, third, start_offset):
    first.kill()
    world.cut.clear()
    assert world.run(10_000, lambda: partition(second).leads)
    write(world, second.node_id, *[(b"b", b"other")] * 12)
    world.ask(second.node_id, requests.delete_records("names", start_offset), 2)
    third.start()
    assert world.run(10_000, lambda: partition(third) and partition(third).log_end_offset > max(start_offset, 1))
    if start_offset and partition(second).log.local.start_epoch < 0:
        # A power cut could keep the new batches, and undo an unsynced file.
        assert third.disk.files(durable=True)[f"{partition(third).log.folder}/{epochs.FILE}"].endswith(b" 2\n")
    third.kill()  # it must also know the epochs after a recovery without a checkpoint
    world.run(4000)
    assert third.node_id not in partition(second).isr
    third.start()
    assert world.run(10_000, lambda: third.node_id in partition(second).isr)
    second.kill()
    assert world.run(10_000, lambda: partition(third).leads)
    batch, _ = next(partition(third).log.reader.batches(start_offset))
    assert not start_offset or batch.base_offset > start_offset, "the copy begins with a gap"
    first.start()
    assert world.run(10_000, lambda: first.node_id in partition(third).isr)
    assert partition(first).log_start_offset == partition(third).log_start_offset == start_offset
    assert not [name for name in first.disk.list("") if "aside" in name]


@pytest.mark.slow
@pytest.mark.parametrize(("start_offset", "uncommitted"), [(0, 1), (2, 2), (2, 20)])
@pytest.mark.usefixtures("old_format")
def test_leader_with_a_copy_of_a_compacted_log_knows_where_a_deposed_one_must_truncate(start_offset, uncommitted):
    """The record with which the second epoch begins is compacted away, or deleted, before the third leader copies it."""
    world, first, second, third = three_replicas_without_the_third()
    world.cut |= {(first.node_id, second.node_id), (second.node_id, first.node_id)}
    world.run(600)  # the follower's waiting fetch would still get the record
    write(world, first.node_id, *[(b"a", b"never committed")] * uncommitted, acks=1, pause_ms=10)
    return_to_a_leader_with_a_compacted_copy(world, first, second, third, start_offset)
    assert values(first) == values(third) == [b"committed"][start_offset:]


@pytest.mark.quick("data version 5")
@pytest.mark.usefixtures("old_format")
def test_committed_records_that_the_leader_has_compacted_away_are_not_taken_for_a_loss():
    world, first, second, third = three_replicas_without_the_third()
    write(world, first.node_id, *[(b"b", b"replaced")] * 3, pause_ms=10)
    partition(first).log.checkpoints.begin()  # so that it still knows its high watermark after the restart
    world.run(100)
    return_to_a_leader_with_a_compacted_copy(world, first, second, third, start_offset=2)


def third_about_to_copy_a_gap():
    world, first, _, third = three_replicas_without_the_third()
    write(world, first.node_id, *[(b"b", b"other")] * 12)
    world.ask(first.node_id, requests.delete_records("names", 2), 2)
    third.start()
    assert world.run(10_000, lambda: partition(third) and partition(third).log_start_offset == 2)
    return world, first, third


@pytest.mark.slow
@pytest.mark.parametrize(("start_in_file", "recovered"), [(2, 3), (4, 4)])
def test_gap_keeps_its_epoch_if_a_deletion_has_written_only_one_of_its_two_files(start_in_file, recovered, old_format):
    world, first, third = third_about_to_copy_a_gap()
    assert world.run(1000, lambda: partition(third).log_end_offset > 2)
    world.ask(first.node_id, requests.delete_records("names", 3), 2)
    assert world.run(1000, lambda: partition(third).log_start_offset == 3)
    third.disk.replace(f"{partition(third).log.folder}/{epochs.FILE}", b"0\n1\n0 %d\n" % start_in_file)
    third.kill()
    third.start()
    assert world.run(10_000, lambda: partition(third))
    assert partition(third).log.epochs.entries == [(0, recovered if old_format else 2)]


@pytest.mark.slow
def test_epoch_in_which_a_follower_has_led_without_a_record_does_not_displace_that_of_the_gap(old_format):
    world, _, third = third_about_to_copy_a_gap()
    partition(third).log.epochs.assign(1, 2)
    assert world.run(1000, lambda: partition(third).log_end_offset > 2)
    assert partition(third).log.epochs.entries == [(0, 2 if old_format else 1)]


@pytest.mark.slow
def test_partition_is_left_out_of_the_fetches_until_the_epoch_of_the_gap_is_durable(monkeypatch):
    without_start_epochs(monkeypatch)
    world, first, third = third_about_to_copy_a_gap()
    assert world.run(1000, lambda: partition(third).log.epochs.entries)
    [fetcher] = third.broker.replicas.replication._fetchers.values()
    assert fetcher.is_paused((partition(third).topic_id, 0))
    assert world.run(10_000, lambda: third.node_id in partition(first).isr)


@pytest.mark.slow
def test_corrupt_batch_at_the_start_does_not_fail_the_whole_fetch_of_a_follower(contained):
    world, first, _, third = three_replicas_without_the_third()
    write(world, first.node_id, *[(b"b", b"same size")] * 2, pause_ms=5)
    world.ask(first.node_id, requests.delete_records("names", 2), 2)
    segment = partition(first).log.segments[-1]
    first.disk.overwrite(segment.log_path, segment.size - len(build([(b"b", b"same size")], timestamp=0)) + 16, b"\x07")
    third.start()
    assert world.run(3000, lambda: partition(third) and partition(third).log_start_offset == 2)
    world.run(1000)
    assert not contained
