"""Checks the end of a log that is declared complete: nothing more will happen, so no step may still be owed.

A last state owes a step if a liveness guarantee lacks its goal there, and has not had it since its trigger last held.
The trigger may be gone: a consumer that crashes no longer has the message that it has received. The quantifiers range
only over the ids that the log names, because "each order is shipped" does not concern an order that nobody has placed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

from tautolog_modelcheck.conform.ids import Ids, id_of, sorts_with_ids
from tautolog_modelcheck.conform.indexed_rows import Row
from tautolog_modelcheck.conform.trace_file import Logged
from tautolog_modelcheck.conform.transitions import Stored, Transitions, sorted_rows
from tautolog_modelcheck.states import Values
from tautolog_spec.language.formulas import Formula, both, relations_in
from tautolog_spec.language.models import Action, Liveness, Model
from tautolog_spec.language.relations import Kind
from tautolog_spec.language.words import formula_text

MAX_TRIED: Final = 20
"""How many enabled steps of an action the message chooses from."""


class Debt(NamedTuple):
    """A liveness guarantee that is broken at the end, and a sentence that names the missing step."""

    guarantee: str
    reason: str


class Moment(NamedTuple):
    """The possible `states` after a `line`, and those that the system may have `passed` since the moment before."""

    line: int
    states: set[Stored]
    passed: set[Stored]


def debt(
    transitions: Transitions,
    events: Sequence[Logged],
    states: set[Stored],
    ids: Ids,
    moments: Callable[[], Sequence[Moment]],
) -> Debt | None:
    """What one part of a log owes, if each of its last `states` owes something. Its `moments` cost a second run."""
    named, open_sorts = _named(transitions.model, events)
    guarantees = transitions.model.liveness
    moments = cache(moments)

    def narrowed_to(last_states: set[Stored]) -> Transitions:
        elements = {sort: set(numbers) for sort, numbers in named.items()}
        for state in last_states:
            for sort, number in _changed_elements(transitions, state, open_sorts & named.keys()):
                elements[sort].add(number)
        return transitions.narrowed(elements)

    @cache
    def earlier_trigger(index: int) -> int:
        return _unanswered_trigger(narrowed_to(states), guarantees[index], moments())

    broken: dict[Stored, tuple[Transitions, Liveness, str]] = {}
    for state in states:
        narrowed = narrowed_to({state})
        for index, guarantee in enumerate(guarantees):
            if narrowed.holds(guarantee.goal, state):
                continue
            if narrowed.holds(guarantee.trigger, state):
                broken[state] = narrowed, guarantee, ""
                break
            if line := earlier_trigger(index):
                broken[state] = narrowed, guarantee, f", although the trigger held after line {line}"
                break
        else:
            return None
    state = min(broken, key=sorted_rows)
    narrowed, guarantee, since = broken[state]
    part, values = narrowed.false_part(guarantee.goal, state, {})
    reason = f"{formula_text(part)} is false"
    if values:
        reason += f" for {_as_logged(values, ids)}"
    reason += since
    steps = sorted(_fair_steps(transitions, guarantee, state, part, values), key=lambda step: step.rank)
    if not steps:
        return Debt(guarantee.name, f"{reason}, and no fair action is enabled, so the model is stuck, too")
    return Debt(guarantee.name, f"{steps[0].action}({_as_logged(steps[0].values, ids)}) is owed, because {reason}")


def _unanswered_trigger(transitions: Transitions, guarantee: Liveness, moments: Sequence[Moment]) -> int:
    """The last line after which the trigger has certainly held, if the goal certainly has not since then, or 0."""
    trigger = transitions.search((), guarantee.trigger, ())
    goal = transitions.search((), guarantee.goal, ())
    # The trigger goes first, because most logs that come here never have it, and a false goal may cost all ids.
    for position in reversed(range(len(moments))):
        moment = moments[position]
        if all(list(trigger(state)) for state in moment.states):
            since = [moment.states, *(later.passed for later in moments[position + 1 :])]
            return 0 if any(list(goal(state)) for states in since for state in states) else moment.line
    return 0


def _named(model: Model, events: Sequence[Logged]) -> tuple[dict[str, set[int]], set[str]]:
    """The elements that the events name, for each sort with ids, and the sorts whose elements they may leave out."""
    named: dict[str, set[int]] = defaultdict(set)
    open_sorts: set[str] = set()
    parameters = {action.name: action.parameters for action in model.actions}
    columns = {relation.name: relation.sorts for relation in model.relations}
    for event in events:
        if event.hidden:
            open_sorts.update(sort.name for sort in model.sorts)
        for action in event.actions:
            for parameter in parameters.get(action, ()):
                if parameter.name in event.values:
                    named[parameter.sort.name].add(event.values[parameter.name])
                else:
                    open_sorts.add(parameter.sort.name)
        rows = [(relation, row) for relation, chosen in event.chosen.items() for row in chosen]
        rows += [(seen.relation, row) for seen in event.seen for row in (seen.of, *seen.rows)]
        for relation, row in rows:
            for sort, number in zip(columns[relation], row, strict=False):
                named[sort.name].add(number)
    return {sort: named[sort] for sort in sorts_with_ids(model)}, open_sorts


def _changed_elements(transitions: Transitions, state: Stored, sorts: set[str]) -> Iterator[tuple[str, int]]:
    """The elements that have taken part in a step. A log may not name the worker of a job, but there was one."""
    for relation in transitions.model.relations:
        if relation.kind in {Kind.STATE, Kind.GHOST} and any(sort.name in sorts for sort in relation.sorts):
            for row in transitions.rows(state, relation.name) ^ transitions.rows(transitions.initial, relation.name):
                pairs = zip(relation.sorts, row, strict=True)
                yield from ((sort.name, number) for sort, number in pairs if sort.name in sorts)


class _Step(NamedTuple):
    action: str
    values: Values
    rank: tuple[bool, int]
    """The lowest is the best: a step that makes the false part true, and then one with many of its elements."""


def _fair_steps(
    transitions: Transitions, guarantee: Liveness, state: Stored, part: Formula, values: Values
) -> Iterator[_Step]:
    """Some enabled steps of the fair actions that change the state. `part` of the goal is false for `values`."""
    wanted = {(variable.sort, number) for variable, number in values.items()}
    for action in map(transitions.model.action, guarantee.fair):
        for arguments in _enabled(transitions, action, state, values):
            given = dict(zip(action.parameters, arguments, strict=True))
            shared = len(wanted & {(parameter.sort, number) for parameter, number in given.items()})
            if any(map(_reads_choice, action.formulas())):  # there are too many choices to try them
                yield _Step(action.name, given, (True, -shared))
                continue
            by_name = {parameter.name: number for parameter, number in given.items()}
            for _, reached in transitions.after(state, action.name, by_name, {}):
                if reached != state:
                    yield _Step(action.name, given, (not transitions.holds(part, reached, values), -shared))


def _enabled(transitions: Transitions, action: Action, state: Stored, values: Values) -> Iterator[Row]:
    """Arguments for which the guard holds: first with one of these values, and then with any."""
    guard = both(*(conjunct for conjunct in action.requires if not _reads_choice(conjunct)))
    bindings = [
        {parameter: number}
        for parameter in action.parameters
        for variable, number in values.items()
        if variable.sort == parameter.sort
    ]
    for known in (*bindings, {}):
        unknown = [parameter for parameter in action.parameters if parameter not in known]
        search = transitions.search(unknown, guard, list(known))
        for numbers in list(islice(search(state, *known.values()), MAX_TRIED)):
            given = known | dict(zip(unknown, numbers, strict=True))
            yield tuple(given[parameter] for parameter in action.parameters)


def _reads_choice(formula: Formula) -> bool:
    return any(relation.kind is Kind.CHOICE for relation in relations_in(formula).values())


def _as_logged(values: Values, ids: Ids) -> str:
    return ", ".join(f"{variable.name}={id_of(ids, variable.sort, number)!r}" for variable, number in values.items())
