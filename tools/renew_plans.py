"""Runs the plans of the known bugs, and saves them with their new digests: `python -m tools.renew_plans`.

A change of the broker can move the events of a plan, so that it misses its bug. Then the plan gets the next seed that shows the bug.
"""

from __future__ import annotations

import sys
from typing import Final

import attrs

from tautolog.campaign.plans import KNOWN_BUGS, run_plan
from tautolog.sim.plan import read
from tautolog_checkers import Outcome

SEEDS: Final = 100
"""How many seeds are tried for one plan."""


def main() -> int:
    """Write the plans. Return 1 if one of them does not show its bug any more."""
    missed = 0
    for path in sorted(KNOWN_BUGS.glob("*.json")):
        plan = read(path)
        if "drill" in plan.workload:  # it names the test that shows its bug
            continue
        results = (run_plan(attrs.evolve(plan, seed=seed)) for seed in range(plan.seed, plan.seed + SEEDS))
        violated = next((result for result in results if result.outcome is Outcome.VIOLATED), None)
        if violated is None:
            missed += 1
            sys.stderr.write(f"{path}: {SEEDS} seeds do not show the bug; change the faults of this plan\n")
        else:
            path.write_text(violated.plan.text(), encoding="utf-8")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
