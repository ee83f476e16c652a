"""What an entry is, and what its predicate sees."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Final, NamedTuple, TypeAlias

from tautolog.testing.compare.differences import FieldDifference
from tautolog.testing.compare.requests import Request, Values, partitions_of
from tautolog.testing.compare.script import ScriptedExchange, rehearse
from tautolog.testing.compare.sides.offer import Offer


class Status(StrEnum):
    """Why a difference fails no broker."""

    LEGAL = "allowed by the protocol"
    BEHAVIOUR = "behaviour of Apache Kafka"
    BUG = "bug of Apache Kafka"


class Case(NamedTuple):
    """A difference, both whole responses, and all exchanges that were sent so far, with the reference's responses."""

    difference: FieldDifference
    expected: Values
    actual: Values
    history: Sequence[ScriptedExchange]
    may_deny: bool = True
    """False if the broker has said that it has no authorizer."""
    offer: Offer | None = None

    @property
    def request(self) -> Request:
        """The request whose responses differ."""
        return self.difference.request

    @property
    def last_step(self) -> Request:
        """The last request that is no barrier."""
        steps = [other.request for other in self.history if other.request.purpose != "barrier"]
        return steps[-1]

    @property
    def later_requests(self) -> list[Request]:
        """The requests that were sent while this one waited, without the barriers."""
        return [other.request for other in self.history[self._position + 1 :] if other.request.purpose != "barrier"]

    @property
    def _position(self) -> int:
        return max(index for index, other in enumerate(self.history) if other.request is self.request)

    @property
    def place(self) -> tuple[str, int]:
        """The topic and the index of the partition that has the differing field. Raises `LookupError` if none has."""
        parts = self.actual.get("groups", [self.actual])
        entry = self.difference.actual_entry
        places = [place[:2] for part in parts for place in partitions_of(part) if place[2] is entry]
        return places[0]

    def is_at(self, api: str, field: str, *hows: str) -> bool:
        """Whether the difference is in a field of this API whose path ends so, and in one of these ways."""
        difference = self.difference
        return self.request.api == api and difference.path.endswith(field) and (not hows or difference.how in hows)

    def earlier(self, *apis: str) -> list[ScriptedExchange]:
        """The exchanges of these APIs in the history."""
        return [exchange for exchange in self.history if exchange.request.api in apis]

    def response_to(self, *requests: Request) -> Values:
        """What a new reference responds to the last of these requests, if they come in the place of the example's.

        It is empty if that request waits. This repeats the example, so ask only after all cheaper conditions.
        """
        assert self.offer is not None
        before = [other.request for other in self.history[: self._position] if other.request.purpose != "barrier"]
        exchanges = reversed(rehearse(self.offer, [*before, *requests]).exchanges)
        return next((other.expected for other in exchanges if other.request is requests[-1]), None) or {}


Predicate: TypeAlias = Callable[[Case], bool]


class Allowed(NamedTuple):
    """One entry. `ends_example` says that the sides are in different states afterwards, even if a read has shown it."""

    name: str
    status: Status
    reason: str
    applies: Predicate
    ends_example: bool


ALLOWED: Final[list[Allowed]] = []


OF_LISTS: Final = ("lacks items", "has more items", "has other items")


def allow(status: Status, *, ends_example: bool = False) -> Callable[[Predicate], Predicate]:
    """The name of the function names the entry, and its docstring is the reason."""

    def add(applies: Predicate) -> Predicate:
        name = applies.__name__.strip("_").replace("_", "-")
        ALLOWED.append(Allowed(name, status, " ".join((applies.__doc__ or "").split()), applies, ends_example))
        return applies

    return add


def entry_for(case: Case) -> Allowed | None:
    """The first entry that allows a difference."""
    for entry in ALLOWED:
        # A wrong response can have any shape, or come where the reference has none. No entry is meant for that.
        with suppress(LookupError, TypeError, ValueError, AttributeError):
            if entry.applies(case):
                return entry
    return None
