"""Finds the targets of a record. The rules are those of RabbitMQ's exchanges, with the record's key as the routing key."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

import attrs

from tautolog.worker.message import Message

Field: TypeAlias = str | None
"""The name of a header, or None for the key."""
Values: TypeAlias = Mapping[Field, bytes | None]


def words(text: bytes) -> list[bytes]:
    """Split at dots. As in RabbitMQ, the empty text has no word, but two dots have an empty word between them."""
    return text.split(b".") if text else []


def fits(pattern: Sequence[bytes], given: Sequence[bytes]) -> bool:
    """Whether these words fit a pattern, in which `*` stands for one word and `#` for any number of words.

    A regular expression would need exponential time for a pattern with many `#`. Only the last `#` has to try again, because it can
    take each word that an earlier one could take.

    >>> fits(words(b"order.#.eu"), words(b"order.eu")), fits(words(b"order.*.eu"), words(b"order.eu"))
    (True, False)
    """
    at = position = 0
    again: tuple[int, int] | None = None
    while position < len(given):
        wanted = pattern[at] if at < len(pattern) else None
        if wanted == b"#":
            at += 1
            again = at, position + 1
        elif wanted in (b"*", given[position]):
            at, position = at + 1, position + 1
        elif again is None:
            return False
        else:
            at, position = again
            again = at, position + 1
    return all(word == b"#" for word in pattern[at:])


@attrs.frozen
class Equal:
    """The key or a header has exactly this value."""

    field: Field
    value: bytes

    def holds(self, values: Values) -> bool:
        """Check it for the key and the headers of a record."""
        return values.get(self.field) == self.value


@attrs.frozen
class Pattern:
    """The key or a header fits this pattern."""

    field: Field
    words: tuple[bytes, ...]

    def holds(self, values: Values) -> bool:
        """Check it for the key and the headers of a record."""
        value = values.get(self.field)
        return value is not None and fits(self.words, words(value))


@attrs.frozen(kw_only=True)
class Route:
    """One `[[route]]` of the file. Without conditions it takes each record, or with `otherwise` each that no other route takes."""

    source: str
    targets: tuple[str, ...]
    conditions: tuple[Equal | Pattern, ...] = ()
    any_condition: bool = False
    otherwise: bool = False

    def matches(self, values: Values) -> bool:
        """Check its conditions for the key and the headers of a record."""
        return (any if self.any_condition else all)(condition.holds(values) for condition in self.conditions)


class Router:
    """The routes of one source topic.

    A file may have a route for each of a thousand customers. So a route that needs an equal value is found by that value.
    """

    def __init__(self, routes: Iterable[Route]) -> None:
        self._by_value: dict[Field, dict[bytes | None, list[Route]]] = {}
        self._others: list[Route] = []
        self._otherwise: list[Route] = []
        for route in routes:
            needed = [one for one in route.conditions if isinstance(one, Equal) and not route.any_condition]
            if route.otherwise:
                self._otherwise.append(route)
            elif needed:
                self._by_value.setdefault(needed[0].field, {}).setdefault(needed[0].value, []).append(route)
            else:
                self._others.append(route)

    def targets(self, message: Message) -> Iterable[str] | None:
        """Return each target once, even if several routes name it. Return None if no route takes the message."""
        values: dict[Field, bytes | None] = {None: message.key or b""}
        values.update(message.headers)  # the last of two headers with one name counts, as in Kafka's `lastHeader`
        candidates = self._others.copy()
        for field, routes in self._by_value.items():
            candidates += routes.get(values.get(field), ())
        taking = [route for route in candidates if route.matches(values)] or self._otherwise
        if len(taking) == 1:
            return taking[0].targets
        return dict.fromkeys(target for route in taking for target in route.targets) if taking else None
