"""Finds the guarantees whose proof says nothing about a design, because they hold whatever its guards require.

For example, "each committed message was processed" is proved for any consumer whose model never inserts into
`committed`. A guarantee that says something fails once the actions may happen at any time.
"""

from __future__ import annotations

import attrs

from tautolog_modelcheck.prove.obligations import Prover, obligations
from tautolog_spec.language import BY_CONSTRUCTION, Invariant, Model


def empty_guarantees(model: Model, without: tuple[str, ...] = (), timeout_ms: int | None = None) -> list[Invariant]:
    """The guarantees that are proved alone and without guards, both without these fixes and without all.

    The second proof is needed because a fix may put its condition into an update, such as the check of a key within
    a transaction. The fixes of `model` must be undecided. A guarantee with `BY_CONSTRUCTION` is not tried.
    """
    variants = [_without_guards(model.without(*fixes)) for fixes in dict.fromkeys([without, model.fixes])]
    return [
        guarantee
        for guarantee in model.invariants
        if guarantee.is_safety
        and BY_CONSTRUCTION not in guarantee.meaning
        and all(_is_inductive(variant, guarantee, timeout_ms) for variant in variants)
    ]


def _without_guards(model: Model) -> Model:
    actions = tuple(attrs.evolve(action, requires=()) for action in model.actions)
    return attrs.evolve(model, actions=actions, lemmas=())


def _is_inductive(model: Model, guarantee: Invariant, timeout_ms: int | None) -> bool:
    """False also if the solver cannot decide."""
    prover = Prover(attrs.evolve(model, invariants=(guarantee,)), timeout_ms)
    return all(prover.is_valid(obligation) for obligation in obligations(prover.model) if obligation.kind != "vacuity")
