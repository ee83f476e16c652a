"""The models of consumer groups: with its fix, each bug disappears in the same instance."""

import attrs
import pytest

from support.sizes import size
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.search import explore
from tautolog_spec.bugs.groups import BUGS
from tautolog_spec.fixes import Fix
from tautolog_spec.language.lint import cycles
from tautolog_spec.models import load

CASES = size([one for one in BUGS if not one.nightly][::4], BUGS)


@pytest.mark.slow
@pytest.mark.parametrize("bug", CASES, ids=lambda one: str(one.fix))
def test_with_the_fix_the_same_instance_holds(bug):
    fixed = load(bug.model).without()
    guarantees = [one for one in fixed.liveness if one.name == bug.guarantee]
    if guarantees:
        assert check_liveness(fixed, bug.bounds, guarantees[0]).verdict == "holds"
    else:
        assert explore(fixed, bug.bounds, strict=False).verdict == "holds"


@pytest.mark.slow
def test_comparing_member_epochs_is_not_sufficient():
    """After a second revocation a partition is free while its former owner is still in the same epoch."""
    broken = load("groups-848").without(Fix.KIP_1251_ASSIGNMENT_EPOCH)
    staying = [one for one in broken.actions if one.name not in {"leave", "expire_session"}]
    found = explore(attrs.evolve(broken, actions=staying), {"Member": 2, "Epoch": 3, "Partition": 2, "Offset": 1})
    assert (found.violated, len(found.trace)) == ("no_zombie_commits", 14)
    assert [event.action for event, _ in found.trace.steps].count("request_revocation") == 2


def test_fairness_ignores_actions_that_do_not_exist():
    assert "expire_rebalance" in load("groups").liveness[0].fair
    assert "expire_rebalance" not in load("groups").without("REBALANCE_TIMEOUT").liveness[0].fair


@pytest.mark.parametrize("name", ["groups", "groups-848"])
def test_every_obligation_is_decidable(name):
    assert cycles(load(name)) == []
