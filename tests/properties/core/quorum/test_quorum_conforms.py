"""Under faults, the metadata quorum behaves like the model `quorum`. Without a protection it does not."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from properties.core.quorum import test_quorum_voters
from support.clusters.quorum_world import QuorumWorld
from support.clusters.traces import validated
from support.sizes import seeds
from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.refinement.quorum import QuorumTrace


def traced(monkeypatch, seed, *without):
    """Run appends and faults, and check the trace."""
    trace = QuorumTrace()

    def make(*arguments, **options):
        world = QuorumWorld(*arguments, **options)
        world.on_step = lambda member: trace.observe(member.quorum, world.now_ms)
        return world

    monkeypatch.setattr(test_quorum_voters, "QuorumWorld", make)
    with suppress(*(AssertionError, InvariantBroken) if without else ()):
        test_quorum_voters.play(seed, without=frozenset(without))
    return validated(map(json.dumps, trace.document()))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1])
def test_quorum_conforms_to_its_model(monkeypatch, seed):
    found = traced(monkeypatch, seed)
    assert (found.verdict, found.reason) == ("holds", "")
    assert found.events > 100


def test_quorum_conforms_to_its_model_in_random_runs(monkeypatch):
    found = {seed: traced(monkeypatch, seed) for seed in seeds(1, 50)}
    assert {seed: one.reason for seed, one in found.items() if one.verdict != "holds"} == {}


WRONG_STEPS = {
    Protection.QUORUM_UP_TO_DATE_VOTE: ("grant_vote", "own < of ∨ (own = of ∧ end ≤ offset)"),
    Protection.QUORUM_VOTE_PERSISTED: ("become_leader", "member(r, quorum) → voted(epoch, r, candidate)"),
    Protection.QUORUM_LAST_FETCHED_EPOCH: ("fetch", "epoch_log(epoch, end, own)"),
}


@pytest.mark.slow
@pytest.mark.parametrize("protection", WRONG_STEPS, ids=str)
def test_quorum_without_a_protection_is_rejected_at_the_wrong_step(monkeypatch, protection):
    action, condition = WRONG_STEPS[protection]
    runs = (traced(monkeypatch, seed, protection) for seed in range(30))
    found = next(one for one in runs if one.verdict == "violated")
    assert found.reason.startswith(f"{action}(")
    assert condition in found.reason
