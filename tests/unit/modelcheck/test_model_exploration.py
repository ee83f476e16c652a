"""The explorer: exact counts, shortest traces, symmetry reduction, liveness."""

import attrs
import pytest
from tools.models.model_page import FEW_STATES

from support.sizes import every, needs_minutes, one_of, size
from support.small_models import TOKEN
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.random_walk import random_walk
from tautolog_modelcheck.explore.search import explore, with_all_parts_reachable
from tautolog_modelcheck.states import enabled, holds, taken, without_choices
from tautolog_modelcheck.traces import trace_lines
from tautolog_spec.language import Reachable, forall
from tautolog_spec.models import MODULES, load

pytestmark = pytest.mark.slow

KIP_320 = {"Replica": 3, "LogSize": 2, "MaxRecords": 2, "MaxLeaderEpoch": 1}

EACH = [(name, one) for name in MODULES for one in load(name).configurations]
SMALL = [case for case in EACH if case[1].distinct < FEW_STATES]
MEDIUM = [case for case in EACH if not case[1].nightly]
CONFIGURATIONS = size(SMALL, MEDIUM + one_of(case for case in EACH if case[1].nightly))


@needs_minutes(10)
def test_the_published_count():
    """TLC counts these distinct states and depths for the published specification of KIP-320."""
    epochs, distinct, depth = size((1, 39_619, 22), (2, 737_794, 26))
    found = explore(load("kip-320"), {**KIP_320, "MaxLeaderEpoch": epochs}, strict=False)
    assert (found.verdict, found.distinct, found.depth) == ("holds", distinct, depth)


@pytest.mark.parametrize(("name", "configuration"), CONFIGURATIONS, ids=lambda one: getattr(one, "bounds", one))
@needs_minutes(30)
def test_every_configuration_has_the_stated_counts(name, configuration):
    model = load(name)
    found = explore(
        model, configuration.bounds, symmetric=configuration.symmetric, only_safety=model.proved, strict=False
    )
    assert (found.verdict, found.distinct, found.depth) == ("holds", configuration.distinct, configuration.depth)
    assert found.unreached == ()
    for guarantee in model.liveness if configuration.live else ():
        assert check_liveness(model, configuration.bounds, guarantee).verdict == "holds"


@pytest.mark.parametrize(
    "name", [name for name in MODULES if load(name).configurations[0].distinct < size(FEW_STATES, 10**6)]
)
def test_default_bounds_reach_all_but_what_the_model_states(name):
    model = load(name)
    default = model.configurations[0]
    silent = attrs.evolve(model, configurations=())
    found = explore(
        with_all_parts_reachable(silent.without(), {}), default.bounds, symmetric=default.symmetric, strict=False
    )
    assert found.unreached == default.unreached


THREE_EPOCHS = {**KIP_320, "MaxLeaderEpoch": 2}
OTHER_MODELS = [
    ("kip-320", "KIP_101_TRUNCATE_BY_EPOCH", KIP_320, 11, "become_follower"),
    ("kip-320", "ISR_AFTER_EPOCH_START", KIP_320, 11, "expand_isr"),
    ("kip-320", "KIP_320_FENCED_TRUNCATION", THREE_EPOCHS, 13, "advance_high_watermark"),
    ("kip-320", "KIP_320_FENCED_HIGH_WATERMARK", THREE_EPOCHS, 12, "become_follower"),
    (
        "groups",
        "COMMIT_AFTER_PROCESSING",
        {"Member": 1, "Generation": 1, "Partition": 1, "Offset": 1},
        7,
        "commit_offset",
    ),
]
"""Bugs that the catalogue shows in another model."""


@pytest.mark.parametrize(("name", "fix", "bounds", "length", "last"), every(4, OTHER_MODELS))
def test_other_models_show_the_bug_too(name, fix, bounds, length, last):
    found = explore(load(name).without(fix), bounds)
    assert found.verdict == "violated"
    assert len(found.trace) == length
    assert found.trace.steps[-1][0].action == last
    confirm(load(name).without(fix), found.trace, found.violated)


def confirm(broken, trace, invariant):
    """Check with the reference evaluator that the last state of the trace is the first that violates the invariant."""
    broken = broken.without_history()  # only proofs use these relations, so the explorer's states lack them
    formula = next(one.formula for one in broken.invariants if one.name == invariant)
    state = trace.first
    for event, after in trace.steps:
        assert holds(formula, state)
        act = broken.action(event.action)
        values = {one: event.values[one.name] for one in act.parameters}
        chosen = {name: frozenset(rows) for name, rows in event.chosen.items()}
        before = type(state)(state.sizes, {**state.facts, **chosen})
        assert enabled(act, before, values)
        state = without_choices(taken(act, before, values), broken)
        assert state == without_choices(after, broken)
    assert not holds(formula, state)


def test_a_trace_as_text():
    found = explore(TOKEN.without("ONE_HOLDER"), {"Node": 2})
    assert trace_lines(TOKEN, found.trace) == [
        "  0  initial state",
        "  1  ask(node=node0)",
        "       waiting: +node0",
        "  2  ask(node=node1)",
        "       waiting: +node1",
        "  3  grant(node=node0)",
        "       holder: +node0",
        "       waiting: -node0",
        "  4  grant(node=node1)",
        "       holder: +node1",
        "       waiting: -node1",
    ]


def test_a_trace_with_symmetry_reduction_is_valid():
    broken = TOKEN.without("ONE_HOLDER")
    found = explore(broken, {"Node": 3}, symmetric=True)
    assert len(found.trace) == 4
    confirm(broken, found.trace, "exclusive")


def test_at_the_limit_the_verdict_is_unknown():
    assert explore(TOKEN, {"Node": 3}, limit=5).verdict == "unknown"


def test_unreached_states_are_reported():
    never = Reachable("all_at_once", forall(TOKEN.sorts[0], TOKEN.relations[0]), "all hold it")
    found = explore(attrs.evolve(TOKEN, reachable=(never,)), {"Node": 2})
    assert found.unreached == ("all_at_once",)


def test_liveness_holds_with_fairness():
    assert check_liveness(TOKEN, {"Node": 2}, TOKEN.liveness[0]).verdict == "holds"


def test_a_fair_cycle_violates_liveness():
    found = check_liveness(TOKEN, {"Node": 2}, TOKEN.liveness[1])
    assert found.verdict == "violated"
    path, cycle = found.lasso.path, found.lasso.cycle
    assert cycle.first == (path.steps[-1][1] if path.steps else path.first)
    if cycle.steps:
        assert cycle.steps[-1][1] == cycle.first


def test_without_fairness_the_guarantee_is_violated():
    unfair = attrs.evolve(TOKEN.liveness[0], fair=())
    assert check_liveness(TOKEN, {"Node": 2}, unfair).verdict == "violated"


def test_a_seed_determines_the_random_walk():
    one, other = (random_walk(TOKEN, {"Node": 3}, steps=30, seed=7) for _ in range(2))
    assert one == other
    assert len(one) == 30
