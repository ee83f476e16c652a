"""A log that has deleted its beginning is still a whole replica: its start has an epoch, and the producers' states."""

from itertools import count

import pytest

from support.clusters.one_partition import OTHER, World, without_start_epochs
from support.sizes import sweep
from tautolog.core.log.truncation.restart import LogRestarts
from tautolog.core.partition.leader.start_holds import LONGEST_HOLD_MS
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow


def two_replicas(**options):
    return World((1, 2), **{"min_insync_replicas": 1} | options)


def fail_over(world, old, new):
    world.kill(old)
    assert world.run(20_000, lambda: world.replica(new).leads)
    world.run(100)


def await_own_sync(world):
    """With `--fsync always`, a leader commits nothing before that."""
    leader = world.replica(world.state.leader)
    if leader.durable_end is not None:
        world.processes[leader.node_id].take_effects()
        assert world.run(100, lambda: leader.durable_end.offset == leader.log_end_offset)


def append(world, sequence, *, producer_id=7, count=1, waits=True, **fields):
    """Append a batch of an idempotent producer on the leader. Return its error code and its offset."""
    fields = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence} | fields
    batch = build([(None, b"0")] * count, timestamp=world.instant().wall_ms, **fields)
    appended = world.replica(world.state.leader).append(batch, world.instant())
    if waits:
        await_own_sync(world)
    return appended.error, appended.base_offset


def commit(world, *, epoch):
    marker, leader = EndMarker(ControlType.COMMIT, 0), world.replica(world.state.leader)
    leader.end_transaction(7, epoch, marker, world.instant(), new_epoch=epoch > 0, without=frozenset())
    await_own_sync(world)


def without_follower(**options):
    world = two_replicas(**options)
    world.write(1)
    world.stop(2)
    world.in_sync(1)
    return world


def let_follower_lead(world):
    world.restart(2)
    world.in_sync(1, 2)
    fail_over(world, 1, 2)


# a start that the leader never had


def given_up(deleted_below, **options):
    """Broker 1 has written up to offset 10 alone, and deleted records. Broker 2 leads from offset 1 on."""
    world = without_follower(**options)
    world.write(9)
    assert not world.delete(deleted_below)
    world.stop(1)
    world.restart(2)
    world.give_up()
    assert world.state.leader == 2
    world.acknowledged.clear()
    return world


@sweep()
@pytest.mark.parametrize("deleted_below", [2, 8, 10])
@pytest.mark.parametrize(("written", "new_start"), [(0, 0), (3, 0), (9, 3), (14, 0), (14, 8), (14, 10), (14, 12)])
def test_returning_replica_copies_all_records_that_were_written_after_give_up(deleted_below, written, new_start):
    world = given_up(deleted_below)
    world.write(written)
    assert not world.delete(new_start)
    expected = [1, *range(11, 11 + written)][new_start:]
    world.restart(1)
    starts = set()
    assert world.run(6000, lambda: starts.add(world.replica(1).log_start_offset) or 1 in world.state.isr)
    assert min(starts) >= min(new_start, deleted_below)
    fail_over(world, 2, 1)
    assert (world.replica(1).log_start_offset, world.values(1)) == (new_start, expected)
    assert sorted(offset for part in world.set_aside(1) for offset in range(*part)) == [*range(deleted_below, 10)]
    assert not world.said("cannot be appended")


@pytest.mark.quick("8-14", "10-3")
@pytest.mark.parametrize(("deleted_below", "written"), [(8, 14), (10, 3)])
def test_log_without_a_start_epoch_lowers_its_start_if_the_rest_proves_the_divergence(
    deleted_below, written, monkeypatch
):
    without_start_epochs(monkeypatch)
    world = given_up(deleted_below)
    world.write(written)
    world.restart(1)
    world.in_sync(1, 2)
    assert world.values(1) == [1, *range(11, 11 + written)]


def test_replica_that_was_given_up_does_not_win_a_later_election_with_its_deleted_records():
    world = given_up(8)
    world.write(3)
    world.stop(2)
    world.restart(1, 2)
    world.in_sync(1, 2)
    assert world.values(1) == world.values(2) == [1, 11, 12, 13]


def test_emptied_follower_does_not_win_against_the_log_that_continues_it():
    world = two_replicas()
    world.write(3)
    world.run(600)
    world.replica(2).log.retention.delete_before(3)  # as its own retention would
    emptied = world.copy(2)
    world.write(3)
    world.kill(1, 2, power=True)
    world.processes[2].replace_disk(emptied)
    world.processes[1].start()
    assert world.run(5000, lambda: world.replica(1))
    world.replica(1).log.local.lower_high_watermark(0)  # it may not have been stored yet
    world.restart(2)
    world.in_sync(1, 2)
    assert world.values(world.state.leader)[-3:] == [4, 5, 6]


# an acknowledged deletion stays


def test_follower_keeps_a_later_start_if_the_leader_has_the_same_records():
    world = two_replicas()
    world.write(3)
    world.run(600)
    world.replica(2).log.retention.delete_before(3)
    assert not world.delete(1), "the leader must hear of a start that it has not caused"
    world.kill(2)
    world.restart(2)
    world.write(1)
    world.in_sync(1, 2)
    assert (world.values(1), world.values(2)) == ([2, 3, 4], [4])


@pytest.mark.quick
def test_emptied_follower_disputes_a_restored_leader_that_would_undo_the_deletion():
    world = two_replicas()
    world.write(2)
    older = world.copy(2)
    world.write(3)
    assert not world.delete(5)
    world.stop(1, 2)
    world.processes[2].replace_disk(older)
    world.restart(2)
    assert world.run(20_000, lambda: world.state.leader == 2)
    world.restart(1)
    world.in_sync(1, 2)
    assert [world.replica(node).log_start_offset for node in (1, 2)] == [5, 5]


def test_election_does_not_spread_what_only_the_retention_of_a_follower_has_deleted():
    world = two_replicas()
    world.write(4)
    assert not world.delete(1)
    world.replica(2).log.retention.delete_before(3)
    world.stop(2, 1)
    world.restart(1, 2)
    assert (world.state.leader, world.values(1)) == (1, [2, 3, 4])


def test_restored_replica_with_all_records_does_not_undo_a_deletion():
    world = two_replicas()
    world.write(3)
    older = world.copy(1)
    assert not world.delete(2)
    world.stop(2, 1)
    world.processes[1].replace_disk(older)
    world.restart(1, 2)
    assert (world.state.leader, world.values(1)) == (1, [3])


@pytest.mark.parametrize("both_fail", [False, True])
def test_longer_log_that_wins_an_election_adopts_the_deletion_that_it_has_missed(both_fail):
    world = two_replicas()
    world.write(3)
    world.run(600)
    world.separate(1, 2)
    world.produce(1, "t", 0, b"4", acks=1)
    world.run(50)
    fail_over(world, 1, 2)
    world.cut.clear()
    assert not world.delete(2)
    world.kill(2)
    world.restart(1)
    world.processes[2].start()
    assert world.run(10_000, lambda: world.state.leader == 1)
    if both_fail:
        assert not world.replica(1).leads
        world.kill(1, 2)
        world.restart(1)
    assert world.run(400_000, lambda: world.replica(1).leads)
    assert world.values(1) == [3, 4]


def test_emptied_follower_at_the_start_of_its_leader_is_compared_too():
    world = given_up(10)
    append(world, 0, count=9)
    assert not world.delete(10)
    world.restart(1)
    world.in_sync(1, 2)
    fail_over(world, 2, 1)
    assert append(world, 0, count=9) == (0, 1)


def test_follower_joins_the_isr_only_with_the_start_of_its_leader():
    world = two_replicas()
    world.write(3)
    world.stop(2)
    world.in_sync(1)
    assert not world.delete(2)
    world.processes[2].start()
    follow = []
    assert world.run(5000, lambda: world.replica(2))
    world.replica(2).log.retention.delete_before = lambda offset, **_: follow.append(offset)
    assert not world.run(3000, lambda: 2 in world.state.isr)
    del world.replica(2).log.retention.delete_before
    world.in_sync(1, 2)
    assert world.replica(2).log_start_offset == follow[0] == 2


@pytest.mark.parametrize(("returning", "start"), [("to its leader", 1), ("with its leader", 1), ("alone", 0)])
def test_deletion_does_not_wait_for_an_eligible_replica_which_undoes_it_only_alone(returning, start):
    world = without_follower(min_insync_replicas=2)
    assert world.state.elr == [2]
    assert not world.delete(1)
    if returning == "to its leader":
        let_follower_lead(world)
    else:
        world.stop(1)
        world.restart(*[2] if returning == "alone" else [2, 1])
        assert world.run(20_000, lambda: world.state.leader > 0)
        world.run(1000)
    assert world.replica(2).log_start_offset == start


def test_deletion_waits_while_the_last_follower_of_a_sufficient_isr_can_still_be_elected():
    world = without_follower()
    leader = world.replica(1)
    leader.holds_commits, leader.doubts = True, leader.doubts._replace(crashed=[2])
    assert world.delete(1) == ErrorCode.REQUEST_TIMED_OUT
    leader.holds_commits = False
    assert not world.delete(1)


def test_deletion_waits_for_a_follower_that_is_proposed_for_the_isr():
    world = without_follower()
    world.processes[2].start()
    assert world.run(5000, lambda: world.replica(1).in_sync.proposal)
    world.processes[2].paused = world.processes[OTHER].paused = True
    response = world.ask(1, requests.delete_records("t", 1, timeout_ms=200), 2)
    assert response.topics[0].partitions[0].error_code == ErrorCode.REQUEST_TIMED_OUT


# frequent deletions


def purging(world, *, writes):
    """Delete one more record each 50 ms. Return the list of the responses."""
    responses, offsets = [], count(world.replica(1).log_start_offset + 1)

    def purge():
        if writes:
            world.produce(1, "t", 0, b"1")
        world.send(1, requests.delete_records("t", next(offsets), timeout_ms=30_000), 2, responses.append)
        world.after(50, purge)

    purge()
    return responses


@pytest.mark.quick("True")
@pytest.mark.parametrize("needs_snapshot", [False, True])
def test_slow_follower_catches_up_with_a_start_that_keeps_moving(needs_snapshot):
    world = two_replicas(synced=not needs_snapshot)
    append(world, 0, count=3 if needs_snapshot else 1000)
    world.write(1)
    world.stop(2)
    world.in_sync(1)
    responses = purging(world, writes=needs_snapshot)
    world.run(1000)
    world.processes[2].sync_ms = lambda: 150
    world.restart(2)
    world.in_sync(1, 2)
    assert not any(response.topics[0].partitions[0].error_code for response in responses)


def test_deletions_go_on_if_the_follower_for_which_they_wait_has_failed():
    world = without_follower(synced=False)
    append(world, 0, count=3)
    purging(world, writes=True)
    world.run(1000)
    world.processes[2].sync_ms = lambda: 150
    world.processes[2].start()
    leader = world.replica(1)
    assert world.run(10_000, lambda: leader.start_holds)
    world.kill(2)
    held_at = leader.log_start_offset
    assert world.run(LONGEST_HOLD_MS, lambda: leader.log_start_offset > held_at + 100)


# the producers of deleted records


@pytest.mark.parametrize("start", [4, 5, 7], ids=["between batches", "inside a batch", "at the end"])
@pytest.mark.parametrize("power_cut", [False, True])
def test_replica_recognises_the_retry_of_a_batch_that_it_never_had(start, power_cut):
    world = without_follower()
    assert [append(world, sequence, count=3) for sequence in (0, 3)] == [(0, 1), (0, 4)]
    assert not world.delete(start)
    if power_cut:
        world.restart(2)
        world.in_sync(1, 2)
        world.kill(2, power=True)
    let_follower_lead(world)
    assert world.replica(2).log_start_offset == start
    assert [append(world, sequence, count=3) for sequence in (0, 3, 6)] == [(0, 1), (0, 4), (0, 7)]


def test_removal_of_an_old_snapshot_spares_a_new_one_at_the_same_offset():
    """The follower restarts inside a batch, and then at the batch's base, where its old log had ended."""
    world = two_replicas(synced=False)
    append(world, 0, count=2)
    world.write(1)
    world.stop(2)
    world.in_sync(1)
    append(world, 0, producer_id=8, count=4)
    assert not world.delete(5)
    world.processes[2].sync_ms = lambda: 10
    world.restart(2)
    world.in_sync(1, 2)
    world.kill(2)
    let_follower_lead(world)
    assert append(world, 0, count=2) == (0, 0)


def test_replica_that_has_copied_only_a_marker_accepts_the_next_transaction():
    world = without_follower()
    append(world, 0, transactional=True)
    commit(world, epoch=0)
    assert not world.delete(2)
    let_follower_lead(world)
    assert append(world, 1, transactional=True) == (0, 3)


def test_deleted_marker_still_fences_the_old_epoch():
    world = without_follower()
    append(world, 0, transactional=True)
    commit(world, epoch=1)
    assert not world.delete(3)
    let_follower_lead(world)
    assert append(world, 1, transactional=True) == (ErrorCode.INVALID_PRODUCER_EPOCH, -1)


@pytest.mark.quick
def test_transaction_whose_records_are_deleted_stays_open_until_its_marker():
    world = without_follower()
    append(world, 0, transactional=True)
    world.write(2)
    assert not world.delete(3)
    let_follower_lead(world)
    assert world.replica(2).last_stable_offset == 3
    commit(world, epoch=0)
    assert world.replica(2).last_stable_offset == 5


def test_many_producers_arrive_in_slices():
    world = without_follower()
    for producer_id in range(10_000):
        append(world, 0, producer_id=producer_id, waits=False)
    await_own_sync(world)
    assert not world.delete(-1)
    let_follower_lead(world)
    assert [append(world, 0, producer_id=number) for number in (0, 9999)] == [(0, 1), (0, 10_000)]


def test_producers_are_durable_before_the_log_restarts(monkeypatch):
    world, restart_ahead, durable = without_follower(synced=False), LogRestarts.restart_ahead, []

    def restarting(*arguments):
        durable.extend(world.processes[2].disk.files(durable=True))
        restart_ahead(*arguments)

    monkeypatch.setattr(LogRestarts, "restart_ahead", restarting)
    append(world, 0)
    assert not world.delete(2)
    world.restart(2)
    world.in_sync(1, 2)
    assert f"{world.replica(2).log.folder}/{2:020d}.snapshot" in durable


@pytest.mark.quick
def test_follower_that_is_elected_during_its_restart_keeps_its_log():
    world, syncs = without_follower(), []
    append(world, 0)
    assert not world.delete(2)
    world.processes[2].start()
    world.processes[2].broker.sync_folder = lambda _, then: syncs.append(then)
    assert world.run(5000, lambda: syncs)
    world.stop(1)
    world.run(4000)
    world.give_up()
    world.act(2, lambda _: syncs[0]())
    world.write(2)
    assert (world.values(2), world.replica(2).truncating) == ([1, 2, 3], False)
    assert f"{2:020d}.snapshot" not in world.processes[2].disk.list(world.replica(2).log.folder)
