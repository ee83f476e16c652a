"""The bug catalogue: without its fix, each bug violates the stated guarantee and fails the stated obligation."""

import attrs
import pytest

from support.sizes import every, needs_minutes, size
from support.small_models import LONG_MS
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import Prover, obligations
from tautolog_spec.bugs import BUGS, Fix, find_bug
from tautolog_spec.models import MODULES, load

CASES = size([one for one in BUGS if not one.nightly][::5], BUGS)
PROVED = [one for one in BUGS if one.obligation]


@pytest.mark.slow
@pytest.mark.parametrize("bug", CASES, ids=lambda one: str(one.fix))
@needs_minutes(20)
def test_each_bug_has_a_shortest_trace_of_the_stated_length(bug):
    broken = load(bug.model).without(bug.fix)
    for guarantee in broken.liveness:
        if guarantee.name == bug.guarantee:
            found = check_liveness(broken, bug.bounds, guarantee)
            assert found.verdict == "violated"
            assert found.lasso.steps == bug.steps
            return
    stated = tuple(one for one in broken.invariants if one.name == bug.guarantee)  # others may fail as early
    found = explore(attrs.evolve(broken, invariants=stated), bug.bounds)
    assert (found.verdict, found.violated, len(found.trace or ())) == ("violated", bug.guarantee, bug.steps)


@pytest.mark.slow
@pytest.mark.parametrize("bug", size(PROVED[::20], PROVED), ids=lambda one: str(one.fix))
def test_each_bug_fails_the_stated_obligation(bug):
    prover = Prover(load(bug.proof or bug.model).without(bug.fix), LONG_MS)
    obligation = next(one for one in obligations(prover.model) if str(one) == bug.obligation)
    found = prover.check(obligation)
    assert found.answer == "sat"
    assert found.counterexample is not None


OTHER_INSTANCES = ("QUORUM_NO_EPOCH_RESUME", "QUORUM_CHANGE_AFTER_OWN_COMMIT")
"""Bugs whose instances are not among the model's configurations, but small enough for every run."""


@pytest.mark.slow
@pytest.mark.parametrize("name", every(2, OTHER_INSTANCES))
def test_with_the_fix_the_same_instance_holds(name):
    entry = find_bug(name)
    assert explore(load(entry.model), entry.bounds, strict=False).verdict == "holds"


def test_the_catalogue_has_one_bug_for_every_fix():
    fixes = {fix for name in MODULES for fix in load(name).fixes}
    assert sorted(one.fix for one in BUGS) == sorted(fixes) == sorted(Fix)
    assert all(one.fix in load(one.model).fixes for one in BUGS)


def test_fixes_that_other_packages_name_exist():
    """Broker and simulator use these names."""
    named = (
        *("KIP_101_TRUNCATE_BY_EPOCH", "KIP_279_EPOCH_LOOKUP", "KIP_320_FENCED_TRUNCATION"),
        *("KIP_320_FENCED_HIGH_WATERMARK", "ISR_AFTER_EPOCH_START", "ISR_MAXIMALITY", "ALTER_PARTITION_EPOCH"),
        *("KIP_966_LAST_REPLICA_STANDING", "KIP_903_BROKER_EPOCH", "CONSUMER_POSITION_CHECK"),
        *("QUORUM_NO_EPOCH_RESUME", "QUORUM_COMMIT_OWN_EPOCH", "QUORUM_UP_TO_DATE_VOTE", "QUORUM_VOTE_PERSISTED"),
        *("QUORUM_VOTER_DIRECTORY_ID", "GROUP_GENERATION_FENCE", "OFFSET_COMMIT_ORDER"),
    )
    assert [name for name in named if find_bug(name) is None] == []


def test_no_fix_is_a_prefix_of_another():
    assert [(one, other) for one in Fix for other in Fix if other != one and other.startswith(one)] == []
