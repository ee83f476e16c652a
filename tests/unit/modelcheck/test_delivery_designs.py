"""The designs of a worker: each guarantee is proved or has a shortest trace, and the page shows the results."""

import attrs
import pytest
from tools.models.delivery_page import DesignError, check_design, delivery_page

from support.sizes import every
from tautolog_modelcheck.explore.search import explore
from tautolog_spec.bugs import BUGS
from tautolog_spec.models.delivery import MODEL
from tautolog_spec.models.delivery.actions import PROTECTIONS
from tautolog_spec.models.delivery.designs import BOUNDS, DESIGNS
from tautolog_spec.models.delivery.invariants import GUARANTEES

pytestmark = pytest.mark.slow

TABLE = {
    "key before": ("5 steps", "proved", "proved", "proved", "6 steps"),
    "key after": ("proved", "6 steps", "6 steps", "6 steps", "proved"),
    "lease": ("proved", "7 steps", "7 steps", "7 steps", "proved"),
    "lease with fencing token": ("proved", "proved", "7 steps", "7 steps", "proved"),
    "idempotent sink": ("proved", "proved", "proved", "6 steps", "proved"),
    "inbox in one transaction": ("proved", "proved", "proved", "proved", "proved"),
}


def test_the_page_has_the_result_of_each_design():
    text = delivery_page(DESIGNS, BUGS)
    for name, cells in TABLE.items():
        assert f"| {name} | {' | '.join(cells)} |" in text


def test_each_design_lacks_one_protection_more():
    assert [one.lacks for one in DESIGNS] == [*PROTECTIONS, None]
    assert [one.name for one in DESIGNS] == list(TABLE)


@pytest.mark.parametrize("design", every(3, DESIGNS), ids=lambda one: one.name)
def test_proved_guarantees_hold_in_the_explored_instance(design):
    assert explore(design.model(), BOUNDS, strict=False).verdict == "holds"


def test_a_design_that_declares_too_much_is_refused():
    sink = DESIGNS[-2]
    wrong = attrs.evolve(sink, breaks={})
    with pytest.raises(DesignError, match="write_dead_letter dead_letter_xor_effect"):
        check_design(wrong)


def test_a_design_that_declares_too_little_is_refused():
    wrong = attrs.evolve(DESIGNS[-1], breaks={one.name: 3 for one in GUARANTEES}, needed_invariants=())
    with pytest.raises(DesignError, match="found holds"):
        check_design(wrong)


@pytest.mark.parametrize("first", every(3, range(len(PROTECTIONS))))
def test_without_a_protection_the_later_ones_change_nothing(first):
    one, without_later = MODEL.without(PROTECTIONS[first]), MODEL.without(*PROTECTIONS[first:])
    counts = [
        explore(attrs.evolve(model, invariants=()), BOUNDS, strict=False).distinct for model in (one, without_later)
    ]
    assert counts[0] == counts[1]
