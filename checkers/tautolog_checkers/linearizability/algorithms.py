"""Chooses the algorithm: a fast one if the history has the needed properties, else the search for any model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import attrs

from tautolog_checkers.linearizability import logs, queues, registers, sets
from tautolog_checkers.linearizability.configurations import ConfigurationSearch, TooMany, search
from tautolog_checkers.linearizability.conflicts import Answer, Conflict, Inapplicable
from tautolog_checkers.linearizability.greedy import greedy_order
from tautolog_checkers.linearizability.limits import Budget
from tautolog_checkers.linearizability.models.base import Model, State
from tautolog_checkers.linearizability.models.collection import Set
from tautolog_checkers.linearizability.models.log import Log
from tautolog_checkers.linearizability.models.queue import Queue
from tautolog_checkers.linearizability.models.register import CasRegister, Register
from tautolog_checkers.linearizability.operations import ILLEGAL, Op, text_of
from tautolog_checkers.verdict import LastState

SEARCH = "just-in-time configurations"
GREEDY = "greedy depth-first search"

FIRST_TRY = 4096
FIRST_TRY_UNKNOWN = 256
"""After this many configurations the search is interrupted, and a greedy search is tried. The second number is for
histories with unknown operations, where each configuration costs more."""
GREEDY_OPS = 20_000
GREEDY_STEPS = 8
"""The greedy search is tried for histories of up to this many operations, with this many steps for each operation."""

LAST_STATES = 6
"""How many of the last states are reported."""

POLYNOMIAL: dict[type[Model], tuple[str, Callable[[Sequence[Op], Any], Answer]]] = {
    Queue: (queues.NAME, queues.check_queue),
    Log: (logs.NAME, logs.check_log),
    Set: (sets.NAME, sets.check_set),
    Register: (registers.NAME, registers.check_register),
    CasRegister: (registers.NAME, registers.check_register),
}
"""The fast algorithm for each model. It applies only to exactly these classes, because a derived model may behave differently."""


@attrs.frozen
class Decision:
    """The answer of an algorithm.

    Attributes:
        algorithm: its name.
        culprit: the operation whose return was not possible, if the search found one.
        conflict: the conflict that a fast algorithm found.
        order: an order that explains all results, if the algorithm found one.
        last_states: if the search failed, the states in which it ended.

    """

    algorithm: str
    culprit: Op | None = None
    conflict: Conflict | None = None
    order: tuple[Op, ...] = ()
    last_states: tuple[LastState, ...] = ()

    @property
    def broken(self) -> bool:
        """Whether the history is not linearizable."""
        return self.culprit is not None or self.conflict is not None


def decide(model: Model, ops: Sequence[Op], initial: State, budget: Budget | None = None) -> Decision:
    """Decide the history of one object.

    Raises:
        LimitReached: the budget is spent.

    """
    polynomial = POLYNOMIAL.get(type(model))
    if polynomial is not None:
        name, check = polynomial
        answer = check(ops, initial)
        if answer is None:
            return Decision(name)
        if not isinstance(answer, Inapplicable):
            return Decision(name, conflict=answer)
    try:
        most = FIRST_TRY if all(op.known for op in ops) else FIRST_TRY_UNKNOWN
        culprit, run = search(model, ops, initial, budget, most=most)
    except TooMany:
        if len(ops) <= GREEDY_OPS:
            order = greedy_order(model, ops, initial, GREEDY_STEPS * len(ops))
            if order is not None:
                return Decision(GREEDY, order=tuple(order))
        culprit, run = search(model, ops, initial, budget)
    return Decision(SEARCH, culprit, last_states=() if culprit is None else _last_states(model, run, culprit))


def _last_states(model: Model, run: ConfigurationSearch, culprit: Op) -> tuple[LastState, ...]:
    """The first states in which the search ended, each with the pending operations that it does not allow."""
    found = []
    states = sorted({configuration[0] for configuration in run.configurations})
    for number in states[:LAST_STATES]:
        state = run.transitions.states[number]
        name = "any other state" if number == run.transitions.merged else f"state {text_of(state)}"
        refused = [op for op in run.pending if model.step(state, op) is ILLEGAL]
        refused.sort(key=lambda op: (op is not culprit, op.call))
        names = "; ".join(f"{op.index} {op.words}" for op in refused[:4])
        text = f"not allowed in {name}: {names}" if names else f"no operation can follow in {name}"
        found.append(LastState(text, tuple(op.index for op in refused[:4])))
    if len(states) > LAST_STATES:
        found.append(LastState(f"and {len(states) - LAST_STATES} more state{'s' * (len(states) > LAST_STATES + 1)}"))
    return tuple(found)
