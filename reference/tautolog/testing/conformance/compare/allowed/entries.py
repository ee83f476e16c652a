"""What an entry is, and what its predicate sees."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.testing.conformance.compare.allowed.alternatives import Alternative, Replacements, alternative
from tautolog.testing.conformance.compare.differences import FieldDifference, Kind, differences
from tautolog.testing.conformance.compare.requests import FAILURE, Request, Values, find, partitions_of
from tautolog.testing.conformance.compare.script import ScriptedExchange
from tautolog.testing.conformance.compare.sides.client import SILENT
from tautolog.testing.conformance.compare.sides.offer import Offer

OTHER_ITEMS: Final = "(lacks|has more|has other) items"
"""For the pattern of an entry."""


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
        return [other.request for other in self.history[position_of(self) + 1 :] if other.request.purpose != "barrier"]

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
        position = position_of(self)
        exchanges = alternative(self.offer, self.history[:position], {position: requests}).exchanges
        return exchanges[position][-1].expected or {}


Predicate: TypeAlias = Callable[[Case], bool]


class Allowed(NamedTuple):
    """One entry. `ends_example` says that the sides are in different states afterwards, even if a read has shown it."""

    name: str
    status: Status
    reason: str
    applies: Predicate
    ends_example: bool


ALLOWED: Final[list[Allowed]] = []


def allow(status: Status, *patterns: str, ends_example: bool = False) -> Callable[[Predicate], Predicate]:
    """The name of the function names the entry, and its docstring is the reason.

    The patterns say in which APIs and fields the entry applies. They are regular expressions, of which one must match
    the beginning of the difference's name. The function then tests the cause.
    """
    assert patterns
    scope = re.compile("|".join(patterns))

    def add(has_cause: Predicate) -> Predicate:
        def applies(case: Case) -> bool:
            return scope.match(case.difference.name) is not None and has_cause(case)

        name = has_cause.__name__.strip("_").replace("_", "-")
        ALLOWED.append(Allowed(name, status, " ".join((has_cause.__doc__ or "").split()), applies, ends_example))
        return has_cause

    return add


def entry_for(case: Case) -> Allowed | None:
    """The first entry that allows a difference."""
    for entry in ALLOWED:
        # A wrong response can have any shape, or come where the reference has none. No entry is meant for that.
        with suppress(LookupError, TypeError, ValueError, AttributeError):
            if entry.applies(case):
                return entry
    return None


def position_of(case: Case) -> int:
    """The index of the exchange that has the difference."""
    return max(index for index, other in enumerate(case.history) if other.request is case.request)


def by_partition(values: Values) -> dict[tuple[str, int], Any]:
    """The entries of a request or a response, by the name of their topic and the index of their partition."""
    return {(topic, index): entry for topic, index, entry in partitions_of(values)}


def response_at_the_end(case: Case, request: Request, replacements: Replacements) -> Values:
    """What the reference responds to a further request, if the example has had these replacements."""
    end = len(case.history)
    return alternative(case.offer, case.history, {**replacements, end: [request]}).exchanges[end][0].expected or {}


def follows_from_any(case: Case, alternatives: Iterable[Replacements]) -> bool:
    """Whether one of these histories changes the reference's response to the broker's, but for allowed differences.

    Such an entry needs no list of symptoms, and excuses nothing else. The broker's earlier responses about groups must
    fit that history too. The differing request itself can be replaced by a list that ends with its substitute.
    """
    if case.difference.kind == Kind.MINOR and case.expected:
        return False
    own = {position_of(case): [case.request]}
    return any(_follows_from(case, {**own, **replacements}) for replacements in alternatives)


def _follows_from(case: Case, replacements: Replacements) -> bool:
    other = alternative(case.offer, case.history, replacements)
    exchange = other.exchanges[position_of(case)][-1]
    if (exchange.expected or {}) == case.expected or _is_refuted(case, replacements, other):
        return False
    if exchange.expected is None and case.actual.get(FAILURE) == SILENT:
        return True
    return all(
        entry_for(case._replace(difference=difference, expected=exchange.expected or {}, history=other.history))
        for difference in differences(exchange.request, exchange.expected, case.actual)
        if difference.kind != Kind.MINOR or exchange.expected is None
    )


def _is_refuted(case: Case, replacements: Replacements, other: Alternative) -> bool:
    """Whether the other history changes a response about a group that the broker has already given."""
    for index, exchanges in other.exchanges.items():
        original = case.history[index]
        request = original.request
        is_given = original.ends_after is not None and original.ends_after < len(case.history) - 1
        if is_given and ("group" in request.api or any(find(request.values, "group_id"))):
            pairs = zip(replacements.get(index, [request]), exchanges, strict=True)
            if any(sent is request and new.expected != original.expected for sent, new in pairs):
                return True
    return False
