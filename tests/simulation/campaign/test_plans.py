"""The plan of each known bug fails without the protection of its name, and holds with it.

`plans/` is a link to these plans. They are in the package, because `tautolog bugs` shows them. Their digests show that a run is the
same on each machine.
Each plan in `mended/` failed before a defect of Tautolog was mended.
"""

from pathlib import Path

import attrs
import pytest

from tautolog.campaign.plans import KNOWN_BUGS, known_bug, run_plan
from tautolog.core.protections import Protection
from tautolog.sim.plan import read
from tautolog_checkers import Outcome

PLANNED = sorted(Protection)
MENDED = sorted((Path(__file__).parent / "mended").glob("*.json"))


def test_each_protection_has_a_plan():
    assert {path.stem for path in KNOWN_BUGS.iterdir()} == set(PLANNED)


@pytest.mark.parametrize("name", PLANNED)
def test_plan_fails_only_without_its_protection(name):
    plan = known_bug(name)
    assert plan.without == (name,)
    result = run_plan(plan)
    assert result.digest == plan.digest, "the run has changed; run `python -m tools.renew_plans`"
    assert result.outcome is Outcome.VIOLATED
    assert run_plan(attrs.evolve(plan, without=())).outcome is Outcome.HOLDS


@pytest.mark.parametrize("path", MENDED, ids=lambda path: path.stem)
def test_plan_of_a_mended_defect_holds(path):
    assert run_plan(read(path)).outcome is Outcome.HOLDS
