"""A fetched snapshot replaces the log when it is durable. By then the voter may be in an epoch without a leader."""

from __future__ import annotations

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from support.clusters.traces import validated
from tautolog.core.quorum.election import Election
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.invariants.refinement.quorum import QuorumTrace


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

    def check(self):
        return validated(map(json.dumps, self._trace.document()))


def after_vote(own, candidates):
    """Voter 5 has `own` records, and votes in epoch 2 for voter 4, which has `candidates` records."""
    script = Script({4: candidates, 5: own})
    script.show(4, 2, candidates, vote=4)
    script.show(5, 2, own, vote=4)
    return script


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


def test_late_snapshot_hides_no_wrong_vote():
    script = after_vote(own=2, candidates=1)
    script.show(5, 2, 3, vote=4, snapshot=3)
    assert script.check().reason.startswith("grant_vote(")


def test_late_snapshot_hides_no_leader_that_lacks_it():
    script = after_vote(own=1, candidates=2)
    script.show(5, 2, 3, vote=4, snapshot=3)
    script.show(4, 2, 2, vote=4, leader=4)
    assert script.check().reason.startswith("become_leader(")


def test_records_of_a_former_leader_must_not_be_appended_late():
    script = after_vote(own=1, candidates=3)
    script.show(5, 2, 3, vote=4)
    assert script.check().reason.startswith("fetch(")
