"""Replicas that continue at the end of the remote segments: followers that are far behind, and leaders of unclean elections."""

import pytest

from support.broker.stepper import WALL_MS
from support.sizes import seeds, size, sweep
from support.tiered.tiered_cluster import TOPIC, TieredCluster
from tautolog.core.log.epochs import FILE as EPOCHS
from tautolog.core.remote import keys
from tautolog.core.runtime.store_calls import Get
from tautolog.net.disk.fsck import Inspection
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests

pytestmark = pytest.mark.slow

IDEMPOTENT, ABORTING, COMMITTING = 1, 2, 3
UNCLEAN = {"unclean.leader.election.enable": "true"}


def new_world(configs=None, seed=1):
    """Five brokers, so that the quorum survives both replicas. Return the world, the leader and the follower."""
    world = Cluster(5, seed, default_replication_factor=2).create_tiered(configs)
    return world, *world.partition.replicas


class Cluster(TieredCluster):
    @property
    def replicas(self):
        return [one for one in super().replicas if one is not None]


def write_history(world, count=4):
    """Write records of three producers. Their markers stay in the local log. Return the offsets that a consumer must get."""
    kept = [world.send_as(IDEMPOTENT, 0)]
    for sequence in range(count):
        world.send_as(ABORTING, sequence, transactional=True)
        kept.append(world.send_as(COMMITTING, sequence, transactional=True))
    kept.append(world.append([(None, bytes(400))]).base_offset)
    world.end_transaction(ABORTING, commit=False)
    world.end_transaction(COMMITTING, commit=True)
    world.only_remote(kept[-1])
    assert world.partition.remote.end_offset == kept[-1]
    return kept


def leads_correctly(world, node_id, kept):
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == node_id and world.partition and world.partition.leads)
    world.run(500)
    assert world.send_as(IDEMPOTENT, 0) == 0
    assert world.partition.last_stable_offset == world.partition.log_end_offset
    assert world.consume(committed=True) == kept


@pytest.mark.parametrize("count", [4, 40])
def test_follower_copies_only_the_tail_and_can_lead(count):
    world, leader, follower = new_world()
    world.stop(follower)
    kept = write_history(world, count)
    replica = world.rejoins(follower)
    assert replica.log.start_offset == world.partition.remote.end_offset
    assert len(world.gets) == 1
    world.stop(leader)
    leads_correctly(world, follower, kept)


def test_reassignment_moves_only_the_tail():
    world, leader, follower = new_world()
    kept = write_history(world)
    other = min(set(world.processes) - {leader, follower})
    assert world.admin(requests.reassign(TOPIC, 0, [other], timeout_ms=5000), 0).error_code == 0
    leads_correctly(world, other, kept)


def test_follower_waits_for_the_store():
    world, leader, follower = new_world()
    world.stop(follower)
    kept = write_history(world)
    key = keys.index_key(world.folder, world.partition.remote.segments[-1])
    intact = world.store.data[key]
    world.store.data[key] = intact[:-1] + bytes([intact[-1] ^ 1])
    world.processes[follower].start()
    world.run(12_000)
    assert world.partition.isr == [leader]
    assert any(key in problem.text for problem in world.processes[follower].broker.problems.now())
    world.store.data[key] = intact
    world.rejoins(follower)
    world.stop(leader)
    leads_correctly(world, follower, kept)


def diverge(world, leader, follower, count):
    """Give `leader` records that the next leader does not have, and stop it."""
    world.stop(follower)
    world.store.fails = lambda _request: True
    for sequence in range(count):
        world.send_as(9, sequence)
    world.processes[leader].kill()
    world.store.fails = lambda _request: False
    world.processes[follower].start()
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == follower)
    world.run(1000)


@pytest.mark.parametrize("count", [2, 9, 14])
def test_follower_with_another_history_gives_it_up(count):
    """Its log ends before the remote end, at it, or after it."""
    world, leader, follower = new_world(UNCLEAN)
    diverge(world, leader, follower, count)
    kept = write_history(world)
    assert 9 not in world.rejoins(leader).log.producers.producers
    world.stop(follower)
    leads_correctly(world, leader, kept)


@pytest.mark.parametrize("count", [0, 9, 14])
def test_unclean_leader_continues_at_the_remote_end_and_ends_its_transactions(count):
    world, leader, follower = new_world(UNCLEAN)
    diverge(world, leader, follower, count)
    kept = write_history(world)
    world.processes[follower].kill()
    world.processes[leader].start()
    leads_correctly(world, leader, kept[:-1])
    assert world.partition.log.start_offset == kept[-1]
    replica = world.rejoins(follower)
    world.write(7)
    world.uploaded(kept[-1] + 5)
    assert replica.log.end_offset == world.partition.log.end_offset
    world.stop(leader)
    leads_correctly(world, follower, [*kept[:-1], *range(kept[-1] + 2, kept[-1] + 9)])


def set_aside_by(world, node_id):
    entries = world.processes[node_id].broker.replicas.aside.entries.values()
    return [(entry.first_offset, entry.end_offset, entry.acknowledged) for entry in entries]


def remove_files(world, node_id, base_offsets):
    """Remove segments of a stopped broker, and the file of their leader epochs."""
    disk = world.processes[node_id].disk
    (folder,) = (name for name in disk.list("") if name.startswith(TOPIC))
    for name in (EPOCHS, *(f"{offset:020}.log" for offset in base_offsets)):
        disk.remove(folder + name)


@pytest.mark.parametrize(("deleted_below", "first_offset"), [(0, 3), (5, 5)])
def test_unclean_leader_sets_its_committed_records_aside_from_the_first_difference(deleted_below, first_offset):
    world, leader, follower = new_world(UNCLEAN | {"local.retention.bytes": "-2"})
    world.write(3)
    diverge(world, leader, follower, 11)
    world.write(7)
    world.uploaded(9)
    assert world.delete_records(deleted_below) == (0, deleted_below)
    world.processes[follower].kill()
    world.processes[leader].start()
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == leader and world.partition and world.partition.leads)
    world.run(5000)
    assert world.partition.log.start_offset == 9
    assert set_aside_by(world, leader) == [(first_offset, 14, True)]


def test_uncommitted_tail_of_a_former_leader_is_dropped_after_a_clean_election():
    world, leader, follower = new_world()
    world.write(2)
    world.run(100)
    old = world.partition
    world.separate(leader, follower)
    world.act(leader, lambda broker: old.append(build([(None, b"")], timestamp=WALL_MS), broker.now))
    assert (old.high_watermark, old.log_end_offset) == (2, 3)
    world.stop(leader)
    world.cut.clear()
    world.write(8)
    assert world.only_remote(9).rejoins(leader).log.start_offset == 9
    assert set_aside_by(world, leader) == []
    assert not world.processes[leader].broker.problems.now()


def test_replica_that_has_diverged_inside_a_gap_does_not_lead_with_its_tail():
    """Its guess for the gap is the last remote epoch, but its records there were from a later one."""
    world, leader, follower = new_world(UNCLEAN | {"local.retention.bytes": "-2", "remote.log.copy.disable": "true"})

    def change_leader(old, new):
        world.run(1000)
        world.acknowledged.clear()
        world.processes[old].stop()
        world.processes[new].start()
        assert world.run(30_000, lambda: world.leader(TOPIC, 0) == new and world.partition and world.partition.leads)
        world.run(1000)

    world.write(3)
    world.run(100)
    world.stop(follower)
    world.write(7)
    change_leader(leader, follower)
    world.write(7)
    change_leader(follower, leader)
    world.alter({"remote.log.copy.disable": "false"})
    world.uploaded(9)
    remove_files(world, follower, [3, 6])
    change_leader(leader, follower)
    assert (world.partition.log.start_offset, world.partition.log.end_offset) == (9, 9)
    assert set_aside_by(world, follower) == [(9, 10, True)]


def test_unclean_leader_commits_the_records_that_it_holds_for_a_sync():
    world, leader, follower = new_world(UNCLEAN | {"flush.messages": "1"})
    world.stop(follower)
    kept = write_history(world)
    world.processes[leader].kill()
    world.processes[follower].start()
    leads_correctly(world, follower, kept[:-1])
    assert world.append([(None, b"x")]).error_code == ErrorCode.NONE


def test_unclean_leader_does_not_lead_without_the_store():
    world, leader, follower = new_world(UNCLEAN)
    world.stop(follower)
    kept = write_history(world)
    world.store.fails = lambda request: isinstance(request, Get)
    world.processes[leader].kill()
    world.processes[follower].start()
    world.run(10_000)
    assert world.leader(TOPIC, 0) == follower
    assert world.append([(None, b"x")]).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world.fetch(5).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    world.store.fails = lambda _request: False
    leads_correctly(world, follower, kept[:-1])


@pytest.mark.quick
def test_unclean_leader_leads_although_the_last_index_is_lost():
    world, leader, follower = new_world(UNCLEAN)
    world.stop(follower)
    remote_end = write_history(world)[-1]
    del world.store.data[keys.index_key(world.folder, world.partition.remote.segments[-1])]
    world.processes[leader].kill()
    world.processes[follower].start()
    world.run(15_000)
    assert world.append([(None, b"x")]).base_offset == remote_end
    assert any("producer state" in line for line in world.reports)
    assert world.delete_records(remote_end) == (0, remote_end)


@pytest.mark.quick
def test_leader_that_has_missed_the_epoch_of_another_one_continues_at_the_remote_end():
    """Its metadata jumps from its old epoch to its new one, as after a snapshot."""
    world, leader, follower = new_world(UNCLEAN)
    old, former = world.partition, world.processes[leader]
    world.stop(follower)
    world.send_as(9, 0)
    tell, former.broker.metadata._tell = former.broker.metadata._tell, lambda _changes: None
    former.paused = True
    world.processes[follower].start()
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == follower)
    world.run(1000)
    former.up = False
    kept = write_history(world)
    world.processes[follower].kill()
    former.up = True
    former.resume()
    assert world.run(30_000, lambda: world.leader(TOPIC, 0) == -1 and former.broker.image.brokers[leader].active)
    other = next(node_id for node_id in world.processes if node_id not in {leader, follower})
    world.ask(other, ElectLeadersRequest(1, None), 2)  # it reports no log, so only an operator can elect it
    assert world.run(1000, lambda: world.leader(TOPIC, 0) == leader)
    world.run(500)
    assert old.leads
    former.broker.metadata._tell = tell
    former.step(lambda _now: former.broker.metadata.publish())
    leads_correctly(world, leader, kept[:-1])


def test_unclean_leader_uses_no_deleted_offset_again():
    world, leader, follower = new_world(UNCLEAN)
    world.stop(follower)
    world.write(7)
    assert world.delete_records(7) == (0, 7)
    world.processes[leader].kill()
    world.processes[follower].start()
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == follower and world.partition and world.partition.leads)
    assert world.append([(None, b"x")]).base_offset == 7


def test_first_remote_segment_has_the_producers_of_the_deleted_records():
    world, leader, follower = new_world({})
    world.stop(follower)
    world.send_as(7, 0)
    assert world.delete_records(1) == (0, 1)
    world.write(10)
    world.only_remote(6).rejoins(follower)
    world.stop(leader)
    assert world.send_as(7, 0) == 0


@pytest.mark.parametrize("written", [7, 25])
def test_start_from_before_an_unclean_election_hides_nothing_of_a_topic_that_is_tiered_since(written):
    world, leader, follower = new_world(UNCLEAN | {"remote.storage.enable": "false"})
    world.stop(follower)
    world.write(20)
    assert world.delete_records(20) == (0, 20)
    world.processes[leader].kill()
    world.processes[follower].start()
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == follower and world.partition and world.partition.leads)
    world.acknowledged.clear()
    assert world.alter({"remote.storage.enable": "true"})[0] == 0
    world.write(written)
    world.only_remote(written - 1)
    world.rejoins(leader)
    world.stop(follower)
    assert world.consume() == list(range(written))


@sweep()
@pytest.mark.parametrize("seed", size([1], seeds(4)))
@pytest.mark.parametrize("delay_ms", range(0, 12, 2))
@pytest.mark.parametrize("leads", [False, True])
def test_power_cut_during_a_restart_loses_no_producer(leads, delay_ms, seed):
    world, leader, follower = new_world(UNCLEAN, seed)
    diverge(world, leader, follower, 14)
    kept = write_history(world)
    if leads:
        world.processes[follower].kill()
    process = world.processes[leader]
    process.start()
    assert world.run(20_000, lambda: process.broker.replicas.restarts._writing)
    world.run(delay_ms)
    process.power_off()
    world.run(4000)
    process.start()
    if not leads:
        world.rejoins(leader)
        world.stop(follower)
    leads_correctly(world, leader, kept[:-1] if leads else kept)


def test_kill_during_a_restart_brings_no_old_record_back():
    """The old log has a segment that begins at the remote end."""
    world, leader, follower = new_world(UNCLEAN)
    diverge(world, leader, follower, 14)
    remote_end = write_history(world)[-1]
    world.processes[follower].kill()
    process = world.processes[leader]

    def log():
        return getattr(process.broker.replicas.get(TOPIC, 0), "log", None)

    process.start()
    assert world.run(20_000, lambda: log() and log().start_offset == remote_end)
    process.kill()
    process.start()
    assert world.run(20_000, log)
    assert 9 not in log().producers.producers


def test_fsck_finds_nothing_in_logs_that_begin_at_the_remote_end(tmp_path):
    def copy(disk, folder, target):
        target.mkdir()
        for name in disk.list(folder):
            path = f"{folder}/{name}".strip("/")
            if name.endswith("/"):
                copy(disk, path, target / name)
            else:
                (target / name).write_bytes(disk.read(path, 0, disk.size(path)))

    world, leader, follower = new_world()
    world.stop(follower)
    remote_end = write_history(world)[-1]
    world.rejoins(follower)
    for node_id in (leader, follower):
        copy(world.processes[node_id].disk, "", tmp_path / str(node_id))
        inspection = Inspection(tmp_path / str(node_id), node_id)
        inspection.run()
        assert inspection.findings == []
        assert [(one.start_offset, one.end_offset) for one in inspection.partitions] == [(remote_end, remote_end + 3)]


def test_snapshots_go_with_their_local_segments():
    world = TieredCluster().create_tiered()
    for sequence in range(40):
        world.send_as(IDEMPOTENT, sequence)
        world.run(50)
    world.only_remote(39).run(1000)
    names = world.processes[1].disk.list(world.partition.log.folder)
    assert 1 <= sum(name.endswith(".snapshot") for name in names) <= 4


@pytest.mark.quick
def test_local_damage_without_a_copy_is_left_to_the_store():
    world = TieredCluster(log_scrub_bytes_per_second=0).create_tiered({"local.retention.bytes": "-2"})
    world.write(10)
    world.uploaded(9)
    log = world.partition.log
    world.processes[1].disk.rot(log.segments[1].log_path, 400, 1)
    assert world.fetch(4).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    world.run(1000)
    assert world.consume() == list(range(10))
    assert next(iter(records(world.fetch(4).records))).value == world.remote_values()[4]
    assert not world.broker.problems.now()


def test_local_damage_is_not_left_to_a_store_that_lacks_earlier_records():
    world = TieredCluster(log_scrub_bytes_per_second=0).create_tiered({"local.retention.bytes": "-2"})
    world.write(10)
    world.uploaded(9)
    log, key = world.partition.log, min(key for key in world.store.data if key.endswith(".data"))
    content = world.store.data.pop(key)
    world.processes[1].disk.rot(log.segments[1].log_path, 400, 1)
    assert world.fetch(4).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    world.run(15_000)
    assert log.start_offset == 0
    assert {one.kind for one in world.broker.problems.now()} == {"damaged-segment", "remote-data-missing"}
    world.store.data[key] = content
    assert world.run(30_000, lambda: not log.integrity.unrepaired)
    assert world.consume() == list(range(10))


@pytest.mark.quick
def test_damage_does_not_keep_an_unclean_leader_from_giving_up_its_log():
    world, leader, follower = new_world(UNCLEAN | {"internal.segment.bytes": "4000"})
    diverge(world, leader, follower, 40)
    world.alter({"internal.segment.bytes": "1024"})
    assert world.run(1000, lambda: world.partition.log.config.segment_bytes == 1024)
    kept = write_history(world)
    world.processes[follower].kill()
    world.processes[leader].start()
    world.store.fails = lambda _request: True
    assert world.run(20_000, lambda: world.leader(TOPIC, 0) == leader and world.partition)
    path = world.partition.log.segments[0].log_path
    world.processes[leader].disk.rot(path, 8, 64)  # the length of the first batch
    world.store.fails = lambda _request: False
    leads_correctly(world, leader, kept[:-1])
