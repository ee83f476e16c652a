"""Chooses, among clauses that hold in a small instance, those that complete a proof by induction.

This is the Houdini algorithm: assume all candidates, and drop each one that some action does not keep, until none is
dropped. Most candidates are irrelevant, so one is checked only after an unsat core has named it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

import attrs
import z3

from tautolog_modelcheck.propose.budget import Budget, BudgetError
from tautolog_modelcheck.propose.clauses import Clause, Shape, quantified_atoms, true_clauses
from tautolog_modelcheck.propose.instances import SmallInstance
from tautolog_modelcheck.prove.obligations import Prover, obligations
from tautolog_modelcheck.prove.translate import Translation, changed
from tautolog_spec.language import Action, Model, auxiliary

SIZES_OF_CLAUSES: Final = ((1, 2), (1, 3), (2, 3), (2, 4), (3, 4))
"""The variables of each sort and the literals, in the order in which they are tried."""

MAX_QUERY_STEPS: Final = 1_000_000
STEPS_PER_ASSUMPTION: Final = 20
STEPS_PER_QUERY: Final = 1_000
"""What it costs to pass a formula to the solver, which does not count that."""
MAX_MEMORY_MB: Final = 1_000


def missing_clauses(model: Model, instances: Sequence[SmallInstance]) -> list[Clause]:
    """Clauses with which the prover accepts the model, none of which can be left out; or nothing.

    The fixes of the model must be decided.
    """
    budget = Budget()
    try:
        for candidates in _candidates(instances, budget):
            if needed := _Induction(model, candidates, budget).needed():
                return needed if _is_proved(model, needed) else []
    except BudgetError:
        pass
    return []


def _candidates(instances: Sequence[SmallInstance], budget: Budget) -> Iterator[list[Clause]]:
    """Sets of clauses, the simplest first. Quantified atoms come later, because the solver may not decide them."""
    tried = set()
    for variables, literals in SIZES_OF_CLAUSES:
        for quantifiers in (False, True):
            for instance in instances:
                if quantifiers and not quantified_atoms(instance.ground.model):
                    continue
                shape = Shape(variables, literals, quantifiers)
                clauses = true_clauses(instance.ground, instance.states, shape, budget)
                texts = frozenset(str(clause.formula) for clause in clauses)
                if clauses and texts not in tried:
                    tried.add(texts)
                    yield clauses


def _is_proved(model: Model, clauses: Sequence[Clause]) -> bool:
    """The prover makes other queries than the search, and also checks the lemmas."""
    added = [auxiliary(f"proposal {number}", clause.formula, meaning="") for number, clause in enumerate(clauses)]
    prover = Prover(attrs.evolve(model, invariants=(*model.invariants, *added)))
    return all(prover.is_valid(query) for query in obligations(prover.model) if query.kind != "vacuity")


class _Induction:
    """One solver for the initial state, and one for each action. A number stands for a candidate or an invariant."""

    def __init__(self, model: Model, candidates: Sequence[Clause], budget: Budget) -> None:
        self._candidates = candidates
        self._budget = budget
        budget.spend(STEPS_PER_QUERY * len(candidates))
        self._counted_steps = 0
        self._translation = translation = Translation(model)
        self._formulas = [clause.formula for clause in candidates]
        self._formulas += [invariant.formula for invariant in model.invariants]
        self._goals = range(len(candidates), len(self._formulas))
        self._before = [translation.formula(formula) for formula in self._formulas]
        self._flags = [z3.Bool(f"assume {number}", translation.context) for number in range(len(candidates))]
        self._numbers = {flag.get_id(): number for number, flag in enumerate(self._flags)}
        assumed = z3.And(*map(z3.Implies, self._flags, self._before), *self._before[len(candidates) :])
        self._solvers: list[tuple[Action | None, Any]] = [(None, self._solver(translation.initial()))]
        self._solvers += [(action, self._solver([*translation.move(action), assumed])) for action in model.actions]

    def _solver(self, assertions: list[Any]) -> Any:
        solver = z3.SimpleSolver(ctx=self._translation.context)
        solver.set(rlimit=MAX_QUERY_STEPS, max_memory=MAX_MEMORY_MB)
        solver.add(*self._translation.background(), *assertions)
        return solver

    def needed(self) -> list[Clause]:
        """Candidates that make the invariants inductive, or nothing."""
        needed = self._inductive(range(len(self._candidates)))
        if needed is None:
            return []
        for number in sorted(needed, reverse=True):  # an unsat core is not minimal; the longest clauses go first
            if number in needed and (fewer := self._inductive(needed - {number})) is not None:
                needed = fewer
        return [self._candidates[number] for number in sorted(needed)]

    def _inductive(self, candidates: Collection[int]) -> set[int] | None:
        """Those of the candidates on which a proof of the invariants rests, or None if there is no proof."""
        alive = set(candidates)
        premises: dict[int, set[int]] = {}
        while True:
            used = _closure(self._goals, premises)
            number = next((number for number in used if number not in premises), None)
            if number is None:
                return set(used).difference(self._goals)
            core = self._premises(number, sorted(alive))
            if core is not None:
                premises[number] = core
            elif number in self._goals:
                return None
            else:
                alive.remove(number)
                premises = {proved: needs for proved, needs in premises.items() if number not in needs}

    def _premises(self, number: int, alive: Sequence[int]) -> set[int] | None:
        """The candidates with which a formula holds initially and after each action, or None."""
        premises: set[int] = set()
        for action, solver in self._solvers:
            after = self._translation.formula(self._formulas[number], changed(action) if action else 0)
            if action is not None and after.eq(self._before[number]):
                continue
            core = self._core(solver, z3.Not(after), alive if action else ())
            if core is None:
                return None
            premises |= core
        return premises

    def _core(self, solver: Any, negated: Any, alive: Sequence[int]) -> set[int] | None:
        solver.push()
        solver.add(negated)
        core = None
        if solver.check([self._flags[number] for number in alive]) == z3.unsat:
            core = {self._numbers[flag.get_id()] for flag in solver.unsat_core()}
        steps = solver.statistics().get_key_value("rlimit count")  # it counts for the whole context
        solver.pop()
        self._budget.spend(steps - self._counted_steps + STEPS_PER_QUERY + STEPS_PER_ASSUMPTION * len(alive))
        self._counted_steps = steps
        return core


def _closure(goals: Sequence[int], premises: dict[int, set[int]]) -> list[int]:
    """The goals and everything on which they rest, the nearest first."""
    used = list(goals)
    for number in used:
        used += sorted(premises.get(number, set()).difference(used))
    return used
