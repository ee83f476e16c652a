"""The budget of one search. Its unit is a step of the solver, and a million steps take about a second."""

from __future__ import annotations

from typing import Final

MAX_STEPS: Final = 25_000_000


class BudgetError(Exception):
    """The search has used all its steps."""


class Budget:
    """The steps that are left."""

    def __init__(self) -> None:
        self.steps = MAX_STEPS

    def spend(self, steps: int) -> None:
        """Count steps of the solver, or other work that takes as long."""
        self.steps -= steps
        if self.steps < 0:
            raise BudgetError
