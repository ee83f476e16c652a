"""Situations in which the metadata quorum of Apache Kafka was once wrong, and their relatives."""

import json

import pytest

from support.clusters.operated_cluster import TOPIC, OperatedCluster
from tautolog.core.quorum import state
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import NewerDataError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, Listener
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.sim.cluster import NODE_PORT
from tautolog.sim.stepped.cluster import directory_id, host_of

pytestmark = pytest.mark.slow


def addition(node_id, host, port):
    return AddRaftVoterRequest("cluster", 3000, node_id, directory_id(node_id), [Listener(CONTROLLERS, host, port)])


@pytest.mark.parametrize(("host", "port"), [(host_of(4), 1), (host_of(3), NODE_PORT)], ids=["nobody", "another node"])
def test_voter_with_a_wrong_address_is_not_added(host, port):
    """KAFKA-16535 and KAFKA-20661. It would count for commits, but nobody could ask for its vote or follow it."""
    world = OperatedCluster(voters=2)
    answer = world.ask(1, addition(4, host, port), 1)
    assert answer.error_code == ErrorCode.REQUEST_TIMED_OUT
    assert f"{host}:{port}" in answer.error_message
    assert world.controller().broker.quorum.voters.ids == [1, 2]
    assert world.ask(1, addition(4, host_of(4), NODE_PORT), 1).error_code == 0
    assert world.controller().broker.quorum.voters.ids == [1, 2, 4]


@pytest.mark.quick
def test_next_controller_adds_the_voter_if_the_first_resigns_while_it_tries_the_address():
    world = OperatedCluster(voters=3)
    first, answers = world.controller(), []
    world.processes[4].paused = True
    world.send(first.node_id, addition(4, host_of(4), NODE_PORT), 1, answers.append)
    world.run(10)
    first.step(lambda _: first.broker.quorum.end_epoch())
    world.processes[4].resume()
    assert world.run(2000, lambda: answers)
    assert (answers[0].error_code == 0) == (4 in world.controller().broker.quorum.voters)


def test_voter_does_not_start_with_a_vote_of_an_unknown_version():
    """KAFKA-15412."""
    process = OperatedCluster(3, voters=3).processes[2]
    process.kill()
    saved = json.loads(bytes(process.disk.read(state.PATH, 0, process.disk.size(state.PATH))))
    process.disk.replace(state.PATH, json.dumps(saved | {"data_version": 2}).encode())
    with pytest.raises(NewerDataError, match="version 2"):
        process.start()


def test_members_that_keep_up_with_a_busy_log_count_as_caught_up():
    """KAFKA-13888. They are never at the end of the log, so health would say that they are behind."""
    world = OperatedCluster(voters=3)
    world.keep_changing_metadata()
    world.run(300)
    data = world.controller().broker.quorum.describe().topics[0].partitions[0]
    lags_ms = [one.last_fetch_timestamp - one.last_caught_up_timestamp for one in data.current_voters + data.observers]
    assert max(lags_ms) < 50


def test_observer_follows_the_same_leader_again_after_a_long_cut():
    """KAFKA-19354 and KAFKA-20514. The other voters name that leader all the time."""
    world = OperatedCluster(voters=3)
    world.separate(4, world.controller().node_id)
    world.run(8000)
    world.cut.clear()
    world.place([1])
    assert world.run(5000, lambda: TOPIC in world.processes[4].broker.image.topics)


@pytest.mark.quick
def test_leader_that_removes_itself_counts_for_no_majority():
    """KAFKA-16530 and KAFKA-16531."""
    world = OperatedCluster(3, voters=3)
    leader, answers = world.controller(), []
    quorum, silent = leader.broker.quorum, world.processes[leader.node_id % 3 + 1]
    world.run(100)
    silent.paused, committed = True, quorum.high_watermark
    removal = RemoveRaftVoterRequest("cluster", leader.node_id, leader.directory_id)
    world.send(leader.node_id, removal, 0, answers.append)
    assert world.run(7000, lambda: quorum.leader is None)
    assert (quorum.high_watermark, answers) == (committed, [])
    silent.resume()
    assert world.run(10_000, world.controller)
