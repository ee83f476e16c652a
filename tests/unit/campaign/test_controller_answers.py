"""The check that the controller confirms only committed changes."""

from types import SimpleNamespace

import pytest

from tautolog.invariants.cluster.quorum import ControllerAnswers
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterResponse


@pytest.mark.parametrize(("reader_epoch", "wrong"), [(0, True), (1, True), (2, False)])
def test_former_controller_with_a_full_disk_may_pass_on_the_answer_of_the_next_one(reader_epoch, wrong):
    """Its disk has refused the next epoch, so its quorum stays in the epoch of its uncommitted records."""
    rule, failures = ControllerAnswers(None), []
    quorum = SimpleNamespace(epoch=1, high_watermark=69, reader=SimpleNamespace(epoch=reader_epoch))
    node = SimpleNamespace(broker=SimpleNamespace(quorum=quorum), fail=lambda *failure: failures.append(failure))
    asked = SimpleNamespace(notes={rule: (1, 70)}, peer=SimpleNamespace(listener="PLAINTEXT"), body=None)
    rule.answered(node, asked, AddRaftVoterResponse())
    assert bool(failures) == wrong
