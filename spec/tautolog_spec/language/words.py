"""Formulas, updates and actions as text, in the usual notation: ∀ ∃ ∧ ∨ ¬ → ↔."""

from __future__ import annotations

from tautolog_spec.language.formulas import (
    Formula,
    Truth,
    Variable,
    text_of,
)
from tautolog_spec.language.relations import Effect, Update

Names = dict[Variable, str]


def formula_text(formula: Formula, names: Names | None = None) -> str:
    """The formula in one line."""
    return text_of(formula, names or {})


def update_text(update: Update) -> str:
    """The update in one line: the added or removed tuples, or the new value."""
    tuple_text = ", ".join(one.name for one in update.arguments)
    ranging = ", ".join(f"{one.name}: {one.sort}" for one in update.ranging)
    sign = {Effect.INSERT: "+=", Effect.REMOVE: "-=", Effect.ASSIGN: ":="}[update.effect]
    trivial = isinstance(update.condition, Truth) and update.condition.value
    head = f"{update.relation.name}({tuple_text})" if update.arguments else update.relation.name
    if update.effect is Effect.ASSIGN:
        text = f"{head} := {formula_text(update.condition)}"
    else:
        text = f"{update.relation.name} {sign} ({tuple_text})" + (
            "" if trivial else f" if {formula_text(update.condition)}"
        )
    return text + (f" for all {ranging}" if ranging else "")
