"""A broker serves no damaged batch, and gets the original bytes from another replica."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.common.steps import finish
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import build

pytestmark = pytest.mark.slow

REFUSED = ErrorCode.KAFKA_STORAGE_ERROR, []
SCRUB = {"log_scrub_bytes_per_second": 1 << 30, "log_scrub_interval_ms": 500}


def filled(**settings):
    world = DamagedCluster(**settings)
    world.fill()
    world.run(600)
    return world, world.stored(world.first)


@pytest.mark.parametrize("offset", [0, 2, 6, 8])
def test_each_field_of_a_batch_is_repaired_and_never_served(offset):
    world, intact = filled()
    for byte, mask in [
        (7, 1),
        (7, 2),
        (0, 128),
        (3, 4),
        (11, 1),
        (9, 1),
        (8, 128),
        (15, 1),
        (16, 2),
        (17, 1),
        (26, 1),
        (-1, 1),
    ]:
        world.flip(world.first, offset, byte, mask)
        assert world.fetch(offset) == REFUSED, byte
        assert world.run(100, lambda: world.stored(world.first) == intact), byte
        world.run(30)
        assert world.fetch(offset)[1][0] == offset
        assert not world.problems(world.first)
    assert len(world.said("a log is damaged")) == len(world.said("a log is repaired")) == 12


def test_recent_data_is_checked_when_it_has_become_old():
    world, intact = filled(replica_fetch_wait_max_ms=9000, controller_quorum_fetch_timeout_ms=9000)
    assert world.log(world.first).recent.unchecked_from == 16
    world.flip(world.first, 18)
    world.run(60_000)
    assert world.fetch(16) == (0, [16, 17])
    assert world.run(100, lambda: world.stored(world.first) == intact)


def test_background_check_repairs_a_follower_and_its_active_segment():
    world, intact = filled(**SCRUB)
    world.flip(world.second, 2)
    world.flip(world.second, 22, 7)
    assert world.run(1000, lambda: world.stored(world.second) == intact)
    world.write((b"k", b"more"))
    assert world.stored(world.second) == world.stored(world.first)


def test_without_a_good_copy_it_reports_removes_nothing_and_keeps_trying():
    world, intact = filled()
    world.flip(world.first, 2)
    world.flip(world.second, 2, -2)
    world.processes[world.third].kill()
    damaged = world.stored(world.first)
    assert world.fetch(0) == (0, [0, 1])
    world.run(2000)
    assert (world.fetch(2), world.fetch(4)) == (REFUSED, (0, [4, 5, 6, 7]))
    (problem,) = world.problems(world.first)
    assert "offsets 2 to 3: wrong checksum; there is no good copy" in problem
    assert f"broker {world.second} has a damaged log, too, broker {world.third} is not responding" in problem
    assert len(world.said(f"node {world.first}: a log is damaged")) == 1
    assert world.stored(world.first) == damaged

    world.processes[world.third].start()
    assert world.run(12_000, lambda: not world.problems(world.first) and not world.problems(world.second))
    assert world.stored(world.first) == world.stored(world.second) == intact


def test_replicas_with_overlapping_damage_repair_each_other():
    world, intact = filled(brokers=2)
    for node_id, offset in ((world.first, 0), (world.second, 4)):
        path, position, size = world.place(node_id, offset)
        world.put(node_id, path, position, bytes(2 * size))
    assert world.fetch(0) == REFUSED
    world.fetch(4, world.second)
    assert world.run(2000, lambda: world.stored(world.first) == world.stored(world.second) == intact)


def test_follower_that_is_behind_gets_no_damage():
    world = DamagedCluster()
    world.processes[world.third].kill()
    world.run(100)
    for number in range(4):
        world.write((b"k", b"%d" % number))
    world.roll(world.first)  # the others have other borders
    intact = world.stored(world.first)
    world.flip(world.first, 3, 15)  # the leader epoch, which a follower cannot check
    world.processes[world.third].start()
    assert world.run(9000, lambda: world.processes[world.third].ready and world.log(world.third).end_offset == 4)
    assert world.stored(world.third) == intact


def test_batch_inside_a_value_does_not_end_the_damage():
    world = DamagedCluster()
    world.write((b"k", b"a"))
    world.write((b"k", bytes(build([(b"k", b"inner")], timestamp=1, base_offset=1, leader_epoch=0))))
    world.write((b"k", b"c"))
    world.roll(world.first)
    intact = world.stored(world.first)
    world.flip(world.first, 1, 11, 8)
    world.fetch(1)
    assert world.run(100, lambda: world.stored(world.first) == intact)
    assert "offsets 1 to 1" in world.said("a log is damaged")[0]


@pytest.mark.quick("a part of a batch")
@pytest.mark.parametrize("loss", ["a part of a batch", "whole batches", "the file", "more bytes"])
def test_segment_that_has_lost_its_end_gets_it_back(loss):
    world, intact = filled(**SCRUB)
    disk = world.processes[world.second].disk
    path, position, _ = world.place(world.second, 12)
    changes = {
        "a part of a batch": lambda: disk.truncate(path, position + 100),
        "whole batches": lambda: disk.truncate(path, position),
        "the file": lambda: disk.remove(path),
        "more bytes": lambda: disk.append(path, b"not a batch"),
    }
    world.restart(world.second, meanwhile=changes[loss])
    assert world.run(3000, lambda: world.said("a log is repaired"))
    assert world.stored(world.second) == intact
    assert world.log(world.second).size_bytes == len(intact)


@pytest.mark.parametrize("start", [0, 2, 3], ids=["whole", "from a batch", "from inside a batch"])
@pytest.mark.parametrize("suffixes", [[".log"], [".log", ".index", ".timeindex"]], ids=["log", "with indexes"])
def test_first_segment_that_is_missing_is_repaired_and_the_others_keep_theirs(start, suffixes):
    world, _ = filled()
    victim = world.first
    for node_id in (victim, world.second, world.third):
        world.log(node_id).retention.delete_before(start)
    world.run(100)
    served = world.fetch(start)
    disk, (path, _, _) = world.processes[victim].disk, world.place(victim, start)
    world.restart(victim, meanwhile=lambda: [disk.remove(path.replace(".log", suffix)) for suffix in suffixes])
    repaired = world.run(3000, lambda: world.said("a log is repaired"))
    assert world.said(f"the files with the offsets {start} to 7 are missing")
    assert [world.log(one).start_offset for one in (victim, world.second, world.third)] == [start] * 3
    assert repaired
    assert (world.fetch(start, victim), world.problems(victim)) == (served, [])


def test_diverging_replica_is_no_copy():
    world = DamagedCluster(brokers=3, replica_lag_time_max_ms=60_000)
    world.write((b"k", b"common"))
    old = world.first
    world.cut |= {pair for other in (world.second, world.third) for pair in ((old, other), (other, old))}
    world.produce(old, "t", 0, b"never", acks=1)
    assert world.run(20_000, lambda: world.leader("t", 0) not in {old, -1})
    world.run(200)
    new = world.leader("t", 0)
    world.write((None, b"truly"))
    world.roll(new)
    other = world.second + world.third - new
    world.flip(new, 1)
    world.flip(other, 1)
    damaged = world.stored(new)
    world.processes[old].broker.replicas.replication.removed(world.processes[old].broker.replicas.get("t", 0))
    world.cut = set()
    world.processes[old].broker.replicas.replication.placed = lambda _: None  # it keeps its diverging record
    world.fetch(1)
    assert world.run(3000, lambda: "has other records at these offsets" in "".join(world.problems(new)))
    assert world.stored(new) == damaged


@pytest.mark.quick
def test_replica_that_refuses_a_copy_is_asked_again(monkeypatch):
    world, _ = filled(brokers=2)
    other = world.processes[world.second].broker

    def as_for_a_follower(body, token):
        other.reply(token, other.replicas.replication.fetch(body, None))
        yield 0

    monkeypatch.setattr(other.repairs, "answering", as_for_a_follower)
    world.flip(world.first, 2)
    world.fetch(2)
    world.run(100)
    assert "refuses the request with error" in world.problems(world.first)[0]
    monkeypatch.undo()
    assert world.run(2000, lambda: not world.problems(world.first))


def test_known_damage_survives_a_crash_until_its_records_are_deleted():
    world = DamagedCluster(brokers=1, min_insync_replicas=1)
    world.fill()
    world.flip(1, 2)
    world.fetch(2)
    world.run(100)
    world.restart(1, cleanly=False)
    world.run(100)
    assert "the partition has no other replica" in world.problems(1)[0]
    assert world.log(1).end_offset == 24

    world.act(1, lambda broker: broker.replicas.get("t", 0).delete_records(4))
    assert not world.problems(1)
    assert world.fetch(4) == (0, [4, 5, 6, 7])
    assert world.run(2000, lambda: world.said("no longer part of their log"))
    assert "damaged-offsets" not in world.processes[1].disk.list(world.log(1).folder)


@pytest.mark.parametrize("seed", range(6))
def test_power_cut_during_a_repair(seed):
    world, intact = filled(seed=seed, **SCRUB)
    victim = world.processes[world.second]
    world.flip(world.second, 10)
    assert world.run(1000, lambda: world.log(world.second).repair.overwritten_bytes)
    victim.power_off()
    victim.start()
    assert world.run(9000, lambda: victim.ready and world.stored(world.second) == intact)


@pytest.mark.quick
def test_sector_that_cannot_be_read_is_written_again():
    world, intact = filled()
    disk = world.processes[world.first].disk
    path, _, _ = world.place(world.first, 2)
    disk.fail("read", path, times=10**6)
    assert world.fetch(2) == REFUSED
    assert world.run(100, lambda: world.log(world.first).repair.overwritten_bytes)
    assert "cannot be read" in world.problems(world.first)[0]
    disk.heal()
    assert world.run(1000, lambda: not world.problems(world.first))
    assert world.stored(world.first) == intact


def test_coordinator_loads_after_the_repair_of_its_log():
    world = DamagedCluster(offsets_topic_replication_factor=3)
    world.create("orders")
    world.create_groups()
    for offset in range(3):
        world.commit(offset)
        world.run(50)
    coordinator = world.leader(OFFSETS_TOPIC, 0)
    groups = world.processes[coordinator].broker.groups
    world.flip(coordinator, 1, 5, topic=OFFSETS_TOPIC)  # a higher offset, behind which nothing seems to follow
    world.act(coordinator, lambda _: groups.reload())
    assert groups.journal.unread
    assert world.run(6000, lambda: not groups.journal.unread)
    assert groups.groups["readers"].offsets["orders"][0].offset == 2


def test_search_by_time_does_not_pass_damage():
    world = DamagedCluster(brokers=1, min_insync_replicas=1)
    world.fill()
    world.flip(1, 2)
    world.fetch(2)
    world.run(10)
    assert finish(world.log(1).reader.searching(0)).offset == 0
    with pytest.raises(StorageError, match="damaged"):
        finish(world.log(1).reader.searching(None))


def test_start_keeps_synced_damage_although_it_must_scan_the_segment():
    world = DamagedCluster(log_index_interval_bytes=0)
    world.fill()
    world.run(600)
    intact, disk = world.stored(world.second), world.processes[world.second].disk
    index = world.log(world.second).segments[-1].path(".index")
    world.flip(world.second, 18, 11)
    world.restart(world.second, meanwhile=lambda: disk.remove(index))
    assert world.run(2000, lambda: world.said("a log is repaired"))
    assert world.stored(world.second) == intact
    assert not world.said("truncated")


def test_age_of_a_segment_is_read_again_after_its_repair():
    world, _ = filled()
    first_timestamp = world.log(world.first).segments[0].first_timestamp
    world.flip(world.second, 0, 16)
    world.restart(world.second)
    segment = world.log(world.second).segments[0]
    assert segment.first_timestamp == -1
    world.fetch(0, world.second)
    assert world.run(1000, lambda: world.said("a log is repaired"))
    assert segment.first_timestamp == first_timestamp


@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize(("offset", "mask"), [(4, 7), (6, 3)])
def test_batch_with_a_lowered_offset_does_not_end_the_damage(offset, mask, policy):
    world, intact = filled(log_cleanup_policy=policy, log_cleaner_enable="false")
    path, position, size = world.place(world.first, offset - 2)
    world.flip(world.first, offset, 7, mask)
    world.put(world.first, path, position, bytes(size))
    assert world.fetch(offset - 2) == REFUSED
    assert world.run(1000, lambda: world.stored(world.first) == intact)


def test_repair_of_a_killed_process_becomes_durable():
    world, _ = filled()
    disk = world.processes[world.second].disk
    path, position, _ = world.place(world.second, 2)
    world.restart(world.second)  # for a checkpoint behind the damage
    disk.spoil(path, position + 100, b"?", 2)
    (spoiled,) = disk.unrepaired
    world.act(world.second, lambda _: world.log(world.second).integrity.suspect(2))
    assert world.run(1000, lambda: world.log(world.second).repair.overwritten_bytes)
    assert spoiled.unrepaired
    world.restart(world.second, cleanly=False)
    assert world.run(1000, lambda: not spoiled.unrepaired)


class ZeroedSectors:
    """A power cut that leaves zeros for each unsynced write."""

    def below(self, bound):
        return 3 if bound == 4 else 0


@pytest.mark.parametrize("byte", [0, 100])  # the first byte was a zero, so the power cut makes it right
def test_repair_that_a_power_cut_tears_is_known_as_damage_and_done_again(byte):
    world, intact = filled(**SCRUB)
    process = world.processes[world.second]
    disk = process.disk
    path, position, size = world.place(world.second, 2)
    world.restart(world.second)  # for a checkpoint behind the damage
    original = disk.durable_read(path, position, size)
    disk.spoil(path, position + byte, b"?", 2)
    disk.system.short_every = 2  # so a system call writes only a part of the batch
    assert world.run(1000, lambda: world.log(world.second).repair.overwritten_bytes)
    process.kill()
    disk.power_cut(ZeroedSectors())
    assert disk.files()[path][position : position + size] == bytes(size)
    assert disk.durable_read(path, position, size) == original
    assert {one.offset for one in disk.unrepaired} == {2}
    process.start()
    assert world.run(9000, lambda: not disk.unrepaired)
    assert world.stored(world.second) == intact
