"""Finds the changes that can break a guarantee, so that its check after a step reads only the rows near them.

"Each shipped order has a payment that is charged" is false if `shipped(o)` holds for some `o`, and
`exists(p: pays(p, o) & charged(p))` does not. So it has three causes:

    a row is added to `shipped`         check its order
    a row is removed from `pays`        check its order
    a row is removed from `charged`     check the orders to which `pays` links its payment

The link is enough, because a step that also removes that row of `pays` has the second cause.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from tautolog_spec.language.formulas import Formula, Holds, Iff, Implies, Junction, Not, Quantified, Variable


class Cause(NamedTuple):
    """A row that is added to the relation of `atom`, or removed from it, and the search that it needs.

    The variables in `columns` get their values from the row. The guarantee is broken if `conjuncts` then hold for some
    values of `variables`.
    """

    atom: Holds
    is_added: bool
    columns: dict[Variable, int]
    variables: list[Variable]
    conjuncts: list[Formula]


def causes(guarantee: Formula) -> Iterator[Cause]:
    """A step that makes the guarantee false has one of these causes."""
    for part in conjuncts(guarantee):
        variables, conditions = _without_exists(Not(part))
        for condition in conditions:
            for atom, is_added, neighbours in _atoms(condition, is_positive=True, neighbours=()):
                links = _links(atom, neighbours, variables)[:1]
                searched = variables | dict.fromkeys(variable for link in links for variable in link.arguments)
                columns = {variable: column for column, variable in enumerate(atom.arguments) if variable in searched}
                others = [variable for variable in searched if variable not in columns]
                yield Cause(atom, is_added, columns, others, [*links, *conditions])


def conjuncts(formula: Formula) -> Iterator[Formula]:
    """Formulas whose conjunction is this one."""
    match formula:
        case Junction(every=True, parts=parts):
            pass
        case Not(body=Junction(every=False, parts=alternatives)):
            parts = tuple(map(Not, alternatives))
        case Not(body=Implies(left=left, right=right)):
            parts = left, Not(right)
        case Not(body=Not(body=body)):
            parts = (body,)
        case _:
            yield formula
            return
    for part in parts:
        yield from conjuncts(part)


def _without_exists(formula: Formula) -> tuple[dict[Variable, None], list[Formula]]:
    """Variables and conditions, such that the formula holds if the conditions do for some values."""
    variables: dict[Variable, None] = {}
    conditions = []
    waiting = list(conjuncts(formula))
    for part in waiting:
        match part:
            case Quantified(every=False, variables=inner, body=body) if variables.keys().isdisjoint(inner):
                waiting += conjuncts(body)
            case Not(body=Quantified(every=True, variables=inner, body=body)) if variables.keys().isdisjoint(inner):
                waiting += conjuncts(Not(body))
            case _:
                conditions.append(part)
                continue
        variables |= dict.fromkeys(inner)
    return variables, conditions


def _atoms(
    formula: Formula, *, is_positive: bool, neighbours: tuple[Holds, ...]
) -> Iterator[tuple[Holds, bool, tuple[Holds, ...]]]:
    """Each use of a relation, whether more rows favour the formula, and the atoms that its quantifiers need."""
    parts: list[tuple[Formula, bool]] = []
    match formula:
        case Holds():
            yield formula, is_positive, neighbours
        case Not(body=body):
            parts = [(body, not is_positive)]
        case Junction():
            parts = [(part, is_positive) for part in formula.parts]
        case Implies(left=left, right=right):
            parts = [(left, not is_positive), (right, is_positive)]
        case Iff(left=left, right=right):
            parts = [(left, True), (left, False), (right, True), (right, False)]
        case Quantified(every=every, body=body):
            witness = Not(body) if every else body
            neighbours += tuple(part for part in conjuncts(witness) if isinstance(part, Holds))
            parts = [(body, is_positive)]
    for part, sign in parts:
        yield from _atoms(part, is_positive=sign, neighbours=neighbours)


def _links(atom: Holds, neighbours: tuple[Holds, ...], variables: dict[Variable, None]) -> list[Holds]:
    """The neighbours that tie an atom to the variables, if it has none of them. So a link needs no link itself."""
    own = set(atom.arguments)
    if not own.isdisjoint(variables):
        return []
    return [
        neighbour
        for neighbour in neighbours
        if not own.isdisjoint(neighbour.arguments) and not variables.keys().isdisjoint(neighbour.arguments)
    ]
