"""The trace of the quorum at steps that are not durable at once: snapshots, fetched records, epochs and votes."""

from __future__ import annotations

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from support.clusters import sim_lab
from support.clusters.traces import rejection, traced_brokers, validated
from support.sizes import sweep
from tautolog.core.metadata.records import ProducerIdsRecord
from tautolog.core.quorum.election import Election
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.refinement.quorum import LOST_EPOCH, QuorumTrace


class Script:
    """Five voters whose states a test dictates. Voter 1 has committed three records in epoch 1."""

    def __init__(self, lengths):
        self._trace = QuorumTrace()
        self._voters = {node_id: SimpleNamespace(node_id=node_id) for node_id in range(1, 6)}
        for node_id in self._voters:
            self.show(node_id, 0, 0)
        self.show(1, 1, 0, vote=1)
        for node_id in 2, 3:
            self.show(node_id, 1, 0, vote=1)
        self.show(1, 1, 1, vote=1, leader=1)
        self.show(1, 1, 3, vote=1, leader=1)
        for node_id, length in {2: 3, 3: 3, **lengths}.items():
            self.show(node_id, 1, length, leader=1)
        self.show(1, 1, 3, vote=1, leader=1, committed=3)

    def show(self, node_id, epoch, length, *, vote=NOBODY, leader=NOBODY, committed=0, snapshot=0):
        voter = self._voters[node_id]
        voter.epoch, voter.election, voter.high_watermark = epoch, ElectionState(epoch, leader, vote), committed
        voter.log = SimpleNamespace(
            start_offset=snapshot, end_offset=length, snapshot=SnapshotId(snapshot, 1), epoch_at=lambda _: 1
        )
        if leader == node_id:
            voter.role = Mock(Leader, durable_end=length)
        else:
            voter.role = Mock(Election) if vote == node_id else Mock(Follower, leader_id=leader)
        self._trace.observe(voter, 0)

    def restart(self, node_id):
        self._voters[node_id] = SimpleNamespace(node_id=node_id)

    def use_of_lost_epoch(self, *excused):
        return self._trace.first_use_of_lost_epoch(self._voters, excused)

    def check(self, *excused):
        return validated(map(json.dumps, self._trace.document(before=self.use_of_lost_epoch(*excused))))


def after_vote(own, candidates):
    """Voter 5 has `own` records, and votes in epoch 2 for voter 4, which has `candidates` records."""
    script = Script({4: candidates, 5: own})
    script.show(4, 2, candidates, vote=4)
    script.show(5, 2, own, vote=4)
    return script


@sweep()
@pytest.mark.quick("1-3-True")
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("own", "candidates"), [(0, 3), (1, 3), (1, 2), (0, 0)])
def test_snapshot_may_become_durable_after_a_vote(own, candidates, restarts):
    script = after_vote(own, candidates)
    if restarts:
        script.restart(5)
    script.show(5, 2, 3, vote=4, snapshot=3)
    script.show(2, 2, 3)
    script.show(5, 3, 3, vote=5, snapshot=3)
    script.show(2, 3, 3, vote=5)
    result = script.check()
    assert (result.verdict, result.reason) == ("holds", "")


@pytest.mark.slow
def test_late_snapshot_hides_no_wrong_vote():
    script = after_vote(own=2, candidates=1)
    script.show(5, 2, 3, vote=4, snapshot=3)
    assert script.check().reason.startswith("grant_vote(")


@pytest.mark.slow
def test_late_snapshot_hides_no_leader_that_lacks_it():
    script = after_vote(own=1, candidates=2)
    script.show(5, 2, 3, vote=4, snapshot=3)
    script.show(4, 2, 2, vote=4, leader=4)
    assert script.check().reason.startswith("become_leader(")


@pytest.mark.slow
def test_records_of_a_former_leader_must_not_be_appended_late():
    script = after_vote(own=1, candidates=3)
    script.show(5, 2, 3, vote=4)
    assert script.check().reason.startswith("fetch(")


def with_candidate():
    """All voters have three records. Voter 2 is a candidate in epoch 2, and the others still follow voter 1."""
    script = Script({4: 3, 5: 3})
    script.show(2, 2, 3, vote=2)
    return script


def lose_epoch(script, node_id):
    script.restart(node_id)
    script.show(node_id, 1, 3, vote=1 if node_id == 2 else NOBODY, leader=1)


@pytest.mark.slow
@pytest.mark.parametrize("restarts_first", [False, True])
def test_trace_ends_where_a_candidate_needs_a_lost_pre_vote(restarts_first):
    script = with_candidate()
    script.show(4, 2, 3)
    script.show(5, 2, 3)
    if restarts_first:  # its pre-vote is still on the way
        lose_epoch(script, 5)
    script.show(2, 3, 3, vote=2)
    if not restarts_first:
        script.show(5, 3, 3, vote=2)
        lose_epoch(script, 5)
    use = script.use_of_lost_epoch(5)
    assert (use.action, use.epoch) == ("become_candidate", 3)
    assert script.check(5).verdict == "holds"
    assert script.check(4).reason.startswith("become_candidate("), "no fault has taken the epoch of voter 5"


@pytest.mark.slow
@pytest.mark.parametrize(("others", "verdict"), [((3, 4), "holds"), ((), "violated")])
def test_lost_pre_vote_that_decides_no_majority_ends_no_trace(others, verdict):
    script = with_candidate()
    for node_id in *others, 5:
        script.show(node_id, 2, 3)
    script.show(2, 3, 3, vote=2)
    lose_epoch(script, 5)
    assert (script.use_of_lost_epoch(5), script.check(5).verdict) == (None, verdict)


@pytest.mark.quick("False-2-learn_epoch")
@pytest.mark.parametrize(("vote", "rejected"), [(NOBODY, ""), (2, "learn_epoch")])
@pytest.mark.parametrize("restarts_first", [False, True])
def test_voter_may_learn_the_epoch_of_a_lost_candidacy_but_not_vote_for_it(restarts_first, vote, rejected):
    script = with_candidate()
    if restarts_first:
        lose_epoch(script, 2)
    script.show(4, 2, 3, vote=vote)
    if not restarts_first:
        lose_epoch(script, 2)
    assert script.check(2).reason.partition("(")[0] == rejected


@pytest.mark.slow
def test_voter_that_has_lost_an_epoch_may_give_up_its_earlier_leader():
    script = with_candidate()
    script.show(5, 2, 3)
    lose_epoch(script, 5)
    script.show(5, 2, 3, vote=5)
    assert script.check().verdict == "holds"


@pytest.mark.quick("2")
@pytest.mark.parametrize("vote", [2, 5])
def test_power_cut_may_keep_a_vote_and_take_the_records_that_it_has_compared(vote):
    script = Script({4: 3, 5: 3})
    script.show(2, 2, 3, vote=2)
    script.show(5, 2, 3, vote=vote)
    script.restart(5)
    script.show(5, 2, 1, vote=vote)
    assert script.check().verdict == "holds"


def traced_lab(monkeypatch, without=()):
    traces = traced_brokers(monkeypatch, sim_lab, "Broker", "quorum")
    lab = sim_lab.Lab(3, without=without)
    return lab, traces, [process for process in lab.brokers if process is not lab.controller]


@pytest.mark.slow
@pytest.mark.parametrize("without", [(), (Protection.QUORUM_FLUSH_BEFORE_FETCH,)], ids=["correct", "bug"])
def test_commit_before_the_sync_of_a_follower_is_rejected_without_a_crash(monkeypatch, without):
    lab, traces, followers = traced_lab(monkeypatch, without)
    for follower in followers:
        lab.fault("disk-stall", follower.name, for_ms=300)
    lab.controller.node.controller.write([ProducerIdsRecord(1, 0, 1_000_000)])
    lab.run(600)
    (trace,) = traces.traces()
    assert rejection(trace).partition("(")[0] == ("advance_high_watermark" if without else "")


@pytest.mark.slow
def test_power_cut_that_takes_a_learned_epoch_is_a_listed_cause(monkeypatch):
    lab, traces, followers = traced_lab(monkeypatch)
    epoch = lab.controller.node.quorum.epoch
    for follower in followers:
        lab.fault("disk-stall", follower.name, for_ms=60_000)
    lab.controller.kill()
    assert lab.until(lambda: min(follower.node.quorum.epoch for follower in followers) > epoch + 1)
    for follower in followers:
        follower.kill()
        follower.machine.disk.power_cut()
    followers[0].start()
    lab.run(100)
    (trace,) = traces.traces()
    assert (rejection(trace), trace.ended) == ("", LOST_EPOCH)
    assert trace.checked > 0 < trace.unchecked[LOST_EPOCH]
