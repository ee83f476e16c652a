"""A tiered log loses segments together with the files from which it knows their leader epochs and their producers."""

import pytest

from support.clusters.modelled_cluster import WITH_STORE, ModelledCluster
from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT
from tautolog.core.log.epochs import FILE as EPOCHS
from tautolog.protocol.records.control import ControlType
from tautolog.sim import requests

pytestmark = pytest.mark.slow


def fill(world):
    """Write a segment of two records."""
    world.append()
    world.append()
    world.roll(*world.processes)


def new_epoch(world):
    world.restart(world.first)
    assert world.run(20_000, lambda: world.is_healthy)
    world.elect(world.first)


def remove(world, *suffixes, keeps_manifest=True):
    """Restart the whole cluster, and let the first broker lead without the files with these suffixes."""
    disk, folder = world.processes[world.first].disk, world.log(world.first).folder
    world.run(1000)
    for process in world.processes.values():
        process.stop()
    removed = {}
    for path in [f"{folder}/{name}" for name in disk.list(folder) if name.endswith(suffixes)]:
        removed[path] = bytes(disk.read(path, 0, disk.size(path)))
        disk.remove(path)
    for name in disk.list(""):
        if name.startswith("manifest") and not keeps_manifest:
            disk.remove(name)
    for process in world.processes.values():
        process.start()
    assert world.run(20_000, lambda: all(process.ready for process in world.processes.values()))
    world.elect(world.first)
    return removed


def segments(*base_offsets):
    return [f"{offset:020}.log" for offset in base_offsets]


def assert_whole(world):
    assert world.run(30_000, lambda: world.is_healthy), world.problems(world.first)
    assert not any(map(world.kinds, world.processes))
    assert not world.said("its log ended at")
    world.elect(world.first)
    world.check_leader()
    world.append()


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("tail", ["of the last remote epoch", "of the uploader", "of a leader before the upload"])
def test_newest_records_stay_if_the_uploaded_segments_are_removed(brokers, tail):
    world = ModelledCluster(brokers=brokers, **WITH_STORE)
    fill(world)
    new_epoch(world)
    fill(world)
    if tail != "of the last remote epoch":
        new_epoch(world)
    world.append()
    if tail != "of the uploader":
        new_epoch(world)
    world.upload()
    assert world.partition.remote.end_offset == 4
    world.holds_repairs = True
    remove(world, EPOCHS, *segments(0, 2))
    world.holds_repairs = False
    assert_whole(world)


@pytest.mark.quick
def test_newest_records_stay_if_the_high_watermark_is_lost_too():
    world = ModelledCluster(brokers=1, **WITH_STORE)
    fill(world)
    new_epoch(world)
    world.append()
    new_epoch(world)
    world.upload()
    assert world.partition.remote.end_offset == 2
    remove(world, EPOCHS, CHECKPOINT, *segments(0), keeps_manifest=False)
    assert_whole(world)


@pytest.mark.quick
def test_gap_across_the_remote_end_keeps_the_records_after_it():
    world = ModelledCluster(brokers=1, **WITH_STORE)
    fill(world)
    new_epoch(world)
    fill(world)
    world.upload()
    world.upload(enabled=False)
    fill(world)
    new_epoch(world)
    world.append()
    removed = remove(world, EPOCHS, *segments(2, 4))
    assert world.run(20_000, lambda: world.log(1).start_offset == 4)
    assert world.log(1).epochs.known_entries[:2] == [(world.written[3].epoch, 3), (-1, 4)]
    world.restart(1)
    world.elect(1)
    assert world.consume(6, committed=True) == ([6], None)
    path, disk = max(name for name in removed if name.endswith(".log")), world.processes[1].disk
    world.restart(1, meanwhile=lambda: disk.append(path, removed[path]))
    assert_whole(world)


def test_newest_records_stay_if_only_the_uploader_has_compacted_the_records_before_the_gap():
    """Nothing is left of epoch 0 in the store, so the metadata names a later epoch for its offsets."""
    world = ModelledCluster(brokers=2, min_insync_replicas=1, log_cleaner_backoff_ms=300, **WITH_STORE)

    def alter(configs):
        assert world.ask(world.first, requests.alter_configs("t", configs), 1).responses[0].error_code == 0
        world.run(3000)

    fill(world)
    world.processes[world.first].settings["log.cleaner.enable"] = "false"
    new_epoch(world)
    fill(world)
    world.elect(world.second)
    alter({"cleanup.policy": "compact"})
    alter({"cleanup.policy": "delete"})
    world.upload()
    assert world.partition.remote.epoch_at(1) > world.log(world.first).epochs.epoch_at(1)
    world.append()
    world.holds_repairs = True
    remove(world, EPOCHS, *segments(2))
    world.holds_repairs = False
    assert world.run(30_000, lambda: world.is_healthy)
    assert not any(map(world.kinds, world.processes))
    assert world.consume(3, committed=True) == ([3, 4], None)


def test_records_can_be_deleted_up_to_a_missing_segment_that_waits_for_its_upload():
    world = ModelledCluster(brokers=1, **WITH_STORE)
    world.upload(enabled=False)
    fill(world)
    fill(world)
    world.append()
    remove(world, *segments(0))
    world.upload()
    assert world.run(10_000, lambda: world.processes[1].broker.tiering.claim.may_write)
    world.delete_before(2)
    assert_whole(world)
    assert world.run(5000, lambda: world.partition.remote.end_offset == 4)


@pytest.mark.quick
def test_next_leader_does_not_commit_an_open_transaction_that_the_uploader_has_forgotten():
    world = ModelledCluster(**WITH_STORE)
    world.append(b"a", 1, transactional=True)
    world.roll(*world.processes)
    fill(world)
    world.append(b"b", 1, transactional=True)
    world.delete_before(1)
    remove(world, ".snapshot")
    world.has_lost_snapshots = True
    world.upload()
    assert world.partition.remote.end_offset == 3
    world.elect(world.second)
    assert world.partition.log_end_offset == 4
    world.end(1, ControlType.ABORT)
    assert world.consume(1, committed=True) == ([1, 2], None)
