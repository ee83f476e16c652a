"""Looks for the failure of a plan with other seeds and slightly moved faults.

After a change of the code, a plan can hold for two reasons: the bug is fixed, or the faults miss it. One run cannot tell them apart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

import attrs

from tautolog.campaign.plans import run_plan
from tautolog.campaign.run import Result
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.tying import TRIES, variations
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import broken_guarantee

_VARIATIONS_PER_TRY: Final = 10
"""Ends a search in which hardly any variation can run."""


@attrs.frozen
class Reproduction:
    """The end of a search for a saved failure."""

    plan: Plan
    """The plan that has given `result`."""
    result: Result
    """The run that has reproduced the failure, or else the first run with the worst verdict."""
    tries: int
    """The number of runs after that of the plan itself."""

    @property
    def is_reproduced(self) -> bool:
        """Whether the same guarantee is broken again. If the plan does not record its guarantee, any violation counts."""
        if self.result.outcome is not Outcome.VIOLATED:
            return False
        if self.plan.digest and self.plan.digest == self.result.digest:
            return True  # this is the saved run, even if its guarantee has been reworded
        return self.plan.settings.get("guarantee") in {None, broken_guarantee(self.result.verdict)}


def reproduce(
    plan: Plan,
    tries: int = TRIES,
    run: Callable[[Plan], Result] = run_plan,
    replayed: Result | None = None,
    vary: Callable[[Plan], Iterator[Plan]] = variations,
) -> Reproduction:
    """Run a plan, and then up to `tries` variations, until its failure is back. `replayed` is the plan's own run, if the caller has it."""
    best, tried = Reproduction(plan, replayed or run(plan), 0), 0
    for variation in islice(vary(plan), _VARIATIONS_PER_TRY * tries):
        if best.is_reproduced or tried == tries:
            break
        try:
            result = run(variation)
        except PlanError:  # this seed lacks a client that has a fault, so it has tested nothing
            continue
        tried += 1
        latest = Reproduction(variation, result, tried)
        if latest.is_reproduced or result.outcome > best.result.outcome:
            best = latest
    return attrs.evolve(best, tries=tried)
