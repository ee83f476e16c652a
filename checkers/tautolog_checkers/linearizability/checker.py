"""Checks a history against a model: each object by itself, with the best algorithm, within the limits."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import attrs

from tautolog_checkers.gc_pause import gc_paused
from tautolog_checkers.history.events import History
from tautolog_checkers.linearizability.algorithms import SEARCH, Decision, decide
from tautolog_checkers.linearizability.certificate import confirm, linearization, merge_orders
from tautolog_checkers.linearizability.limits import Budget, LimitReached
from tautolog_checkers.linearizability.models.base import Model, State, first_state
from tautolog_checkers.linearizability.objects import subjects
from tautolog_checkers.linearizability.operations import Op
from tautolog_checkers.linearizability.orders import BUILDERS
from tautolog_checkers.linearizability.witness import confirmed, minimal_witness, supporting
from tautolog_checkers.verdict import Anomaly, Outcome, Verdict, nothing_to_check, worst

ANOMALY = "nonlinearizable"
DISAGREE = (
    "; but the exhaustive search disagrees: a hint of the model contradicts its step, or this is a bug in tautolog"
)
WITNESS_SECONDS = 10.0
"""The time for the search for a minimal witness, if no limit is given."""


@attrs.define
class ObjectResult:
    """The result for one object."""

    outcome: Outcome
    algorithm: str
    reason: str = ""
    decision: Decision | None = None
    order: tuple[Op, ...] = ()


def describe(op: Op) -> str:
    """Describe an operation in words."""
    return f"operation {op.index}, {op.words},"


def check_linearizability(
    history: History, model: Model, *, initial: Any = None, budget: Budget | None = None, certificate: bool = False
) -> Verdict:
    """Check a history against a model.

    Args:
        history: the events.
        model: the model of the object. A history can have many objects, see `Model.partition`.
        initial: the first state in the form of the model, or a `ByKey`; by default the model's own.
        budget: limits of time and memory.
        certificate: for a history that holds, whether to find an order that explains all results.

    Raises:
        HistoryError: a value has the wrong shape, and the reader was not lenient.

    """
    budget = budget or Budget()
    with gc_paused():
        objects, count = subjects(history, model)
        first = model.initial if initial is None else initial
        began = time.perf_counter()
        results = _check_keys(model, objects, first, budget)
        took = time.perf_counter() - began
        began = time.perf_counter()
        shown, supporting_ops, confirmation = _witness(model, objects, results, first, budget)
        has_result = any(op.known for ops in objects.values() for op in ops)
        outcome = worst(entry.outcome for entry in results.values()) if has_result else Outcome.UNKNOWN
        witness_took = time.perf_counter() - began if outcome is Outcome.VIOLATED else 0.0
        order = _certificate(model, objects, results, first, budget) if certificate and outcome is Outcome.HOLDS else ()
    witnessed = next((entry for entry in results.values() if entry.decision is not None), None)
    examples = [
        Anomaly(ANOMALY, key, _named(entry, shown), entry.reason + (confirmation if entry is witnessed else ""))
        for key, entry in results.items()
        if entry.outcome is Outcome.VIOLATED
    ]
    return Verdict(
        outcome=outcome,
        reason=_reason(outcome, results) if has_result else nothing_to_check(count),
        cause=examples[0] if examples else None,
        model=model.name,
        algorithm=", ".join(dict.fromkeys(entry.algorithm for entry in results.values())) or SEARCH,
        anomalies={ANOMALY: len(examples)} if examples else {},
        forbidden=(ANOMALY,) if examples else (),
        examples={ANOMALY: examples} if examples else {},
        partitions={key: entry.outcome for key, entry in results.items()} if list(results) != [None] else {},
        witness=shown,
        supporting=supporting_ops,
        certificate=order,
        last_states=next((entry.decision.last_states for entry in results.values() if entry.decision is not None), ()),
        operations=count,
        check_seconds=took,
        witness_seconds=witness_took,
    )


def _check_keys(model: Model, objects: dict[Any, list[Op]], initial: State, budget: Budget) -> dict[Any, ObjectResult]:
    """Check each object by itself. After a limit, the others are unknown.

    If the time is limited, each object first gets an equal share of half of it, so that one hard object does not delay
    the easy ones.
    """
    results: dict[Any, ObjectResult] = {}
    share = budget.left / (2 * len(objects)) if len(objects) > 1 else math.inf
    try:
        for key, ops in objects.items() if math.isfinite(share) else ():
            with suppress(LimitReached):
                results[key] = _check_key(model, ops, first_state(initial, key), budget.part(share))
            budget.check()
        for key, ops in objects.items():
            if key not in results:
                budget.check()
                results[key] = _check_key(model, ops, first_state(initial, key), budget)
    except LimitReached as reached:
        limit = ObjectResult(Outcome.UNKNOWN, SEARCH, str(reached))
        return {key: results.get(key, limit) for key in objects}
    return {key: results[key] for key in objects}


def _check_key(model: Model, ops: Sequence[Op], initial: State, budget: Budget) -> ObjectResult:
    decision = decide(model, ops, initial, budget)
    if decision.conflict is not None:
        return ObjectResult(Outcome.VIOLATED, decision.algorithm, decision.conflict.reason, decision)
    if decision.culprit is not None:
        reason = f"{describe(decision.culprit)} is not possible in any order"
        return ObjectResult(Outcome.VIOLATED, decision.algorithm, reason, decision)
    return ObjectResult(Outcome.HOLDS, decision.algorithm, order=decision.order)


def _witness(
    model: Model, objects: dict[Any, list[Op]], results: dict[Any, ObjectResult], initial: State, budget: Budget
) -> tuple[tuple[int, ...], tuple[int, ...], str]:
    """Find a minimal witness for the first object that is violated.

    Returns it with the supporting operations and a note if it is not confirmed.

    If the exhaustive search disagrees, one of the two is wrong, and the object becomes unknown.
    """
    for key, entry in results.items():
        decision = entry.decision
        if decision is None:
            continue
        ops, first = objects[key], first_state(initial, key)
        limit = budget.part(WITNESS_SECONDS)
        try:
            found = minimal_witness(
                model, ops, first, culprit=decision.culprit, conflict=decision.conflict, budget=limit
            )
        except LimitReached:
            named = decision.conflict.ops if decision.conflict is not None else (decision.culprit,)
            return tuple(op.index for op in named if op is not None), (), " (the witness is not minimal: out of time)"
        cut = max((op.ret for op in found), default=0)
        try:
            agreed = confirmed(model, [op for op in ops if op.call < cut], first, found)
            supporting_ops = tuple(supporting(model, ops, found))
        except LimitReached:
            return tuple(op.index for op in found), (), " (not confirmed exhaustively: out of time)"
        if agreed is False:
            results[key] = ObjectResult(Outcome.UNKNOWN, entry.algorithm, entry.reason + DISAGREE)
            continue
        return tuple(op.index for op in found), supporting_ops, "" if agreed else " (too large to confirm exhaustively)"
    return (), (), ""


def _certificate(
    model: Model, objects: dict[Any, list[Op]], results: dict[Any, ObjectResult], initial: State, budget: Budget
) -> tuple[int, ...]:
    """Merge the orders of all objects into one that respects real time; empty if a limit was reached."""
    orders: list[list[Op]] = []
    try:
        for key, ops in objects.items():
            entry, first = results[key], first_state(initial, key)
            build = BUILDERS.get(entry.algorithm)
            order: list[Op] | None = list(entry.order)
            budget.check()
            if build is not None:
                order = list(build(ops, first))
            elif not entry.order:
                order = linearization(model, ops, first, budget)
            if order is None or confirm(model, order, ops, first):
                raise AssertionError("a history was found to hold, but its order does not confirm it")
            orders.append(order)
        return tuple(op.index for op in merge_orders(orders))
    except LimitReached:
        return ()


def _named(entry: ObjectResult, witness: tuple[int, ...]) -> tuple[int, ...]:
    if entry.decision is not None and entry.decision.conflict is not None:
        return tuple(op.index for op in entry.decision.conflict.ops)
    culprit = entry.decision.culprit if entry.decision is not None else None
    return witness if culprit is None or culprit.index in witness else (culprit.index,)


def _reason(outcome: Outcome, results: dict[Any, ObjectResult]) -> str:
    if outcome is Outcome.HOLDS:
        return "every operation took effect between its call and its return"
    decided = [entry for entry in results.values() if entry.outcome is outcome]
    others = f" (and {len(decided) - 1} more key{'s' * (len(decided) > 2)})" if len(decided) > 1 else ""
    return decided[0].reason + others
