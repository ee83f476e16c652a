"""The steps of a finite instance of a model, and the reason why a step is not enabled."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from types import CodeType
from typing import Any, NamedTuple

import attrs

from tautolog_modelcheck.conform.ids import Ids, id_of
from tautolog_modelcheck.conform.program import program_of
from tautolog_modelcheck.conform.trace_file import Rows
from tautolog_modelcheck.explore.ground import broken_axiom, count_places, subsets, too_large
from tautolog_modelcheck.states import State, Values, holds, tuples
from tautolog_spec.language.formulas import Formula, Implies, Junction, Quantified, Variable
from tautolog_spec.language.models import Model
from tautolog_spec.language.relations import Kind
from tautolog_spec.language.words import formula_text

MAX_PLACES = 100_000_000
"""The maximum number of rows that the relations of an instance can have together. Larger bounds are refused."""

Stored = tuple[Rows, ...]
"""A state: the rows of each relation that can change."""


class Blocked(NamedTuple):
    """Why a step is not enabled: the first false conjunct of its guard, and the false part of it, if it has parts."""

    reason: str
    detail: str


class Transitions:
    """A finite instance of a model. Undecided fixes are on. Without `ghosts`, its states lack the ghost relations.

    Attributes:
        model: without undecided fixes and without history relations.
        sizes: the number of elements of each sort.
        initial: the initial state.

    """

    def __init__(self, model: Model, bounds: Mapping[str, int], *, ghosts: bool) -> None:
        self._program = program = program_of(model, ghosts=ghosts)
        self.model = program.model
        self.sizes = model.sizes(bounds)
        if count_places(self.model, self.sizes) > MAX_PLACES:
            raise too_large(self.model, self.sizes)
        facts = self.model.rigid_facts(self.sizes)
        rigid = [relation.name for relation in self.model.relations if relation.kind is Kind.RIGID]
        self._rigid = {name: facts.get(name, frozenset()) for name in rigid}
        self._globals: dict[str, Any] = {name: range(self.sizes[sort]) for sort, name in program.sorts.items()}
        self._globals |= {program.relations[name]: rows for name, rows in self._rigid.items()}
        for number, axiom in enumerate(program.axioms, 1):
            if not eval(axiom, self._globals):  # noqa: S307  # the source has only generated names
                raise broken_axiom(model, number)
        self._places = {name: place for place, name in enumerate(program.stored)}
        self._steps: dict[str, Callable[..., Stored | None]] = {}
        self.initial: Stored = self._function(program.initial)((frozenset(),) * len(program.stored))

    def _function(self, code: CodeType) -> Any:
        exec(code, self._globals)  # noqa: S102  # the source has only generated names
        return self._globals.pop("step")

    @cached_property
    def _guarantees(self) -> dict[str, Callable[[Stored | None, Stored], bool]]:
        return {name: self._function(code) for name, code in self._program.guarantees.items()}

    def broken_guarantee(self, before: Stored | None, state: Stored) -> str:
        """The first guarantee that is false in a state, or "". It needs `ghosts`, and all must hold in `before`."""
        return next((name for name, is_broken in self._guarantees.items() if is_broken(before, state)), "")

    def rows(self, state: Stored, relation: str) -> Rows:
        """The rows of a relation in a state."""
        return self._rigid[relation] if relation in self._rigid else state[self._places[relation]]

    def decode(self, state: Stored) -> State:
        """The state for the reference evaluator, including the rigid relations."""
        return State(self.sizes, {**self._rigid, **dict(zip(self._program.stored, state, strict=True))})

    def after(
        self, state: Stored, action: str, values: Mapping[str, int], chosen: Mapping[str, Rows]
    ) -> Iterator[tuple[tuple[Any, ...], Stored]]:
        """Each enabled step that agrees with `values` and `chosen`: its parameters and choices, and the next state."""
        step = self._steps.get(action)
        if step is None:
            step = self._steps[action] = self._function(self._program.code(action))
        for arguments in self._arguments(action, values, chosen):
            reached = step(state, *arguments)
            if reached is not None:
                yield arguments, reached

    def _arguments(
        self, action: str, values: Mapping[str, int], chosen: Mapping[str, Rows]
    ) -> Iterable[tuple[Any, ...]]:
        picked = self._program.picks[action]
        # A line may name several actions. One that does not choose a relation agrees only with an empty choice.
        if any(rows and all(relation.name != name for relation in picked) for name, rows in chosen.items()):
            return ()
        numbers = [
            (values[parameter.name],) if parameter.name in values else range(self.sizes[parameter.sort.name])
            for parameter in self._program.actions[action].parameters
        ]
        choices = [
            (chosen[relation.name],) if relation.name in chosen else subsets(relation, self.sizes)
            for relation in picked
        ]
        return itertools.product(*numbers, *choices)

    def why_not(
        self,
        states: Iterable[Stored],
        action: str,
        values: Mapping[str, int],
        chosen: Mapping[str, Rows],
        ids: Ids | None = None,
    ) -> Blocked:
        """Explain a step that is enabled in none of the states.

        Among all possibilities for the parts that were not logged, the one with the most true conjuncts counts.
        """
        act = self._program.actions[action]
        picked = [relation.name for relation in self._program.picks[action]]
        sorts = {parameter.name: parameter.sort for parameter in act.parameters}
        logged = (f"{name}={id_of(ids or {}, sorts[name], number)!r}" for name, number in values.items())
        call = f"{action}({', '.join(logged)})"
        best: tuple[int, State, Values] | None = None
        for state in map(self.decode, states):
            for arguments in self._arguments(action, values, chosen):
                known = dict(zip(act.parameters, arguments, strict=False))
                choices = dict(zip(picked, arguments[len(known) :], strict=True))
                there = attrs.evolve(state, facts={**state.facts, **choices})
                false = next(n for n, formula in enumerate(act.requires) if not holds(formula, there, known))
                if best is None or false > best[0]:
                    best = false, there, known
        if best is None:
            return Blocked(f"{call} does not choose {', '.join(sorted(chosen.keys() - picked))}", "")
        conjunct = act.requires[best[0]]
        reason = f"{call} is not enabled: {formula_text(conjunct)} does not hold"
        return Blocked(reason, _false_part(conjunct, *best[1:]))


def _false_part(conjunct: Formula, state: State, values: Values) -> str:
    """The innermost false part of a false formula, with the elements for which it is false. Empty if it has none."""
    formula = conjunct
    elements: dict[Variable, int] = {}
    while True:
        known = {**values, **elements}
        match formula:
            case Junction(every=True, parts=parts):
                formula = next(part for part in parts if not holds(part, state, known))
            case Implies(right=right):
                formula = right
            case Quantified(every=True, variables=variables, body=body):
                rows = tuples(tuple(variable.sort for variable in variables), state.sizes)
                cases = (dict(zip(variables, row, strict=True)) for row in rows)
                elements |= next(case for case in cases if not holds(body, state, known | case))
                formula = body
            case _:
                break
    if formula is conjunct:
        return ""
    where = ", ".join(f"{variable}={number}" for variable, number in elements.items())
    return f"{formula_text(formula)} is false" + (f" for {where}" if where else "")
