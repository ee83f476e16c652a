"""The model of share groups: the delivery limit after a change of the leader."""

import attrs
import pytest

from tautolog_modelcheck.explore.search import explore
from tautolog_spec.fixes import Fix
from tautolog_spec.language import forall, safety
from tautolog_spec.models.share import MODEL
from tautolog_spec.models.share.actions import Member, Offset, received

TO_ONE_MEMBER_ONLY = safety(
    "to_one_member_only",
    forall(Offset, Member, Member, lambda o, m, n: (received(o, m) & received(o, n)) >> (m == n)),
    meaning="No record is delivered to two members.",
    source="none; share groups do not guarantee this",
)


@pytest.mark.parametrize(("epochs", "steps"), [(1, 0), (2, 3)])
@pytest.mark.slow
def test_a_new_leader_does_not_count_the_current_delivery(epochs, steps):
    """With a limit of one delivery, a second member receives the record only after a change of the leader."""
    model = attrs.evolve(MODEL.without(Fix.SHARE_ACKNOWLEDGED_BY_HOLDER), invariants=(TO_ONE_MEMBER_ONLY,))
    found = explore(model, {"Member": 2, "Offset": 1, "Limit": 1, "Epoch": epochs}, strict=False)
    events = [event.action for event, _ in found.trace.steps] if found.trace else []
    assert len(events) == steps
    assert events in ([], ["acquire", "change_leader", "acquire"])
