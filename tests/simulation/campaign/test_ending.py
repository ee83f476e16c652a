"""The last phase of `swarm` accepts that a cluster waits for an operator only where a broker cannot decide."""

from types import SimpleNamespace

import pytest

from support.damaged_cluster import DamagedCluster
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.campaign.swarm import repairs
from tautolog.campaign.swarm.ending import SwarmEnding, set_far_clocks
from tautolog.campaign.swarm.undecidable import Past, Tail, leaves_doubt
from tautolog.core.metadata.doubts import DoubtfulElection
from tautolog.invariants import loading
from tautolog.sim.scheduler import Clock

SHORTER = DoubtfulElection(5, 1, 6, trusted=[1, 2], seemed_complete=True)
NEWER = DoubtfulElection(5, 2, 8, leaders_between=True, trusted=[1, 2], seemed_complete=True)
COPIED = Tail(1, epoch=1, end_offset=7)
MOVED = COPIED._replace(moved=True)


@pytest.mark.parametrize(
    ("tail", "past", "excused"),
    [
        (COPIED, Past(), False),
        (COPIED, Past((SHORTER,)), True),
        (COPIED, Past((SHORTER._replace(end_offset=7),)), False),
        (COPIED, Past((NEWER,)), True),
        (COPIED, Past((NEWER._replace(leaders_between=False),)), False),
        (COPIED, Past((NEWER._replace(trusted=[2]),)), False),
        (COPIED, Past(alone_in=2), False),
        (MOVED, Past(alone_in=2), True),
        (MOVED, Past(alone_in=1), False),
        (MOVED, Past((SHORTER,)), True),
        (MOVED, Past((NEWER._replace(trusted=[2]),)), True),
    ],
)
def test_uncommitted_tail_without_a_note_needs_a_later_leader_that_may_have_lost_it(tail, past, excused):
    assert leaves_doubt(tail, past, [], syncs_always=True) == excused
    assert not leaves_doubt(tail._replace(committed=True), past, [], syncs_always=True)
    assert not leaves_doubt(tail._replace(noted=True), past, [], syncs_always=True)


@pytest.mark.parametrize(
    ("election", "faults", "syncs_always", "excused"),
    [
        (SHORTER, ["kill", "disk-stall"], False, False),
        (SHORTER, ["power-off"], False, True),
        (SHORTER, ["power-off"], True, False),
        (SHORTER, ["power-off", "disk-stall"], True, True),
        (SHORTER, ["write-error"], True, True),
        (SHORTER._replace(after_crash=True), [], False, True),
        (SHORTER._replace(after_crash=True), [], True, False),
        (SHORTER._replace(seemed_complete=False), [], True, True),
    ],
)
def test_former_leader_must_decide_by_its_note(election, faults, syncs_always, excused):
    assert leaves_doubt(COPIED._replace(noted=True), Past((election,)), faults, syncs_always=syncs_always) == excused


@pytest.mark.parametrize(("behind_ms", "left_ms"), [(20_000, 20_000), (29_990, 0), (36_000, 0)])
def test_clocks_are_set_only_if_a_broker_may_report_them(behind_ms, left_ms):
    clocks = [Clock(), Clock(offset_ms=-behind_ms)]
    set_far_clocks(clocks, 0, 30_000)
    assert [Clock().instant(0).wall_ms - one.instant(0).wall_ms for one in clocks] == [0, left_ms]


@pytest.mark.parametrize(("batches", "start", "restored"), [(1, 3, True), (2, 4, True), (1, 4, False)])
def test_only_copy_is_restored_if_its_damage_reaches_beyond_the_start_of_the_log(batches, start, restored):
    world = DamagedCluster(brokers=1, min_insync_replicas=1)
    world.fill()
    process = world.processes[1]
    path, position, size = world.place(1, 2)
    process.disk.spoil(path, position, bytes(batches * size), 2)
    world.fetch(2)
    assert world.run(100, lambda: world.problems(1))
    world.act(1, lambda broker: broker.replicas.get("t", 0).delete_records(start))
    repairs.restore_lost([SimpleNamespace(is_serving=True, disk=process.disk, node=process.broker)])
    assert bool(process.disk.unrepaired) != restored
    assert world.run(1000, lambda: not world.problems(1))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "report"),
    [
        (5000151, b"at their offsets; they may have been acknowledged"),
        (5000306, b"comparison of the logs; they may have been acknowledged"),
        (5100523, b"leads without the log that it has lost"),
    ],
    ids=["power cut takes the notes", "epoch without records", "only replica gets a new disk"],
)
def test_seed_that_needs_an_operator_holds(monkeypatch, seed, report):
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(SwarmEnding, "finish_ms", 10_000)
    result = run_seed(seed, PROFILES["swarm"])
    assert not result.outcome, result.verdict.reason
    assert report in result.history, "the seed no longer reaches this case"
