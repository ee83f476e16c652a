"""Breadth-first search over real objects of the core: every order of steps and messages in a small bound.

The parts of the system, such as three voters, affect each other only through messages. So each step of a part depends only on this
part and on its input. The search executes it once, and remembers the next state of the part, the messages that it sends, and the
events that the model must allow. To come back to a state, it creates the part again and repeats the steps that led there.

Two states of a part are the same if all data that can be reached from it is the same, except clocks and counters (`fingerprint`).
"""

from __future__ import annotations

import types
from collections.abc import Mapping
from enum import Enum
from functools import partial

import attrs

from tautolog.core.errors import InvariantBroken
from tautolog_modelcheck.conform.steps import Steps
from tautolog_spec.models import load

ENDED = "ended"


def fingerprint(root, described, ignored, ended):
    """All data that can be reached from `root`, as one value that can be compared.

    `described` has a function for each class of which only some data counts. `ignored` has names of attributes. What is `ended`, and
    each function that waits for something on its behalf, has no effect and does not count.
    """
    seen = set()

    def walk(value):
        kind = type(value)
        if kind in described:
            return walk(described[kind](value))
        if value is None or kind in {int, str, bytes, bool}:
            return value
        if isinstance(value, Enum):
            return value.name
        if isinstance(value, tuple | list):
            return tuple(item for item in map(walk, value) if item != ENDED)
        if isinstance(value, set | frozenset):
            return frozenset(item for item in map(walk, value) if item != ENDED)
        if kind is partial:
            function = walk(value.func)
            return ENDED if function == ENDED else (function, walk(value.args))
        if kind is types.MethodType:
            owner = value.__self__
            return ENDED if ended(owner) else (type(owner).__name__, value.__name__)
        if kind is types.FunctionType:
            cells = [cell.cell_contents for cell in value.__closure__ or ()]
            values = tuple(cell for cell in cells if type(cell) in {int, str, bytes})
            return ENDED if any(map(ended, cells)) else (value.__qualname__, values)
        if ended(value):
            return ENDED
        if id(value) in seen:
            return kind.__name__
        seen.add(id(value))
        if isinstance(value, Mapping):
            return frozenset((walk(key), walk(item)) for key, item in value.items())
        names = (name for name in _names(value) if f"{kind.__name__}.{name}" not in ignored)
        return kind.__name__, tuple((name, walk(getattr(value, name))) for name in names)

    return walk(root)


def _names(value):
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    return [
        name for name in (*slots, *getattr(value, "__dict__", ())) if name != "__weakref__" and hasattr(value, name)
    ]


@attrs.frozen(eq=False)
class Moved:
    """The result of a step of a part: the number of its next state, the messages that it sends, and its events in the model."""

    part: int
    state: int
    sent: tuple
    events: tuple


class Parts:
    """The reached states of single parts, and their steps.

    `make(name)` creates a part. Its method `take(step)` returns sent messages and events, and `key()` returns its fingerprint.
    """

    def __init__(self, make):
        self._make = make
        self._numbers = {}
        self._ways = []
        """For each state: the name of the part, and the steps that lead there."""
        self._moved = {}

    def take(self, state, step):
        """Take a step from a state of one part."""
        moved = self._moved.get((state, step))
        if moved is None:
            moved = self._moved[state, step] = self.run(*self._ways[state], step)
        return moved

    def run(self, name, *steps):
        """Create a part, and take these steps."""
        part = self._make(name)
        for step in steps:
            sent, events = part.take(step)
        state = self._numbers.setdefault((name, part.key()), len(self._ways))
        if state == len(self._ways):
            self._ways.append((name, *steps))
        return Moved(name, state, tuple(sent), tuple(events))


@attrs.frozen
class Event:
    """An event of a model: one of some actions, with the known parameters.

    The `fact`, a relation and a tuple, holds after it. If it holds before, the event has no effect. If the event is not `necessary`, the
    model need not allow it.
    """

    actions: tuple
    values: tuple
    fact: tuple | None = None
    necessary: bool = True


def event(*actions, fact=None, necessary=True, **values):
    """Create an event."""
    return Event(actions, tuple(values.items()), fact, necessary)


class Behaviour:
    """A finite instance of a model."""

    def __init__(self, name, bounds):
        self._steps = Steps(load(name), bounds, ghosts=True)
        self._known = {}
        self.initial = self._steps.state

    def after(self, state, moved):
        """Return the state of the model after a step. Raises `WrongStepError`."""
        if not moved.events:
            return state
        if (state, moved) not in self._known:
            self._known[state, moved] = self._after(state, moved)
        return self._known[state, moved]

    def _after(self, state, moved):
        return self.take(state, moved.events)

    def take(self, state, events):
        """Return the state of the model after these events."""
        for event in events:
            after = self.next(state, event)
            if after is None:
                raise self.wrong(state, event)
            state = after
        return state

    def next(self, state, event):
        """Return the state after one event, or None if the model does not allow it."""
        if event.fact is not None and self._holds(event.fact, state):
            return state
        self._steps.state = state
        allowed = any(self._steps.take(action, dict(event.values)) is not None for action in event.actions)
        after = self._steps.state
        if event.necessary and (not allowed or (event.fact is not None and not self._holds(event.fact, after))):
            return None
        return after

    def _holds(self, fact, state):
        self._steps.state = state
        return self._steps.holds(*fact)

    def wrong(self, state, event):
        """Return the error for an event that is not allowed."""
        reasons = []
        for action in event.actions:
            self._steps.state = state
            if self._steps.take(action, dict(event.values)) is not None:
                return WrongStepError(f"after {action}, {event.fact} does not hold")
            reasons.append(self._steps.why_not(action, dict(event.values)))
        return WrongStepError("; ".join(reasons))


class Reordered(Behaviour):
    """The same if the model may allow the events in another order. Only the events of one part keep their order.

    A state is a number. It stands for all that can have happened in the model: its state, and the events of each part that are left.
    """

    def __init__(self, name, bounds, before):
        super().__init__(name, bounds)
        self._numbers = {}
        self._possible = []
        self.initial = self._number({(self.take(self.initial, before), ((),) * 3)})

    def _number(self, possible):
        number = self._numbers.setdefault(frozenset(possible), len(self._possible))
        if number == len(self._possible):
            self._possible.append(possible)
        return number

    def _after(self, state, moved):
        """Take the events of a step in every possible order with those that are left."""
        waiting = [
            (model, _replaced(left, moved.part - 1, (*left[moved.part - 1], *moved.events)))
            for model, left in self._possible[state]
        ]
        reached = dict.fromkeys(waiting)
        blocked = []
        for model, left in waiting:
            for part, events in enumerate(left):
                if events:
                    after = self.next(model, events[0])
                    if after is None:
                        blocked.append((sum(map(len, left)), model, events[0]))
                        continue
                    one = after, _replaced(left, part, events[1:])
                    if one not in reached:
                        reached[one] = None
                        waiting.append(one)
        if not any(left == ((),) * 3 for _, left in reached):
            _, model, event = min(blocked, key=lambda one: one[0])
            raise self.wrong(model, event)
        return self._number(reached)


def _replaced(items, place, item):
    return *items[:place], item, *items[place + 1 :]


class WrongStepError(Exception):
    """The code takes a step that the model does not allow."""


def explore(world, longest=None):
    """Return the numbers of states and steps, in all sequences of up to `longest` steps.

    `world` has the state `first`, `steps(state)`, `take(state, step)`, which returns the next state or None, and `text(step)`. A
    `WrongStepError` names the shortest sequence of steps that leads to it.
    """
    before = {world.first: None}
    level = [world.first]
    count = length = 0
    while level and length != longest:
        states, level = level, []
        length += 1
        for state in states:
            for step in world.steps(state):
                try:
                    after = world.take(state, step)
                except (WrongStepError, InvariantBroken) as error:
                    raise WrongStepError(f"{error}\n{_way(world, before, state, step)}") from None
                if after is not None:
                    count += 1
                    if after not in before:
                        before[after] = state, step
                        level.append(after)
    return len(before), count


def _way(world, before, state, step):
    """The sequence of steps to a state, and the next step."""
    way = [world.text(step)]
    while before[state] is not None:
        state, step = before[state]
        way.append(world.text(step))
    return "\n".join(f"{number:3}  {text}" for number, text in enumerate(reversed(way), 1))
