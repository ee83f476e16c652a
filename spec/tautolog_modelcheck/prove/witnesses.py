"""Shows by a search that an action is enabled in a state in which all invariants hold.

A solver may find no such state if the quantifier alternations of the invariants form many cycles.
"""

from __future__ import annotations

import attrs

from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.states import holds, initial_state, taken
from tautolog_spec.language.formulas import Not, Quantified
from tautolog_spec.language.models import Action, Model


def has_witness(model: Model, act: Action) -> bool:
    """Whether the first configuration of the model reaches such a state."""
    if not model.configurations:
        return False
    bounds = model.configurations[0].bounds
    never = Not(Quantified(every=False, variables=act.parameters, body=act.guard))
    trace = explore(attrs.evolve(model, reachable=()), bounds, goals={act.name: never}).trace
    if trace is None:
        return False
    state = initial_state(model, model.sizes(bounds))
    for event, _ in trace.steps:  # once more, because the search leaves out the history relations
        step = model.action(event.action)
        state = attrs.evolve(
            state, facts={**state.facts, **{name: frozenset(rows) for name, rows in event.chosen.items()}}
        )
        state = taken(step, state, {one: event.values[one.name] for one in step.parameters})
    return all(holds(one.formula, state) for one in model.invariants)
