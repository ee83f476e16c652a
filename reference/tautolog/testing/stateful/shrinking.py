"""Removes the calls that a broken guarantee does not need, by delta debugging.

Hypothesis tries to lower each small argument before it removes any rule. A busy example takes seconds, so the five minutes that
Hypothesis allows for shrinking are often over by then.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import attrs

from tautolog.sim.plan import Plan, PlanError
from tautolog.testing.stateful.failures import Findings

MOST_REPLAYS: Final = 60
"""A limit in seconds would give another report on a slower machine."""


def fewer_steps(failure: Findings, replay: Callable[[Plan], Findings]) -> Findings:
    """A run with a part of the steps that breaks the same guarantee. Later steps go first, because they depend on earlier ones."""
    assert failure.cause is not None
    name, steps = failure.cause.name, failure.plan.workload["steps"]
    size, replays = len(steps), 0
    while size := min(size, len(steps)) // 2:
        for end in range(len(steps), 0, -size):
            removed = range(end - size, end)
            # Without `accept_loss`, a correct broker would fail, too.
            kept = [step for index, step in enumerate(steps) if index not in removed or step["call"] == "accept_loss"]
            with suppress(PlanError):  # a step needs a client or a topic of a removed one
                again = replay(attrs.evolve(failure.plan, workload={**failure.plan.workload, "steps": kept}))
                if again.cause is not None and again.cause.name == name:
                    failure, steps = again, kept
            if (replays := replays + 1) == MOST_REPLAYS:
                return failure
    return failure
