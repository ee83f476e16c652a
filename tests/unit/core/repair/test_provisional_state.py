"""Producer states and leader epochs that were derived across a gap decide nothing, and are derived again."""

import pytest

from support.clusters.modelled_cluster import ModelledCluster
from support.storage.logs import compact_some
from tautolog.core.configs.definitions import Resource
from tautolog.core.log.epochs import FILE as EPOCHS
from tautolog.core.partition.leader.positions import check_follower
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.protocol.records.control import ControlType
from tautolog.sim import requests

pytestmark = pytest.mark.slow
ABORT, COMMIT = ControlType.ABORT, ControlType.COMMIT
GAP, AFTER_GAP = 4, 9


def with_three_segments(brokers=3, **settings):
    """The first broker leads. The second segment has the offsets 4 to 8, and in a cluster two more leader epochs."""
    world = ModelledCluster(brokers=brokers, **settings)
    world.append(b"a", 3)
    world.transaction(ABORT, 2)
    world.append(b"b", 1, transactional=True)
    world.roll(*world.processes)
    world.elect(world.second or world.first)
    world.end(1, ABORT)
    world.transaction(ABORT, 2)
    world.elect(world.first)
    world.append(b"c", 3)
    world.append(b"d", 2, transactional=True)
    world.roll(*world.processes)
    world.elect(world.third or world.first)
    world.end(2, COMMIT)
    world.transaction(ABORT, 1)
    world.transaction(COMMIT, 1)
    world.elect(world.first)
    return world


def remove(world, node_id, *suffixes, bases=(GAP,)):
    """Restart a broker without some segments, and without the files with these suffixes. Return the segments."""
    disk, folder = world.processes[node_id].disk, world.log(node_id).folder
    paths = [f"{folder}/{base:020}.log" for base in bases]
    removed = {path: bytes(disk.read(path, 0, disk.size(path))) for path in paths}

    def meanwhile():
        for path in [*paths, *(f"{folder}/{name}" for name in disk.list(folder) if name.endswith(suffixes))]:
            disk.remove(path)

    world.run(1000)
    world.restart(node_id, meanwhile=meanwhile)
    world.run(100)
    world.elect(node_id)
    return removed


def with_gap(brokers=3, **settings):
    world = with_three_segments(brokers, **settings)
    world.holds_repairs = True
    return world, remove(world, world.first, ".snapshot", EPOCHS)


def assert_healed(world):
    world.holds_repairs = False
    assert world.run(30_000, lambda: world.is_healthy), world.problems(world.first)
    world.elect(world.first)
    world.check_leader()


@pytest.mark.parametrize("suffixes", [(".snapshot",), (EPOCHS,), (".snapshot", EPOCHS, "log-checkpoint", "index")])
@pytest.mark.parametrize("bases", [(), (GAP,), (0, GAP)])
def test_repaired_replica_equals_an_intact_one_also_after_a_restart(suffixes, bases):
    world = with_three_segments()
    remove(world, world.first, *suffixes, bases=bases)
    assert_healed(world)
    world.restart(world.first)
    assert_healed(world)
    assert world.stored(world.first) == world.stored(world.second)


@pytest.mark.parametrize("end", ["stop", "kill", "power_off"])
def test_returned_file_ends_a_guess_that_a_checkpoint_has_stored(end):
    world, removed = with_gap(brokers=1)
    world.transaction(COMMIT)
    world.act(1, lambda _: world.log(1).checkpoints.begin())
    world.run(1000)
    process = world.processes[1]
    getattr(process, end)()
    for path, content in removed.items():
        process.disk.append(path, content)
    process.start()
    assert world.run(20_000, lambda: process.ready)
    assert_healed(world)


@pytest.mark.quick
def test_only_a_committed_read_of_an_uncertain_batch_fails():
    world, _ = with_gap()
    assert world.consume(0, committed=True) == ([0], 3)
    assert world.consume(0, committed=False) == ([0, 1, 3], GAP)
    newest = world.transaction(COMMIT, 2)
    assert world.consume(AFTER_GAP, committed=True) == ([12, newest], None)
    world.append(b"e", 3)  # its last batch is in the gap
    assert_healed(world)


def test_intact_snapshot_leaves_nothing_uncertain():
    world = with_three_segments()
    world.holds_repairs = True
    remove(world, world.first)
    assert world.consume(0, committed=True) == ([0], GAP)
    assert not world.log(world.first).local.is_provisional


def test_health_waits_until_the_state_is_derived_again():
    world, _ = with_gap()
    world.holds_repairs = False
    assert world.run(30_000, lambda: world.is_healthy)
    assert not world.log(world.first).local.is_provisional


def test_deleted_gap_leaves_no_producer_with_an_old_sequence_number():
    world, _ = with_gap(brokers=1)
    world.has_lost_snapshots = True
    world.delete_before(AFTER_GAP)
    world.restart(1, cleanly=False)
    world.append(b"e", 3)
    assert_healed(world)


def discard(world, offsets):
    world.ask(1, requests.alter_configs("", {"log.damage.discard": f"t-0:{offsets}"}, Resource.BROKER), 1)
    assert world.run(30_000, lambda: world.is_healthy)
    assert not world.log(1).local.is_provisional


def with_segments(*segments, brokers=1):
    """Each step is a producer id for a transactional record, or a pair of a producer id and an outcome."""
    world = ModelledCluster(brokers=brokers)
    for steps in segments:
        for step in steps:
            if isinstance(step, int):
                world.append(b"k", step, transactional=True)
            else:
                world.end(*step)
        world.roll(*world.processes)
    world.append()
    return world


def test_discard_of_several_segments_ends_each_transaction():
    world = with_segments([1, 2], [(1, ABORT)], [(2, ABORT)], [2, (2, COMMIT)])
    remove(world, 1, ".snapshot", bases=(2, 3))
    discard(world, "2-3")
    assert world.consume(0, committed=True) == ([4, 6], None)


@pytest.mark.quick
def test_discard_of_one_marker_spares_a_transaction_whose_marker_follows():
    world = with_segments([1, 2], [(2, ABORT)], [(1, COMMIT), 2, (2, COMMIT)])
    remove(world, 1, ".snapshot", bases=(2,))
    discard(world, "2-2")
    assert world.consume(0, committed=True) == ([0, 4, 6], None)


@pytest.mark.quick("later0")
@pytest.mark.parametrize("later", [[], [1, (1, ABORT)]])
def test_discarded_commit_outlasts_the_snapshots(later):
    world = with_segments([1], [(1, COMMIT)], [2, (2, ABORT), *later])
    remove(world, 1, bases=(1,))
    discard(world, "1-1")
    remove(world, 1, ".snapshot", bases=())
    assert world.consume(0, committed=True) == ([0, len(world.written) - 1], None)


def test_discard_leaves_an_open_transaction_open():
    world = with_segments([1], [2, (2, COMMIT)])
    remove(world, 1, bases=(1,))
    discard(world, "1-2")
    world.end(1, ABORT)
    remove(world, 1, ".snapshot", bases=())
    assert world.consume(0, committed=True) == ([3], None)


def test_one_discard_serves_all_replicas_although_they_copy_its_markers():
    world = with_segments([1], [(1, COMMIT), 2, (2, COMMIT)], brokers=3)
    world.holds_repairs = True
    for node_id in world.processes:
        remove(world, node_id, bases=(1,))
    world.holds_repairs = False
    discard(world, "1-3")
    for node_id in world.processes:
        world.elect(node_id)
        assert world.consume(0, committed=True) == ([0, 4], None)


def test_discarded_marker_does_not_leave_its_records_to_the_next_transaction():
    world = ModelledCluster(brokers=1)
    world.append(b"a", 1, transactional=True)
    world.roll(1)
    world.end(1, ABORT)
    world.roll(1)
    committed = world.transaction(COMMIT, 1)
    remove(world, 1, ".snapshot", bases=(1,))
    assert "and abort the transactions" in world.processes[1].broker.problems.now()[0].advice
    discard(world, "1-1")
    assert world.consume(0, committed=True) == ([committed], None)
    remove(world, 1, ".snapshot", bases=())
    assert world.consume(0, committed=True) == ([committed], None)


@pytest.mark.parametrize("is_killed", [False, True])
def test_file_that_returns_after_its_discard_is_read_again(is_killed):
    world = ModelledCluster(brokers=1)
    for producer_id in (1, 2):
        world.transaction(ABORT, producer_id)
        world.restart(1)  # a new leader epoch
        world.transaction(COMMIT, producer_id)
        world.roll(1)
    world.append()
    ((path, content),) = remove(world, 1, ".snapshot", EPOCHS).items()
    discard(world, "4-7")
    disk = world.processes[1].disk
    world.restart(1, meanwhile=lambda: [disk.remove(path), disk.append(path, content)])
    if is_killed:
        world.restart(1, cleanly=False)
    assert_healed(world)


def test_one_closed_gap_is_read_while_another_one_stays():
    world = with_three_segments(brokers=1)
    removed = remove(world, 1, ".snapshot", bases=(0, GAP))
    path, disk = max(removed), world.processes[1].disk
    world.restart(1, meanwhile=lambda: disk.append(path, removed[path]))
    world.run(2000)
    assert world.consume(GAP, committed=True) == ([7, 8, 12], None)


@pytest.mark.quick
def test_two_provisional_replicas_repair_each_other():
    world = with_three_segments(brokers=2, min_insync_replicas=1)
    world.holds_repairs = True
    remove(world, world.second, ".snapshot", EPOCHS, bases=(0,))
    remove(world, world.first, ".snapshot", EPOCHS)
    assert_healed(world)
    world.elect(world.second)
    world.check_leader()


def test_copy_of_a_compacted_log_keeps_the_batches_of_the_gap():
    settings = {"log_cleanup_policy": "compact", "log_cleaner_enable": "false", "log_cleaner_min_cleanable_ratio": 0}
    world, _ = with_gap(**settings)
    before = world.stored(world.first)
    for _ in range(40):
        for node_id in world.processes:
            world.act(node_id, lambda broker, node_id=node_id: compact_some(world.log(node_id), broker.now))
        world.run(5)
    assert world.stored(world.first) == before
    assert world.log(world.second).local.cleaned_to > GAP
    assert_healed(world)


@pytest.mark.parametrize(("is_in_sync", "error"), [(True, ErrorCode.NONE), (False, ErrorCode.KAFKA_STORAGE_ERROR)])
def test_guessed_epochs_make_no_follower_truncate_committed_records(is_in_sync, error):
    world, _ = with_gap()
    partition, epoch = world.partition, world.written[AFTER_GAP - 1].epoch
    if not is_in_sync:
        partition.isr = [world.first, world.third]
    response = check_follower(partition, world.second, FetchPartition(0, -1, AFTER_GAP, epoch))
    assert (response.error_code if response else ErrorCode.NONE) == error
    ahead = check_follower(partition, world.second, FetchPartition(0, -1, AFTER_GAP + 2, epoch))
    assert (ahead.diverging_epoch.epoch, ahead.diverging_epoch.end_offset) == (epoch, AFTER_GAP)


def test_report_for_an_election_names_no_guessed_epoch():
    world, _ = with_gap()
    reports = world.processes[world.first].broker.replicas.replication.reports
    reported = reports._described(world.partition, world.partition.leader_epoch)
    epochs = [(entry.epoch, entry.start_offset) for entry in reported.epochs]
    assert epochs == [(0, 0), (-1, GAP), (world.written[AFTER_GAP].epoch, AFTER_GAP)]


def test_discard_waits_while_another_replica_has_some_of_the_records():
    world = with_three_segments(log_damage_discard="t-0:4-8")
    for node_id in (world.second, world.third):
        world.flip(node_id, GAP)
        world.restart(node_id)
    remove(world, world.first)
    world.run(20_000)
    assert "has some of these records, and proceeds if you stop that broker" in world.problems(world.first)[0]
    world.holds_repairs = True
    assert world.run(30_000, lambda: not world.problems(world.first))


def test_missing_segment_after_a_shortened_one_can_return():
    world = with_three_segments(brokers=1)
    disk, first = world.processes[1].disk, world.log(1).segments[0].log_path
    whole = {
        segment.log_path: bytes(disk.read(segment.log_path, 0, segment.size)) for segment in world.log(1).segments[:2]
    }

    def lose():
        disk.truncate(first, len(whole[first]) - 5)
        disk.remove(max(whole))

    def put_back():
        for path, content in whole.items():
            disk.remove(path)
            disk.append(path, content)

    for change in (lose, put_back):
        world.restart(1, meanwhile=change)
        world.run(2000)
    assert_healed(world)
    assert world.problems(1) == []


@pytest.mark.quick
def test_record_of_the_next_transaction_may_be_in_a_later_gap():
    world = with_segments([1], [(1, ABORT)], [2, (2, COMMIT)], [1], [(1, COMMIT)])
    remove(world, 1, ".snapshot", bases=(1, 4))
    discard(world, "1-1,t-0:4-4")
    assert world.consume(0, committed=True) == ([2, 6], None)


def test_discard_ends_a_transaction_whose_batch_compaction_has_emptied():
    world = ModelledCluster(brokers=1, log_cleanup_policy="compact", log_cleaner_enable="false")
    world.append(b"a", 1, transactional=True)
    world.roll(1)
    world.end(1, ABORT)
    world.roll(1)
    last_offset = world.append(b"b")
    log = world.log(1)
    log.local.config = log.config._replace(segment_bytes=100)  # so that the cleaner does not join the segments
    for _ in range(40):
        world.act(1, lambda broker: compact_some(log, broker.now))
        world.run(5)
    assert log.reader.batch_at(0).record_count == 0
    remove(world, 1, ".snapshot", bases=(1,))
    discard(world, "1-1")
    assert world.consume(0, committed=True) == ([last_offset], None)


def test_commit_without_a_marker_does_not_decide_for_the_next_transaction(monkeypatch):
    world = with_segments([1], [(1, COMMIT)], [1], [2], [(1, ABORT), (2, COMMIT)])
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("tautolog.core.repair.markers._gaps", lambda *_: [])
        remove(world, 1, bases=(1,))
        discard(world, "1-1")
    remove(world, 1, bases=(3,))
    discard(world, "3-3")
    remove(world, 1, ".snapshot", bases=())
    assert 2 not in world.consume(0, committed=True)[0]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_rebuilt_producers_outlast_a_deletion_and_a_crash(is_damaged):
    world = with_three_segments()
    victim, process, folder = world.first, world.processes[world.first], world.log(world.first).folder
    world.restart(victim)
    process.kill()
    for path in (f"{folder}/{name}" for name in process.disk.list(folder) if name.endswith(".snapshot")):
        process.disk.rot(path, 8, 1) if is_damaged else process.disk.remove(path)
    world.append(b"e", 4)
    process.start()
    assert world.run(30_000, lambda: process.ready and world.is_healthy)
    world.delete_before(AFTER_GAP)
    world.run(1000)
    world.restart(victim, cleanly=False)
    assert_healed(world)
