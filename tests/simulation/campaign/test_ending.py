"""The last phase of `swarm` accepts that a cluster waits for an operator only where a broker cannot decide."""

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run, run_seed
from tautolog.campaign.swarm.ending import SwarmEnding
from tautolog.campaign.swarm.undecidable import leaves_doubt
from tautolog.core.metadata.doubts import DoubtfulElection
from tautolog.invariants import loading

SHORTER = DoubtfulElection(5, 1, 6, trusted=[1, 2])
NEWER = DoubtfulElection(5, 2, 8, leaders_between=True, trusted=[1, 2])


@pytest.mark.parametrize(
    ("election", "unsynced", "excused"),
    [
        (SHORTER, [1], True),
        (SHORTER, [], False),
        (SHORTER, [2], False),
        (SHORTER._replace(after_crash=True), [2], True),
        (SHORTER._replace(after_crash=True), [3], False),
        (SHORTER._replace(end_offset=7, leaders_between=True), [1], False),
        (NEWER, [], True),
        (NEWER._replace(leaders_between=False), [1], False),
        (NEWER._replace(trusted=[2]), [1], False),
    ],
)
def test_only_two_kinds_of_elections_excuse_a_tail(election, unsynced, excused):
    assert leaves_doubt(election, 1, (1, 7), unsynced) == excused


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
    monkeypatch.setattr(Run, "_drill", lambda _: None)
    monkeypatch.setattr(SwarmEnding, "finish_ms", 10_000)
    result = run_seed(seed, PROFILES["swarm"])
    assert not result.outcome, result.verdict.reason
    assert report in result.history, "the seed no longer reaches this case"
