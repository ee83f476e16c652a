"""Compares a response with the reference's after an equivalent history.

Some choices of a broker show in no response at first, and then in any of many: it removes an unused group, for example.
An entry states such a choice as other requests that have the same effect on the reference. The broker's response must
then be the one that follows from them, so the entry needs no list of symptoms, and excuses nothing else. Its
earlier responses must fit that history too.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final

import attrs

from tautolog.testing.compare.allowed.entries import Case, entry_for
from tautolog.testing.compare.differences import Kind, differences
from tautolog.testing.compare.requests import FAILURE, Request, find
from tautolog.testing.compare.script import ScriptedExchange, rehearse
from tautolog.testing.compare.sides.client import SILENT
from tautolog.testing.compare.sides.offer import Offer

Replacements = dict[int, list[Request]]
"""By the index of an exchange: the requests that come in the place of its own."""
BROKER_ITSELF: Final = "broker-itself"
"""The client of a request that stands for what the broker may have done on its own."""
_SESSION_TIMEOUT_MS: Final = 120_000
_CACHED_HISTORIES: Final = 32
"""A response often has several differences, and a barrier is repeated."""


def follows_from_any(case: Case, alternatives: Iterable[Replacements]) -> bool:
    """Whether one of these histories changes the reference's response to the broker's, but for allowed differences."""
    if case.difference.kind == Kind.MINOR or case.offer is None:
        return False
    return any(_follows_from(case, case.offer, replacements) for replacements in alternatives)


def creation(group: str) -> Request:
    """A JoinGroup without protocols. The reference refuses it, but creates the group if it does not exist."""
    values = {"group_id": group, "session_timeout_ms": _SESSION_TIMEOUT_MS, "member_id": "", "protocols": []}
    return Request("join_group", 0, BROKER_ITSELF, values)


def deletion(group: str) -> Request:
    """A DeleteGroups, which the reference refuses if the group has members."""
    return Request("delete_groups", 0, BROKER_ITSELF, {"groups_names": [group]})


def _follows_from(case: Case, offer: Offer, replacements: Replacements) -> bool:
    requests: list[Request] = []
    origins: list[ScriptedExchange | None] = []  # None for a request that the example does not have
    for index, original in enumerate(case.history):
        # The reference adds the barriers that the new history needs.
        if original.request.purpose != "barrier" or original.request is case.request:
            for request in replacements.get(index, [original.request]):
                requests.append(attrs.evolve(request))  # a repeated request needs an identity of its own
                origins.append(original if request is original.request else None)
    own, history = _rehearsed(_History(offer, requests))
    pairs = [(original, new) for original, new in zip(origins, own, strict=True) if original is not None]
    differing = [new for original, new in pairs if original.request is case.request]
    if not differing or any(_refutes(case, original, new) for original, new in pairs):
        return False
    exchange = differing[-1]
    if (exchange.expected or {}) == case.expected:
        return False
    if exchange.expected is None and case.actual.get(FAILURE) == SILENT:
        return True
    return all(
        entry_for(case._replace(difference=difference, expected=exchange.expected or {}, history=history))
        for difference in differences(exchange.request, exchange.expected, case.actual)
        if difference.kind != Kind.MINOR
    )


def _refutes(case: Case, original: ScriptedExchange, new: ScriptedExchange) -> bool:
    """Whether the new history changes a response about a group that the broker has already given."""
    is_given = original.ends_after is not None and original.ends_after < len(case.history) - 1
    request = original.request
    is_about_groups = "group" in request.api or any(find(request.values, "group_id"))
    return is_given and is_about_groups and original.expected != new.expected


@attrs.frozen
class _History:
    """The key of the cache. Its parts have no hash, but their texts do."""

    offer: Offer = attrs.field(eq=repr)
    requests: list[Request] = attrs.field(eq=repr)


@lru_cache(maxsize=_CACHED_HISTORIES)
def _rehearsed(history: _History) -> tuple[Sequence[ScriptedExchange], Sequence[ScriptedExchange]]:
    """The exchange of each request, and all exchanges up to the last of these, with the barriers between them."""
    exchanges = rehearse(history.offer, history.requests).exchanges
    given = set(map(id, history.requests))
    indexes = [index for index, exchange in enumerate(exchanges) if id(exchange.request) in given]
    return [exchanges[index] for index in indexes], exchanges[: indexes[-1] + 1]
