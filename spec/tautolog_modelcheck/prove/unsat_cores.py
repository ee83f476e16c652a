"""Unsat cores: the assumptions that a proof needs.

A core is small, but not always minimal, and not unique.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import z3

from tautolog_modelcheck.prove.obligations import Obligation, Prover, limited_solver, obligations


def core(prover: Prover, named: Mapping[str, Any], rest: Sequence[Any]) -> tuple[str, ...] | None:
    """The names of those assumptions that contradict the other assertions.

    None if the solver finds no contradiction.
    """
    context = prover.translation.context
    solver = limited_solver(context, prover.timeout_ms)
    solver.set("core.minimize", not prover.has_many_cycles)  # it needs states that satisfy the other assumptions
    solver.add(list(rest))
    for name, assertion in named.items():
        solver.assert_and_track(assertion, z3.Bool(f"because {name}", context))
    if solver.check() != z3.unsat:
        return None
    used = {str(one).strip("|").removeprefix("because ") for one in solver.unsat_core()}
    return tuple(name for name in named if name in used)


def invariants_before(prover: Prover) -> dict[str, Any]:
    """The invariants that every obligation assumes, in the state before a step, by name."""
    return {
        one.name: prover.translation.formula(one.formula) for one in prover.model.invariants if one.only_for is None
    }


def needed_invariants(prover: Prover, obligation: Obligation) -> tuple[str, ...] | None:
    """The invariants and lemmas that one obligation needs."""
    return core(prover, prover.assumed(obligation), [*prover.translation.background(), *prover.step(obligation)])


def proof_dependencies(prover: Prover) -> dict[str, dict[str, tuple[str, ...]]]:
    """For each invariant and lemma: the others that its proof needs, and for which actions."""
    graph: dict[str, dict[str, list[str]]] = {one.name: {} for one in prover.model.invariants}
    graph |= {one.name: {} for one in prover.model.lemmas}
    for obligation in obligations(prover.model):
        if obligation.kind not in {"lemma", "consecution"}:
            continue
        for name in needed_invariants(prover, obligation) or ():
            if name != obligation.invariant:
                graph[obligation.invariant].setdefault(name, []).append(obligation.action)
    return {name: {other: tuple(acts) for other, acts in edges.items()} for name, edges in graph.items()}
