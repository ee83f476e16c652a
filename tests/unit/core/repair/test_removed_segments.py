"""Somebody removes files while the broker runs."""

import os

import pytest

from support.clusters.missing_files import Files, errors, values_from
from support.clusters.modelled_cluster import ModelledCluster
from tautolog.core.log.segments.segment import RESCUED
from tautolog.core.quorum import state
from tautolog.core.repair import removed_files
from tautolog.core.repair.removed_files import PASS_MS, TURN_MS
from tautolog.core.runtime.ports import StorageError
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
    assert world.said("is written again")
    getattr(world.processes[1], end)()
    world.start().run(1000)
    assert (offsets(world), errors(world)) == (list(range(26)), [])


def test_clean_stop_before_the_check_loses_nothing():
    world, files = written()
    unlink(files, [files.segment(8)])
    world.write((b"k", b"new"))
    world.processes[1].stop()
    assert files.ending_with("08.log", RESCUED) == [files.segment(8)]  # as older releases need it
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
    assert "a copy has failed" in " ".join(errors(world))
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


@pytest.mark.parametrize("end", ["stop at once", "kill later"])
def test_snapshot_replaces_a_segment_of_the_metadata_log_that_was_closed_and_removed(end):
    world, files = written()
    metadata_log = world.processes[1].broker.quorum.log.files
    world.act(1, lambda broker: metadata_log.local.roll(broker.now))
    world.create("other")
    world.run(1000)
    files.disk.storage.close()
    unlink(files, [metadata_log.segments[0].log_path])
    if end == "kill later":
        world.run(PASS_MS + 2 * TURN_MS)
    files.restart(cleanly=end == "stop at once")
    assert (world.leader("other", 0), offsets(world), errors(world)) == (1, list(range(16)), [])


@pytest.mark.parametrize("cleanly", [True, False])
def test_removed_snapshot_keeps_a_producer_whose_batches_are_deleted(cleanly):
    world = ModelledCluster(1, 1)
    files = Files(world)
    world.append(producer_id=9)
    world.roll(1)
    world.append()
    world.delete_before(1)
    files.restart()
    unlink(files, files.ending_with(".snapshot"))
    if not cleanly:
        world.run(PASS_MS + TURN_MS)
    files.restart(cleanly=cleanly)
    assert world.send_batch(world.written[0].data) == 0


def counting_checks(files, monkeypatch):
    """Return a list that gets each path in the log's folder whose name the broker looks for."""
    checked, named_size = [], files.disk.named_size

    def counting(path):
        if path.startswith(files.folder):
            checked.append(path)
        return named_size(path)

    monkeypatch.setattr(files.disk, "named_size", counting)
    return checked


def test_appends_add_one_check_for_each_turn(monkeypatch):
    world, files = written()
    checked = counting_checks(files, monkeypatch)
    world.run(3 * PASS_MS)
    when_idle = len(checked)
    checked.clear()
    end_ms = world.now_ms + 3 * PASS_MS
    for _ in range(100):
        world.write((b"k", b"new"))
    world.run(end_ms - world.now_ms)
    assert 0 < when_idle < len(checked) <= when_idle + 2


def test_pass_over_many_files_takes_several_turns_until_a_file_is_missing(monkeypatch):
    monkeypatch.setattr(removed_files, "FILES_PER_TURN", 1)
    world, files = written()
    world.create("other", 10)
    for index in range(10):
        world.produce(1, "other", index, b"v")
    checked = counting_checks(files, monkeypatch)
    world.run(10 * TURN_MS)
    assert checked.count(files.segment(0)) == 1

    idle = [partition.log.local.active.log_path for partition in world.processes[1].broker.replicas.of_topic("other")]
    unlink(files, [files.segment(8), *idle])
    world.write((b"k", b"new"))
    world.run(2 * TURN_MS)
    assert all(map(files.disk.named_size, idle))


@pytest.mark.parametrize("is_busy", [True, False], ids=["busy", "idle"])
@pytest.mark.parametrize("end", ["stop at once", "power cut later"])
def test_older_segments_are_written_again(is_busy, end):
    world, files = written()
    unlink(files, [files.segment(0)])
    if is_busy:
        world.write((b"k", b"new"))
    if end == "stop at once":
        world.processes[1].stop()
    else:
        world.run(PASS_MS + TURN_MS)
        world.processes[1].power_off()
    world.start().run(1000)
    assert (offsets(world), errors(world)) == (list(range(16 + is_busy)), [])


def with_room(world, files, free_bytes):
    """Give the disk this much room, and tell the broker, as its server would."""
    files.disk.capacity = files.disk.system.used + free_bytes
    measure(world, files)


def measure(world, files):
    capacity = files.disk.capacity
    world.processes[1].broker.disk.space = capacity, capacity - files.disk.system.used


def large_segments():
    world = ModelledCluster(1, 1)
    world.fill(20, size=10_000)
    world.run(5000)
    return world, Files(world), max(segment.size for segment in world.log(1).segments)


def test_segments_are_copied_one_at_a_time():
    world, files, largest = large_segments()
    with_room(world, files, 2 * largest)
    assert world.log(1).size_bytes > 2 * largest
    unlink(files, files.ending_with(".log"))
    copies = []
    world.on_step = lambda _: copies.append(len(files.ending_with(RESCUED)))
    for _ in range(20):
        world.run(1000)
        # Each rename frees what its copy has taken. The simulated disk does not count removed files.
        world.processes[1].broker.disk.space = files.disk.capacity, 2 * largest
    assert (max(copies), world.kinds(1)) == (1, {"segment-removed"})
    files.restart(cleanly=False)
    assert (offsets(world), errors(world)) == (list(range(40)), [])


def test_copies_of_files_that_were_moved_on_the_same_disk_leave_room_for_other_logs():
    """A moved file keeps its space when the node closes it, as does one with a hard link or in a snapshot."""
    world = ModelledCluster(1, 1)
    files = Files(world)
    for _ in range(40):
        world.write((b"k", bytes(10_000)))
        world.roll(1)
    world.run(5000)
    with_room(world, files, 200_000)
    files.disk.system.mkdir(f"{ROOT}/lost+found")
    for number, path in enumerate(files.ending_with(".log")):
        files.disk.system.rename(f"{ROOT}/{path}", f"{ROOT}/lost+found/{number}")
    for _ in range(20):
        world.run(1000)
        measure(world, files)
    assert world.kinds(1) == {"file-missing", "segment-removed"}
    assert files.disk.capacity - files.disk.system.used > 90_000


@pytest.mark.parametrize("removed", [".log", ""], ids=["segments", "all files"])
@pytest.mark.parametrize("is_noticed", [True, False])
def test_deletion_of_the_topic_closes_its_removed_segments_to_free_their_space(removed, is_noticed):
    world, files, largest = large_segments()
    with_room(world, files, largest)
    segments = files.ending_with(".log")
    unlink(files, files.ending_with(removed))
    if is_noticed:
        assert world.run(PASS_MS + TURN_MS, lambda: errors(world))
    world.ask(1, requests.delete_topic("t"), 5)
    world.run(2 * TURN_MS)
    assert not world.kinds(1)
    assert not any(map(files.disk.storage.size, segments))  # a removed file has a size only while it is open


def test_nothing_is_written_again_while_the_directory_belongs_to_another_node():
    world, files = written()
    check = world.processes[1].broker.removed_files
    check.is_directory_taken = lambda: True
    removed = [files.segment(0), state.PATH]
    unlink(files, removed)
    world.run(3 * PASS_MS)
    assert "another node" in " ".join(errors(world))
    world.act(1, lambda _: check.close())
    assert not any(map(files.disk.named_size, removed))
    check.is_directory_taken = lambda: False
    world.run(PASS_MS + TURN_MS)
    assert (all(map(files.disk.named_size, removed)), errors(world)) == (True, [])


@pytest.mark.parametrize("end", ["room", "stop"])
def test_copy_that_would_leave_little_room_waits_while_the_log_accepts_records(end):
    world, files, largest = large_segments()
    with_room(world, files, 2 * largest - 1)
    unlink(files, [files.segment(32)])
    for _ in range(20):
        world.write((b"k", b"new"))
        assert not world.run(500, lambda: files.ending_with(RESCUED))
    (problem,) = world.processes[1].broker.problems.now()
    assert problem.kind == "file-missing"
    assert f"{files.segment(32)}; its copy needs" in problem.text
    if end == "room":
        with_room(world, files, 3 * largest)
        assert world.run(TURN_MS + 100, lambda: not errors(world))
    files.restart(cleanly=end == "stop")
    assert (offsets(world), errors(world)) == (list(range(60)), [])


def test_copy_that_fails_is_tried_ever_more_seldom():
    world, files, largest = large_segments()
    unlink(files, [files.segment(0)])
    files.disk.capacity = files.disk.system.used + largest // 2  # a quota, of which the broker knows nothing
    attempts, append = [], files.disk.append
    files.disk.append = lambda path, data: (attempts.append(path.endswith(RESCUED)), append(path, data))[1]
    world.run(60_000)
    assert (2 <= sum(attempts) <= 6, files.ending_with(RESCUED)) == (True, [])


def test_removed_segment_that_waits_for_room_stays_open_while_other_files_are_closed():
    world, files, largest = large_segments()
    with_room(world, files, largest)
    unlink(files, [files.segment(0)])
    assert world.run(PASS_MS + TURN_MS, lambda: errors(world))
    for number in range(600):
        files.disk.append(f"other/{number}", b"")
    with_room(world, files, 3 * largest)
    assert world.run(TURN_MS + 100, lambda: not errors(world))
    files.restart(cleanly=False)
    assert offsets(world) == list(range(40))


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("how", ["closed and removed", "cut"])
def test_idle_segment_whose_records_are_gone_is_repaired_or_reported(how, brokers):
    world, files = written(brokers)
    if how == "cut":
        descriptor = files.disk.system.open(f"{ROOT}/{files.segment(0)}", os.O_RDWR)
        files.disk.system.ftruncate(descriptor, 100)
        files.disk.system.close(descriptor)
    else:
        files.disk.storage.close()
        unlink(files, [files.segment(0)])
    world.run(PASS_MS + 2 * TURN_MS)
    if brokers == 1:
        assert world.kinds(1) == {"damaged-segment"}
    else:
        assert (world.stored(world.first), errors(world)) == (world.stored(world.second), [])


def test_health_names_a_small_file_until_it_is_written_again(monkeypatch):
    world, files = written()
    vote = files.copy([state.PATH])
    unlink(files, vote)
    replace = files.disk.replace

    def refusing(path, data):
        if path == state.PATH:
            raise StorageError("Input/output error")
        replace(path, data)

    with monkeypatch.context() as patch:
        patch.setattr(files.disk, "replace", refusing)
        world.run(3 * PASS_MS)
        assert world.kinds(1) == {"file-missing"}
        assert f"{state.PATH}: Input/output error" in world.problems(1)[0]
    world.run(PASS_MS)
    assert world.kinds(1) == {"segment-removed"}
    assert files.copy([state.PATH]) == vote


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
