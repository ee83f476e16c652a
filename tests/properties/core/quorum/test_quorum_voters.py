"""The metadata quorum: elections, diverging logs, snapshots, and changes of the voters."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.clusters.quorum_world import QuorumWorld
from support.sizes import seeds
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest
from tautolog.protocol.messages.add_raft_voter import Listener as Endpoint
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.sim.cluster import NODE_PORT
from tautolog.sim.stepped.cluster import host_of

pytestmark = pytest.mark.slow


def disturb(world, member):
    """Begin or end one fault."""
    drawn = world.rng.random()
    if drawn < 0.2 and member.up:
        member.kill()
    elif drawn < 0.35 and member.up:
        member.power_off()
    elif drawn < 0.6 and not member.up:
        member.start()
    elif drawn < 0.75:
        other = world.rng.choice(list(world.members))
        world.cut |= {(member.node_id, other), (other, member.node_id)}
    else:
        world.cut.clear()


def play(seed, **options):
    """Run appends and faults. All state machines must get the same values in the same order, and no committed value is lost."""
    world = QuorumWorld(seed, **options)
    for member in world.members.values():
        member.start()
    number = 0
    longest = []
    for _ in range(60):
        leader = world.leader()
        if leader is not None:
            number += 1
            leader.step(lambda _, leader=leader, number=number: leader.quorum.append([b"%d" % number]))
        disturb(world, world.rng.choice(list(world.members.values())))
        world.run(world.rng.choice([3, 20, 200, 2000]))
        for member in world.members.values():
            if member.up:
                values = member.machine.values
                common = min(len(values), len(longest))
                assert values[:common] == longest[:common], "two machines were given different values"
                longest = max(values, longest, key=len).copy()
    world.cut.clear()
    for member in world.members.values():
        if not member.up:
            member.start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(5000)
    assert all(member.machine.values[: len(longest)] == longest for member in world.members.values())
    return len(longest)


@pytest.mark.parametrize("seed", range(3, 7))
def test_committed_values_are_equal_on_all_nodes_and_never_lost(seed):
    assert play(seed) > 0


@pytest.mark.parametrize("members", [1, 3, 5])
def test_committed_values_are_never_lost_in_random_runs(members):
    runs = seeds(3, 100)
    assert sum(play(seed, members=members) for seed in runs) > len(runs)


@pytest.mark.parametrize("seed", range(5))
def test_split_vote_does_not_wait_for_the_killed_leader(seed):
    """Both other voters enter the next epoch before they get the request of the other one."""
    world = QuorumWorld(seed, slowest_sync_ms=30)
    for member in world.members.values():
        member.start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(3000)
    carry, epoch = world.carry, world.leader().quorum.epoch

    def let_both_ask(*, pre_vote):
        """Deliver no such request until both voters have sent one."""
        held = []

        def hold(sender, call):
            if call.key == api_keys.VOTE and call.body.topics[0].partitions[0].pre_vote == pre_vote:
                held.append((sender, call))
            else:
                carry(sender, call)

        world.carry = hold
        assert world.run(1000, lambda: len({sender for sender, _ in held}) == 2)
        world.carry = carry
        for sender, call in held:
            carry(sender, call)

    world.leader().kill()
    let_both_ask(pre_vote=True)
    let_both_ask(pre_vote=False)
    assert world.run(1000, lambda: world.leader() is not None)
    assert world.leader().quorum.epoch > epoch + 1, "the vote was split"


@pytest.mark.quick
def test_single_voter_hands_out_no_record_of_an_epoch_that_a_power_cut_can_take():
    """It would begin that epoch again, with other records."""
    world = QuorumWorld(1, members=2)
    world.voters = world.voters[:1]
    voter, observer = world.members.values()
    voter.sync_ms = lambda: 1000
    voter.start()
    observer.start()
    world.run(900)
    assert (observer.quorum.leader_id, observer.quorum.log.end_offset) == (1, 0)
    world.run(150)
    assert observer.quorum.log.end_offset == voter.quorum.log.end_offset


def test_new_leader_after_a_kill_within_the_time_of_six_syncs():
    for seed in range(20):
        world = QuorumWorld(seed, slowest_sync_ms=50)
        for member in world.members.values():
            member.start()
        assert world.run(20_000, lambda world=world: world.leader() is not None)
        world.run(3000)
        world.leader().kill()
        assert world.run(300, lambda world=world: world.leader() is not None), f"seed {seed}"


@pytest.mark.quick("False")
@pytest.mark.parametrize("leads", [True, False])
def test_change_is_applied_although_a_disk_could_not_read_it(leads):
    """The append must succeed, although the leader cannot read the change for its followers. No later change is needed."""
    world = QuorumWorld(1)
    for member in world.members.values():
        member.start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(3000)
    leader = world.leader()
    for member in world.members.values():
        if (member is leader) == leads:
            member.disk.fail("read", times=3)
    leader.step(lambda _: leader.quorum.append([b"change"]))
    assert world.run(10_000, lambda: all(member.machine.values == [b"change"] for member in world.members.values()))


def test_voter_that_does_not_exist_is_reported_once():
    world = QuorumWorld(1)
    world.members[1].start()
    world.members[2].start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(30_000)
    (report,) = [text for text in world.reports if "not fetching" in text]
    assert report.partition(": ")[2].startswith("controller 3 ")


def test_voter_records_contain_directory_ids():
    world = ClusterWorld(1).start()
    for process in world.processes.values():
        assert process.broker.quorum.voters.complete


@pytest.mark.quick
def test_voter_can_be_removed_and_added_again():
    world = ClusterWorld(4).start()
    leader = world.controller()
    other = next(process for process in world.processes.values() if process is not leader)
    directory_id = bytes(15) + bytes([other.node_id])

    def error(version, body):
        return world.ask(leader.node_id, body, version).error_code

    assert error(0, RemoveRaftVoterRequest("another", other.node_id, directory_id)) == 104
    remove = RemoveRaftVoterRequest("cluster", other.node_id, directory_id)
    assert error(0, remove) == 0
    world.run(1000)
    assert all(other.node_id not in process.broker.quorum.voters for process in world.processes.values())
    assert error(0, remove) == 127
    places = [Endpoint("PLAINTEXT", "host", 1), Endpoint("CONTROLLER", host_of(other.node_id), NODE_PORT)]
    add = AddRaftVoterRequest("cluster", 1000, other.node_id, directory_id, places)
    assert error(1, AddRaftVoterRequest("another", 1000, other.node_id, directory_id, places)) == 104
    assert error(1, AddRaftVoterRequest("cluster", 1000, other.node_id, directory_id, places[:1])) == 42
    assert error(1, add) == 0
    assert error(1, add) == 126
    world.run(1000)
    assert all(len(process.broker.quorum.voters) == 3 for process in world.processes.values())


@pytest.mark.quick
def test_leader_that_removes_itself_resigns():
    world = ClusterWorld(5).start()
    leader = world.controller()
    directory_id = bytes(15) + bytes([leader.node_id])
    body = RemoveRaftVoterRequest("cluster", leader.node_id, directory_id)
    assert world.ask(leader.node_id, body, 0).error_code == 0
    assert world.run(5000, lambda: world.controller() not in {None, leader})


def test_new_voter_gives_up_a_leader_that_is_lost_before_its_next_answer():
    """An observer has no election timer. Without one, it would follow the lost epoch for ever and refuse each pre-vote."""
    world = QuorumWorld(0, members=2)
    for member in world.members.values():
        member.start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(3000)
    leader = world.leader()
    other = next(member for member in world.members.values() if member is not leader)
    voters = leader.quorum.voters
    leader.step(lambda _: leader.quorum.role.change_voters(voters.minus(other.node_id)))
    world.run(3000)
    assert not other.quorum.is_voter

    leader.step(lambda _: leader.quorum.role.change_voters(voters))
    assert world.run(1000, lambda: other.quorum.is_voter)
    world.cut |= {(leader.node_id, other.node_id), (other.node_id, leader.node_id)}
    world.run(10_000)
    world.cut.clear()
    assert world.run(30_000, lambda: world.leader() is not None)


def test_node_with_a_new_disk_does_not_count_as_the_voter_that_it_was():
    """After a start, it does not know that the record with the disks is committed. The configured voters before it have no disks."""
    world = QuorumWorld(0)
    world.voters = [voter._replace(voter_directory_id=bytes(16)) for voter in world.voters]
    for member in world.members.values():
        member.start()
    assert world.run(20_000, lambda: world.leader() is not None)
    world.run(3000)
    replaced, other, _ = world.members.values()
    assert replaced.quorum.voters.complete
    for member in world.members.values():
        member.kill()
    other.start()
    replaced.directory_id = b"a replaced disk."
    replaced.start()  # with the log that it would have fetched
    assert not world.run(20_000, lambda: replaced.quorum.leader_id == replaced.node_id)


@pytest.mark.quick
def test_removed_voter_returns_to_a_leader_that_is_no_voter_in_its_own_log():
    """Each has removed the other one, and only the second removal is committed. So the leader never calls this node."""
    world = QuorumWorld(1)
    for member in world.members.values():
        member.start()
    world.run(3000)
    old = world.leader()
    new, third = (member for member in world.members.values() if member is not old)

    def cut_from(*others):
        world.cut = {pair for one in others for pair in ((old.node_id, one.node_id), (one.node_id, old.node_id))}

    def remove(leader, voter):
        leader.step(lambda _: leader.quorum.leader.change_voters(leader.quorum.voters.minus(voter.node_id)))

    cut_from(third)
    old.step(lambda _: old.quorum.append([b"the longer log wins"]))
    world.run(100)
    cut_from(new, third)
    remove(old, new)
    assert world.run(20_000, lambda: world.leader() is new)
    remove(new, old)
    cut_from(new)
    assert world.run(20_000, lambda: old.quorum.leader_id == new.node_id)
    assert world.run(20_000, lambda: old.quorum.leader_id < 0)
    world.run(5000)
    cut_from()
    assert world.run(10_000, lambda: old.quorum.voters.ids == new.quorum.voters.ids)
