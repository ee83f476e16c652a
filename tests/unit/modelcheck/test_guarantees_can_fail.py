"""No proof is empty: a weaker model violates each guarantee, unless it is labelled as true by construction."""

from random import Random

import attrs
import pytest

from tautolog_modelcheck.explore.compiled import Compiled
from tautolog_modelcheck.explore.ground import Ground
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import prove
from tautolog_spec.models import MODULES, load
from tautolog_spec.models.reasons import BY_CONSTRUCTION

pytestmark = pytest.mark.slow

WALKS = 600
STEPS = 30
ADVICE = "strengthen these guarantees, or add BY_CONSTRUCTION to their meaning"


def without_guards(model, names=None):
    actions = [attrs.evolve(act, requires=()) if names is None or act.name in names else act for act in model.actions]
    return attrs.evolve(model, actions=tuple(actions), lemmas=(), redundant={})


def labelled(model):
    return tuple(invariant for invariant in model.invariants if BY_CONSTRUCTION in invariant.meaning)


def never_violated(model, guarantees):
    """Return the guarantees that hold in all states of some random walks, with two elements of each sort."""
    compiled = Compiled(Ground(model, model.sizes(dict.fromkeys(model.configurations[0].bounds, 2))))
    holding = {guarantee: compiled.predicate(guarantee.formula) for guarantee in guarantees}
    chance = Random(0)
    for walk in range(WALKS):
        state = compiled.ground.initial
        for _ in range(STEPS):
            successors = sorted({after for _, after in compiled.successors(state)})
            # Every other walk prefers states with many facts, because crashes and departures undo most steps.
            state = max(chance.choices(successors, k=1 + walk % 2), key=int.bit_count)
            holding = {guarantee: holds for guarantee, holds in holding.items() if holds(state)}
            if not holding:
                return []
    return list(holding)


def is_proved_alone(model, guarantee):
    return not prove(attrs.evolve(model, invariants=(guarantee,)), stop_at_failure=True, strict=False).failed


@pytest.mark.parametrize("name", MODULES)
def test_each_guarantee_can_be_violated(name):
    """A violation shows more than a failed proof, which may only lack an auxiliary invariant."""
    model = without_guards(load(name).without())
    guarantees = [invariant for invariant in model.invariants if invariant.is_safety]
    left = never_violated(model, [guarantee for guarantee in guarantees if guarantee not in labelled(model)])
    assert [guarantee.name for guarantee in left if is_proved_alone(model, guarantee)] == [], ADVICE
    if left:  # a condition may stand in an update, such as the check of a key within a transaction
        left = never_violated(without_guards(load(name).without(*load(name).fixes)), left)
    assert [guarantee.name for guarantee in left] == [], ADVICE


@pytest.mark.parametrize("name", [name for name in MODULES if labelled(load(name))])
def test_guarantee_that_is_labelled_as_true_by_construction_needs_no_guard(name):
    model = without_guards(load(name).without())
    assert [guarantee.name for guarantee in labelled(model) if not is_proved_alone(model, guarantee)] == []


@pytest.mark.parametrize("lacks", ["guard", "KIP_966_HIGH_WATERMARK_MIN_ISR"])
def test_leader_that_commits_alone_violates_committed_to_min_isr(lacks):
    model = load("replication-elr")
    model = without_guards(model, ["advance_high_watermark"]) if lacks == "guard" else model.without(lacks)
    guarantee = tuple(invariant for invariant in model.invariants if invariant.name == "committed_to_min_isr")
    bounds = {"Replica": 2, "Epoch": 1, "PartitionEpoch": 2, "Offset": 1, "BrokerEpoch": 1}
    assert explore(attrs.evolve(model, invariants=guarantee), bounds).violated == "committed_to_min_isr"
