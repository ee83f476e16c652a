"""A node with a new disk gets the vote of its old one by itself, and empty disks found no second cluster."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld, LateProcess
from tautolog.core.quorum import standing
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voter_changes import join, remove_voter
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.cluster import NODE_PORT
from tautolog.sim.stepped.cluster import host_of

pytestmark = pytest.mark.slow


def cluster(seed=0, brokers=3, **settings):
    """The configs name no disks, as `controller.quorum.voters`."""
    world = ClusterWorld(seed, brokers, **settings)
    world.voters = [voter._replace(voter_directory_id=bytes(16)) for voter in world.voters]
    world.start().run(100)
    return world


def roles(world):
    leader = world.controller()
    return leader, *(one for one in world.processes.values() if one is not leader)


def described(world):
    return standing.of_answer(world.controller().broker.quorum.describe(), ())


def votes(world, process):
    """Whether the controller reports that this node counts, with the disk that it has now."""
    voter = world.controller() and described(world).voters.get(process.node_id)
    return bool(voter) and voter.follows and voter.directory_id == process.directory_id


def vacant(world):
    return world.controller() is not None and bool(world.controller().broker.quorum.voters.vacant)


def remove(world, node_id):
    leader, directory_id = world.controller(), described(world).voters[node_id].directory_id
    leader.step(lambda _: remove_voter(leader.broker.quorum, None, node_id, directory_id))


@pytest.mark.parametrize("snapshots", [False, True])
def test_each_disk_is_replaced_in_turn(snapshots):
    world = cluster(metadata_log_max_record_bytes_between_snapshots=300 if snapshots else 1 << 20)
    world.create("orders")
    for process in roles(world):
        world.produce(world.leader("orders", 0), "orders", 0, b"before %d" % process.node_id)
        world.run(100)
        process.replace_disk()
        process.start()
        assert world.run(10_000, lambda process=process: votes(world, process))
        world.settled()
    assert len(world.acknowledged["orders", 0]) == 3
    assert described(world).spare == 1


def test_there_is_no_spare_voter_until_the_new_vote_is_committed():
    world = cluster()
    leader, _, replaced = roles(world)
    _, old = replaced.replace_disk()
    replaced.start()
    assert world.run(1000, lambda: replaced.node_id in described(world).observers)
    quorum = leader.broker.quorum

    def committed():
        if quorum.log.voters.at(quorum.high_watermark).has(replaced.node_id, replaced.directory_id):
            return True
        found = described(world)
        assert (found.spare, found.voters[replaced.node_id].state) == (0, standing.FollowingState.NEW_DISK)
        disks = found.voters[replaced.node_id].directory_id, found.observers[replaced.node_id].directory_id
        assert disks == (old, replaced.directory_id)
        return False

    assert world.run(10_000, committed)
    assert (described(world).spare, described(world).observers) == (1, {})


@pytest.mark.parametrize("delay_ms", [0, 3, 6, 12])
def test_next_controller_finishes_the_replacement(delay_ms):
    world = cluster(metadata_log_max_record_bytes_between_snapshots=1)
    _, _, replaced = roles(world)
    replaced.replace_disk()
    replaced.start()
    assert world.run(10_000, lambda: vacant(world))
    world.run(delay_ms)
    for process in world.processes.values():
        process.power_off()
        process.start()
    assert world.run(20_000, lambda: votes(world, replaced))


@pytest.mark.quick("before")
@pytest.mark.parametrize("when", ["before", "between the two changes"])
def test_removed_voter_does_not_come_back(when):
    world = cluster(controller_quorum_auto_join_enable=True, metadata_log_max_record_bytes_between_snapshots=1)
    leader, _, removed = roles(world)
    if when != "before":
        removed.replace_disk()
        removed.start()
        assert world.run(10_000, lambda: vacant(world))
        removed.kill()
        world.run(100)
    remove(world, removed.node_id)
    world.run(100)
    for process in (leader, removed):
        process.kill()
    removed.replace_disk()
    for process in (leader, removed):
        process.start()
    world.run(10_000)
    assert removed.ready
    assert removed.node_id not in described(world).voters
    late = (
        None,
        removed.node_id,
        removed.directory_id,
        [VoterEndpoint("CONTROLLER", host_of(removed.node_id), NODE_PORT)],
    )
    assert join(world.controller().broker.quorum, *late)[0] == ErrorCode.INVALID_REQUEST


def test_old_disk_that_returns_has_no_vote_until_it_has_caught_up():
    world = cluster()
    leader, other, replaced = roles(world)
    old = leader.replace_disk()
    leader.start()
    assert world.run(10_000, lambda: votes(world, leader))
    world.create("orders")
    leader.replace_disk(old)
    other.kill()
    leader.start()
    world.run(5000)
    assert not world.run(5000, world.controller), "the old disk and one voter are no majority"
    assert replaced.broker.quorum.voters.ids == [1, 2, 3]
    other.start()
    assert world.run(20_000, lambda: votes(world, leader))
    assert "orders" in leader.broker.image.topics


@pytest.mark.quick
def test_second_process_with_the_same_id_does_not_take_the_vote():
    world = cluster()
    _, other, voter = roles(world)
    world.without = frozenset({Protection.ONE_NODE_FOR_EACH_ID})  # as if it could not reach the first process
    twin = LateProcess(world, voter.node_id)
    twin.directory_id = b"the second disk."
    twin.start()
    world.run(12_000)
    assert world.controller().broker.quorum.voters.has(voter.node_id, voter.directory_id)
    assert any("may still run with the disk that has the vote" in text for text in world.reports)
    other.kill()
    world.run(5000)
    assert world.controller(), "the fetches of the second process do not hide those of the voter"


def test_two_of_five_disks_are_replaced_together():
    world = cluster(brokers=5)
    replaced = roles(world)[:2]
    for process in replaced:
        process.replace_disk()
        process.start()
    assert world.run(20_000, lambda: all(votes(world, process) for process in replaced))


@pytest.mark.quick
def test_old_disk_keeps_its_vote_while_the_others_could_not_commit_its_removal():
    world = cluster()
    leader, other, replaced = roles(world)
    old = replaced.replace_disk()
    other.kill()
    replaced.start()
    assert not world.run(8000, lambda: leader.broker.quorum.voters.vacant)
    replaced.replace_disk(old)
    replaced.start()
    assert world.run(10_000, world.controller)


def test_two_empty_disks_do_not_elect_each_other():
    world = cluster()
    world.create("orders")
    kept, *replaced = roles(world)
    kept.kill()
    for process in replaced:
        process.replace_disk()
        process.start()
    assert not world.run(15_000, world.controller)
    assert any("a new cluster needs all its voters" in text for text in world.reports)
    kept.start()
    assert not world.run(10_000, world.controller)


@pytest.mark.parametrize(
    ("auto_join", "node_roles", "joins"),
    [("true", "broker,controller", True), ("false", "broker,controller", False), ("true", "broker", False)],
)
def test_new_controller_joins_by_itself_only_if_it_may(auto_join, node_roles, joins):
    world = cluster(brokers=1)
    world.settings |= {"controller.quorum.auto.join.enable": auto_join, "process.roles": node_roles}
    world.voters = [Voter(n, bytes(16), [VoterEndpoint("CONTROLLER", host_of(n), NODE_PORT)]) for n in (1, 2, 3)]
    for node_id in (2, 3):
        world.processes[node_id] = LateProcess(world, node_id)
        world.processes[node_id].start()
    world.run(5000)
    assert all(process.ready for process in world.processes.values())
    assert list(described(world).voters) == ([1, 2, 3] if joins else [1])


def test_new_controller_takes_no_vote_from_a_disk_that_it_has_had_no_time_to_hear():
    world = cluster()
    first, other, voter = roles(world)
    world.cut = {
        link for one in (first, other) for link in ((one.node_id, voter.node_id), (voter.node_id, one.node_id))
    }
    world.act(first.node_id, lambda broker: broker.quorum.resign())
    assert world.run(10_000, world.controller)
    world.run(100)
    quorum, disk = world.controller().broker.quorum, b"the second disk."
    quorum.leader.disks[voter.node_id, disk] = max(
        quorum.leader.disks.values(), key=lambda one: one.end_offset
    )  # it has caught up
    error, _ = join(quorum, None, voter.node_id, disk, world.voter(voter.node_id).endpoints)
    assert error == ErrorCode.DUPLICATE_VOTER
    assert quorum.voters.has(voter.node_id, voter.directory_id)
