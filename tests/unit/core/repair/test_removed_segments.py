"""Somebody removes a segment while the broker has it open, or is about to append to it."""

import pytest

from support.clusters.missing_files import Files, errors, values_from
from support.clusters.modelled_cluster import ModelledCluster
from tautolog.core.log.segments.segment import RESCUED
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.disk import ROOT


def written(brokers=1):
    """The offsets 0 to 7 are in the first segment, and 8 to 15 in the active one."""
    world = ModelledCluster(1, brokers)
    world.fill(8)
    world.run(5000)
    return world, Files(world)


def unlink(files, paths):
    """Remove files behind the back of the broker's storage."""
    for path in paths:
        files.disk.system.unlink(f"{ROOT}/{path}")


def offsets(world):
    return sorted(
        {offset for first in range(world.log(world.first).end_offset) for offset in values_from(world, first)}
    )


@pytest.mark.parametrize("removed", [("08.log",), (".log",), ("",)], ids=["active", "all segments", "all files"])
@pytest.mark.parametrize("end", ["stop", "power_off"])
def test_removed_segment_is_written_again(removed, end):
    world, files = written()
    unlink(files, files.ending_with(*removed))
    for _ in range(10):
        world.write((b"k", b"new"))
        world.run(500)
    assert world.kinds(1) == {"segment-removed"}
    assert world.said("was removed while it was open")
    getattr(world.processes[1], end)()
    world.start().run(1000)
    assert (offsets(world), errors(world)) == (list(range(26)), [])


def test_clean_stop_before_the_check_loses_nothing():
    world, files = written()
    unlink(files, [files.segment(8)])
    world.write((b"k", b"new"))
    world.processes[1].stop()
    assert files.ending_with(".log", RESCUED) == [files.segment(0), files.segment(8)]  # as older releases need it
    world.start().run(1000)
    assert (offsets(world), errors(world)) == (list(range(17)), [])


@pytest.mark.parametrize("copied", ["all", "a part"])
def test_start_keeps_the_longer_of_an_interrupted_copy_and_a_file_that_was_put_back(copied):
    world, files = written()
    path = files.segment(8)
    earlier = files.copy([path])[path]
    world.write((b"k", b"new"))
    world.run(1000)

    def interrupt():
        whole = files.take([path])[path]
        copy, put_back = (whole, earlier) if copied == "all" else (earlier, whole)
        files.put({path.removesuffix(".log") + RESCUED: copy, path: put_back})

    files.restart(interrupt, cleanly=False)
    assert (offsets(world), errors(world), files.ending_with(RESCUED)) == (list(range(17)), [], [])


def test_health_names_a_removed_segment_until_the_disk_has_room_for_its_copy():
    world, files = written()
    unlink(files, [files.segment(8)])
    world.write((b"k", b"new"))
    files.disk.capacity = files.disk.system.used + 1000
    world.run(5000)
    assert "its copy has failed" in " ".join(errors(world))
    files.disk.capacity = None
    assert world.run(10_000, lambda: not errors(world))
    files.restart(cleanly=False)
    assert offsets(world) == list(range(17))


@pytest.mark.parametrize("brokers", [1, 3])
def test_append_to_a_removed_file_that_was_closed_fails_only_its_partition(brokers):
    world, files = written(brokers)
    world.create("other")
    world.run(1000)
    files.disk.storage.close()
    moved = files.copy([files.segment(8)])
    files.disk.storage.close()
    unlink(files, moved)

    def produce(topic):
        body = requests.produce(topic, bytearray(build([(b"k", b"v")], timestamp=0)), timeout_ms=9000)
        return world.ask(world.leader(topic, 0), body, 9).responses[0].partition_responses[0].error_code

    assert produce("t") == ErrorCode.KAFKA_STORAGE_ERROR
    world.run(3000)
    assert produce("other") == ErrorCode.NONE
    if brokers == 1:
        assert world.kinds(1) == {"replica-lost"}
        files.restart(lambda: files.put(moved))
    assert world.run(30_000, lambda: not errors(world))
    world.elect(world.first)
    assert offsets(world) == list(range(16))


def test_removed_segment_of_the_metadata_log_is_written_again():
    world, files = written()
    unlink(files, [world.processes[1].broker.quorum.log.files.local.active.log_path])
    world.create("other")
    world.run(5000)
    assert world.kinds(1) == {"segment-removed"}
    files.restart(cleanly=False)
    assert world.leader("other", 0) == 1


def test_only_logs_with_new_appends_are_checked_and_not_at_each_append(monkeypatch):
    world, files = written()
    checked = []
    named_size = files.disk.named_size
    monkeypatch.setattr(files.disk, "named_size", lambda path: checked.append(path) or named_size(path))
    world.run(10_000)
    assert not [path for path in checked if path.startswith(files.folder)]
    for _ in range(100):
        world.write((b"k", b"new"))
    world.run(10_000)
    assert 1 <= len([path for path in checked if path.startswith(files.folder)]) <= 2


def test_one_removed_segment_makes_the_node_check_its_idle_logs():
    world, files = written()
    world.create("other")
    world.ask(1, requests.produce("other", bytearray(build([(b"k", b"v")], timestamp=0))), 9)
    world.run(5000)
    idle = [world.log(1, "other").local.active, world.processes[1].broker.quorum.log.files.local.active]
    unlink(files, [files.segment(8), *(segment.log_path for segment in idle)])
    world.write((b"k", b"new"))
    world.run(6000)
    files.restart(cleanly=False)
    assert (world.log(1, "other").end_offset, errors(world)) == (1, [])


def test_copy_does_not_replace_a_segment_that_has_grown_since(monkeypatch):
    """A log does not roll if its active segment is still empty, or is removed just after the rescue has begun."""
    world, files = written()
    world.processes[1].slowest_sync_ms = 500
    unlink(files, [files.segment(8)])
    world.write((b"k", b"new"))
    partition = world.partition
    with monkeypatch.context() as patch:
        patch.setattr(type(partition.log.local), "roll", lambda *_: None)
        assert world.run(5000, lambda: files.ending_with(RESCUED))
    world.write((b"k", b"new"))
    world.run(10_000)
    files.restart(cleanly=False)
    assert (offsets(world), errors(world)) == (list(range(18)), [])
