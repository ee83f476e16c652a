"""Bounded model checking: the first steps of a model, with any number of elements of every sort."""

from __future__ import annotations

from typing import Any

import z3

from tautolog_modelcheck.prove.counterexamples import event_at, shrink, state_at
from tautolog_modelcheck.prove.obligations import limited_solver
from tautolog_modelcheck.prove.translate import Translation
from tautolog_modelcheck.traces import Trace
from tautolog_spec.language.formulas import Not
from tautolog_spec.language.models import Invariant, Model


def has_contradictory_axioms(model: Model, timeout_ms: int | None = None) -> bool:
    """Whether the solver shows that no instance satisfies the axioms. Then there is no trace, and so no violation."""
    translation = Translation(model.without())
    solver = limited_solver(translation.context, timeout_ms)
    solver.add(translation.background())
    return bool(solver.check() == z3.unsat)


def shortest_violation(model: Model, broken: Invariant, steps: int, timeout_ms: int | None = None) -> Trace | str:
    """The shortest trace of at most `steps` steps that violates an invariant; "unsat" if there is none, or "unknown"."""
    translation = Translation(model.without())
    solver = limited_solver(translation.context, timeout_ms)
    solver.add(translation.background() + translation.initial())
    for length in range(steps + 1):
        if length:
            solver.add(_any_step(translation, length - 1))
        solver.push()
        solver.add(translation.formula(Not(broken.formula), length))
        answer = solver.check()
        if answer == z3.sat:
            return _trace(shrink(solver, translation), translation, length)
        if answer != z3.unsat:
            return "unknown"
        solver.pop()
    return "unsat"


def _any_step(translation: Translation, step: int) -> Any:
    taken = [_taken(translation, act.name, step) for act in translation.model.actions]
    moves = [
        z3.Implies(flag, z3.And(translation.transition(act, step)))
        for flag, act in zip(taken, translation.model.actions, strict=True)
    ]
    return z3.And([z3.Or(taken), *moves])


def _taken(translation: Translation, name: str, step: int) -> Any:
    return z3.Bool(f"taken.{name}@{step}", translation.context)


def _trace(found: Any, translation: Translation, length: int) -> Trace:
    first, numbers = state_at(found, translation, 0)
    steps = []
    for step in range(length):
        act = next(
            act
            for act in translation.model.actions
            if z3.is_true(found.eval(_taken(translation, act.name, step), model_completion=True))
        )
        steps.append((event_at(found, translation, act, step, numbers), state_at(found, translation, step + 1)[0]))
    return Trace(first, tuple(steps))
