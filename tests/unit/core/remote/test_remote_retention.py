"""Retention, DeleteRecords and the end of a topic reach the store. Sweeps remove only objects that nobody will ever refer to."""

import pytest

from support.tiered.tiered_cluster import TOPIC, TieredCluster, value_of
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.remote import keys, removals
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.objects import decode_state
from tautolog.core.remote.segments import EpochStart, RemoteLog, RemoteSegment
from tautolog.core.remote.sweeps import is_garbage
from tautolog.core.runtime.store_calls import Delete, Put

pytestmark = pytest.mark.slow

SWITCH_OFF = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}


def filled(brokers=1, configs=None):
    world = TieredCluster(brokers).create_tiered(configs)
    world.write(13)
    world.uploaded(12)
    return world


@pytest.mark.quick
def test_retention_by_size_counts_a_local_copy_once():
    world = filled(configs={"local.retention.bytes": "2000", "retention.bytes": "2000"})
    assert [(one.base_offset, one.end_offset) for one in world.partition.remote.segments] == [(6, 9), (9, 12)]
    assert (world.partition.log_start_offset, world.partition.log.start_offset) == (6, 6)
    assert world.uploads() == world.published()


def test_uploads_continue_after_everything_has_expired():
    world = filled(configs={"retention.ms": "5000"})
    world.run(6000)
    assert (world.partition.log_start_offset, world.partition.log.size_bytes, world.uploads()) == (13, 0, set())
    world.alter({"retention.ms": "-1"})
    world.write(4)
    world.uploaded(16)
    assert world.remote_values() == [value_of(number) for number in range(13, 16)]


@pytest.mark.parametrize(("offset", "left"), [(4, 3), (12, 0), (13, 0)])
def test_delete_records_needs_no_store_and_survives_the_leader(offset, left):
    world = filled(3, {"local.retention.bytes": "-2"})
    world.store.fails = lambda _request: True
    assert world.delete_records(offset) == (0, offset)
    assert world.delete_records(2) == (0, offset)
    old = world.processes[world.leader(TOPIC, 0)]
    old.power_off()
    world.store.fails = lambda _request: False
    world.run(9000)
    assert [(one.log_start_offset, one.log.start_offset) for one in world.replicas] == [(offset, offset)] * 2
    assert len(world.uploads()) == left


def test_store_has_the_new_start_before_it_loses_segments():
    world = filled()
    world.store.fails = lambda _request: True
    world.delete_records(7)
    world.processes[1].kill()
    data, starts = world.store.data, []
    world.store.fails = lambda request: (
        isinstance(request, Delete) and starts.append(decode_state(data[max(data)]).start_offset)
    )
    world.start().claimed().run(1000)
    assert set(starts) == {7}


@pytest.mark.quick
def test_first_upload_does_not_bring_deleted_records_back():
    world = TieredCluster().create_tiered()
    world.store.fails = lambda _request: True
    world.write(7)
    assert world.delete_records(2) == (0, 2)
    world.store.fails = lambda _request: False
    world.uploaded(6)
    assert (world.partition.log_start_offset, world.remote_values()[0]) == (2, value_of(2))


def test_deleted_topic_leaves_the_store_later_and_its_successor_stays(monkeypatch):
    monkeypatch.setattr(removals, "QUIET_MS", 4000)
    world = filled()
    old, late = world.folder, next(iter(world.store.data))
    world.store.fails = lambda _request: True
    world.delete_topic()
    world.create_tiered()
    world.processes[1].kill()
    world.store.fails = lambda _request: False
    world.start().claimed()
    world.write(4)
    world.uploaded(3)
    assert not world.store.keys(old)
    world.store.execute(Put(late, b"late"))
    assert world.run(10_000, lambda: not world.broker.image.remote_removals)
    assert not world.store.keys(old)
    assert world.remote_values() == [value_of(number) for number in range(13, 16)]


def test_switching_off_removes_the_remote_part():
    world = filled(3, {"local.retention.bytes": "1"})
    assert world.alter({"remote.storage.enable": None})[1].startswith("It is invalid to disable remote storage without")
    assert world.alter({"remote.storage.enable": None, "remote.log.delete.on.disable": "true"})[0] == 0
    world.run(1000)
    assert (world.store.data, [one.log_start_offset for one in world.replicas]) == ({}, [12] * 3)


@pytest.mark.quick
def test_switching_on_again_keeps_only_the_new_uploads():
    world = filled(configs={"local.retention.bytes": "-2"})
    before = world.uploads()
    world.store.fails = lambda _request: True
    assert world.alter(SWITCH_OFF)[0] == world.alter({"remote.storage.enable": "true"})[0] == 0
    world.store.fails = lambda _request: False
    world.uploaded(12)
    world.run(3000)
    assert world.uploads() == world.published()
    assert not world.uploads() & before
    assert len(world.remote_values()) == 12


def test_next_leader_removes_late_objects_and_adds_missing_marks():
    world = TieredCluster(3).create_tiered()
    world.store.fails = lambda request: isinstance(request, Put) and request.key.endswith(keys.PUBLISHED)
    world.write(7)
    world.uploaded(6)
    folder, old = world.folder, world.processes[world.leader(TOPIC, 0)]
    old.kill()
    world.store.fails = lambda _request: False
    world.run(6000)
    foreign = [f"{folder}/notes.txt", keys.index_key(f"cluster/{TOPIC}/{'0' * 32}/0", UploadName(0, 0, bytes(16)))]
    for key in (keys.part_key(folder, UploadName(6, 0, bytes(16)), 0), *foreign):
        world.store.execute(Put(key, b"late"))
    world.run(9000)
    assert all(world.store.data.pop(key) for key in foreign)
    assert world.uploads() == world.published()
    assert all(keys.published_key(folder, one) in world.store.data for one in world.partition.remote.segments)


@pytest.mark.parametrize(
    ("base_offset", "epoch", "marked", "unknown_below", "garbage"),
    [
        (20, 5, False, 0, False),  # under way
        (20, 4, False, 0, True),
        (15, 5, False, 0, True),
        (0, 6, False, 0, False),  # of a later leader, perhaps after the topic has switched tiered storage off and on
        (20, 4, True, 0, False),
        (20, 4, False, 5, False),
        (5, 4, True, 5, True),
        (20, 1, True, 5, True),
    ],
)
def test_garbage(base_offset, epoch, marked, unknown_below, garbage):
    segment = RemoteSegment(8, 20, 3, b"p" * 16, 1, 1, 1, 1, 0, 0, [EpochStart(3, 8)])
    partition = PartitionImage([1], [1], 1, 5, 0, remote=RemoteLog(10, [segment], 1, 2, unknown_below))
    assert is_garbage(UploadName(base_offset, epoch, bytes(16)), partition, marked=marked) is garbage
    assert not is_garbage(keys.name_of(segment), partition, marked=False)


@pytest.mark.quick
def test_another_store_is_a_problem_and_gets_nothing():
    world = filled()
    right, world.store.data = world.store.data, {}
    world.processes[1].kill()
    world.start()
    world.write(6)
    world.run(8000)
    assert (world.store.data, world.partition.remote.end_offset) == ({}, 12)
    assert "finds none" in world.problems()[0]
    world.store.data = right
    world.uploaded(18)
    assert not world.problems()


@pytest.mark.quick
def test_missing_object_is_a_problem_until_its_records_are_deleted():
    world = filled()
    del world.store.data[keys.index_key(world.folder, world.partition.remote.segments[-1])]
    world.write(3)
    world.uploaded(15)
    assert world.problems() == [f"is missing objects of remote segments of {TOPIC}:0"]
    world.delete_records(12)
    assert world.run(1000, lambda: not world.problems())


def test_problem_ends_soon_after_the_object_is_back():
    world = filled()
    content = world.store.data.pop(key := keys.index_key(world.folder, world.partition.remote.segments[0]))
    world.run(10_000)
    assert world.problems()
    world.store.data[key] = content
    assert world.run(1500, lambda: not world.problems())


@pytest.mark.quick
def test_leader_keeps_the_segments_of_another_cluster_and_warns_once():
    world = filled()
    world.processes[1].kill()
    world.start().claimed().run(1000)
    foreign = keys.published_key(world.folder, UploadName(12, 0, bytes(16)))
    world.store.execute(Put(foreign, b"of the original"))
    world.run(8000)
    assert sum("that this cluster does not know" in line for line in world.reports) == 1
    assert foreign in world.store.data
