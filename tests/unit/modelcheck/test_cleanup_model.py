"""No proof covers `replication-cleanup`, so each run explores it, and each of its bugs."""

import pytest

from tautolog_modelcheck.explore.search import explore
from tautolog_spec.bugs.cleanup import BUGS, MODEL, TWO
from tautolog_spec.language import both, exists, forall
from tautolog_spec.models import load
from tautolog_spec.models import replication_cleanup as cleanup

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: str(bug.fix))
def test_bug_has_its_shortest_trace(bug):
    model = load(MODEL).without(bug.fix)
    found = explore(model, bug.bounds, symmetric=True, goals={bug.guarantee: model.guarantee(bug.guarantee).formula})
    assert (found.verdict, len(found.trace)) == ("violated", bug.steps)


@pytest.mark.parametrize("bounds", [TWO, TWO | {"Offset": 3, "Epoch": 1}], ids=["two epochs", "a gap"])
def test_guarantees_hold_and_only_a_loss_lowers_a_start(bounds):
    model = load(MODEL).without()

    def lowers(replica, source):
        def proves(asked, found):
            diverges = both(*cleanup.diverges(replica, source, asked, found))
            return diverges & cleanup.deleted_other_records(replica, source, found)

        return exists(cleanup.Epoch, cleanup.Epoch, proves)

    goals = {invariant.name: invariant.formula for invariant in model.invariants}
    goals["start_stays"] = forall(cleanup.Replica, cleanup.Replica, lambda r, s: lowers(r, s) >> cleanup.unlucky())
    assert explore(model, bounds, symmetric=True, goals=goals).verdict == "holds"
