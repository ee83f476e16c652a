"""Repeats an example on a new reference with other requests. So an entry needs no model of a broker's state.

- To learn a fact, an entry adds a request that reads it: a `probe`.
- To state what a broker may have done, an entry gives other requests that have the same effect on the reference.

Each repetition costs as much as the example, so an entry tests its cheaper conditions first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import ScriptedExchange, rehearse
from tautolog.testing.conformance.compare.sides.offer import Offer

Replacements: TypeAlias = Mapping[int, Sequence[Request]]
"""By the index of an exchange: the requests that come in the place of its own."""
BROKER_ITSELF: Final = "broker-itself"
"""The client of a request that only the reference gets."""
_CACHED_HISTORIES: Final = 32
"""A response often has several differences, and a barrier is repeated."""


class Alternative(NamedTuple):
    """An example with other requests."""

    exchanges: Mapping[int, list[ScriptedExchange]]
    """By the index of an exchange of the example: those that have come in its place."""
    history: Sequence[ScriptedExchange]
    """All exchanges up to the last of these, with the barriers between them."""


def probe(api: str, version: int, **values: Any) -> Request:
    """A request for the reference alone. The target need not have its version."""
    return Request(api, version, BROKER_ITSELF, values)


def alternative(offer: Offer | None, history: Sequence[ScriptedExchange], replacements: Replacements) -> Alternative:
    """Repeat a history with these replacements. The reference adds the barriers that the new history needs."""
    if offer is None:
        raise ValueError("a case without an offer cannot ask the reference")
    steps = {index: [other.request] for index, other in enumerate(history) if other.request.purpose != "barrier"}
    return _rehearsed(_History(offer, sorted({**steps, **replacements}.items())))


@attrs.frozen
class _History:
    """The key of the cache. Its parts have no hash, but their texts do."""

    offer: Offer = attrs.field(eq=repr)
    steps: list[tuple[int, Sequence[Request]]] = attrs.field(eq=repr)


@lru_cache(maxsize=_CACHED_HISTORIES)
def _rehearsed(history: _History) -> Alternative:
    # A request that the example repeats needs an identity of its own.
    steps = {index: [attrs.evolve(request) for request in requests] for index, requests in history.steps}
    requests = [request for step in steps.values() for request in step]
    versions = dict(history.offer.versions)
    for request in requests:  # the newest version stays the last one, because the barriers use it
        if request.version not in versions.get(request.api, ()):
            versions[request.api] = [request.version, *versions.get(request.api, ())]
    exchanges = rehearse(attrs.evolve(history.offer, versions=versions), requests).exchanges
    positions = {id(exchange.request): position for position, exchange in enumerate(exchanges)}
    own = {index: [exchanges[positions[id(request)]] for request in step] for index, step in steps.items()}
    return Alternative(own, exchanges[: positions[id(requests[-1])] + 1])
