"""What a meaning can ask for while one request is drawn."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple

import attrs

from tautolog.testing.conformance.compare.drawing.choices import Choices, Chooser, site_of
from tautolog.testing.conformance.compare.drawing.knowledge import Knowledge
from tautolog.testing.conformance.compare.requests import Values, role_of
from tautolog.testing.conformance.compare.sides.offer import Offer


class DrawnStep(NamedTuple):
    """Its `choices` are None until it is drawn. The API `again` repeats a request, as after a lost response."""

    api: str
    client: str
    choices: Choices | None = None


@attrs.frozen
class ExampleState:
    """What all steps of an example share. Without a `chooser`, each choice that was not recorded is the plain one."""

    offer: Offer
    chooser: Chooser | None
    traits: Choices
    """The choices that hold for the whole example."""
    knowledge: Knowledge = attrs.field(factory=Knowledge)
    decided: set[str] = attrs.field(factory=set)

    def trait(self, name: str, *values: Any) -> Any:
        """A value that stays the same during the example. The first is the plain one."""
        if self.chooser is not None and name not in self.decided:
            self.decided.add(name)
            index = self.chooser.usual(name, len(values), ["", *list(self.traits.items())[-3:]])
            index = values.index(values[index])
            if index and not self.chooser.is_avoided("", self.traits | {name: index}):
                self.traits[name] = index
        return values[self.traits.get(name, 0) % len(values)]


class Draw:
    """One pass over the fields of a request. `given` has the choices that are already made, by their paths."""

    def __init__(self, state: ExampleState, step: DrawnStep, given: Choices, chooser: Chooser | None) -> None:
        self.api = step.api
        self.client = step.client
        self.role = role_of(step.client)
        self.offer = state.offer
        self.trait = state.trait
        self.known = state.knowledge
        self.actor = self.known.actors[step.client]
        self.version = 0
        self.member = ""
        """The member for which the request speaks, if any."""
        self.entry: Values = {}
        """The earlier fields of the current structure, and the `TOPIC` and the `PARTITION` that it is about."""
        self.is_nullable = False
        self.made: Choices = {}
        """The choices that are not plain."""
        self.unusual_options: list[tuple[str, int, int]] = []
        """The path, the index and the weight of each unusual value that the fields have offered."""
        self.context: list[Hashable] = [self.actor.outcome, ("after", self.known.last_change)]
        self._given = given
        self._chooser = chooser
        self._path = ""
        self._number = 0

    def enter(self, path: str) -> None:
        """The next choices belong to this field."""
        self._path = path
        self._number = 0

    def __call__(self, *usual: Any, unusual: Sequence[Any] = (), weight: int = 1) -> Any:
        """One of the values that healthy clients send, or seldom a stale, invalid or extreme one.

        The first usual value is the plain one. A value that stands twice is drawn twice as often.
        """
        path = f"{self._path}#{self._number}"
        self._number += 1
        if unusual:
            self.unusual_options += [(path, -1 - index, weight) for index in range(len(unusual))]
        index = self._given.get(path, 0)
        if index < 0 and unusual:
            self.made[path] = index
            return unusual[(-1 - index) % len(unusual)]
        if self._chooser is not None and len(usual) > 1:
            index = self._choose(self._chooser, path, usual)
        index = max(0, index) % len(usual)
        if index:
            self.made[path] = index
        return usual[index]

    def _choose(self, chooser: Chooser, path: str, usual: Sequence[Any]) -> int:
        site = (self.api, site_of(path))
        index = chooser.usual(site, len(usual), self.context[:3] + self.context[3:][-2:])
        index = usual.index(usual[index])
        if not index or chooser.is_avoided(self.api, self.made | {path: index}):
            return 0
        self.context.append((site, index))
        return index

    def rarely(self, times: int = 4) -> bool:
        """True once in so many times."""
        return bool(self(*[False] * (times - 1), True))  # noqa: FBT003  # the values to choose from

    def several(self, item: Callable[[], Any]) -> list[Any]:
        """A few different items. With several brokers there is one, because each could belong to another broker."""
        if self.offer.brokers > 1 and self.api not in {"metadata", "create_topics", "delete_topics"}:
            return [item()]
        return list(dict.fromkeys([item() for _ in range(self(1, 1, 1, 2, 3, unusual=[5]))]))

    @property
    def place(self) -> tuple[str, int]:
        """The topic and the partition of the current structure."""
        return self.entry["TOPIC"], self.entry["PARTITION"]

    def latest(self, history: Sequence[Any], default: Any, *unusual: Any, weight: int = 2) -> Any:
        """The current value of an id or an epoch. Unusual are the one before it, its neighbours, and those given."""
        current = history[-1] if history else default
        stale = history[-2] if history[1:] else current
        near = [current + 1, max(0, current - 1)] if type(current) is int else []
        return self(current, unusual=[stale, *near, *unusual], weight=weight)
