"""The first phase of an example: a new reference says what each response is, and when it comes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from typing import Final

import attrs

from tautolog.testing.conformance.compare import barriers
from tautolog.testing.conformance.compare.drawing import themes
from tautolog.testing.conformance.compare.drawing.choices import Choices, Chooser
from tautolog.testing.conformance.compare.drawing.draw import Draw, DrawnStep, ExampleState
from tautolog.testing.conformance.compare.drawing.filling import requests_of, situation_of
from tautolog.testing.conformance.compare.requests import Request, Values, coordinator_of, errors_of, role_of
from tautolog.testing.conformance.compare.sides.client import Client, Pending
from tautolog.testing.conformance.compare.sides.offer import Offer, layout_of, start_coordinators
from tautolog.testing.conformance.compare.sides.reference import Reference

_LONGEST_SECONDS: Final = {"share_fetch": 25, "consumer_group_heartbeat": 40, "share_group_heartbeat": 40, "": 100}
"""By the APIs of an example. It must end before the lock on a record, a session or a transaction times out."""
_RESPONSE_SECONDS: Final = 0.3
"""A request without a response after this time waits for another one."""
_SETTLING_SECONDS: Final = 0.04
_SHARE_STATE_SECONDS: Final = 0.6
"""The first join of a share group creates the topic of the share coordinators."""
_RETRY_SECONDS: Final = 1
_FIND_COORDINATOR: Final = 4
"""The reference starts its coordinators in this version, whatever the target offers."""
_REFERENCE: Final = threading.Lock()
"""The simulator was not made for threads, and one at a time loses nothing under Python's own lock."""


@attrs.define
class ScriptedExchange:
    """A request, and the reference's response in its normal form."""

    request: Request
    step: int
    """The index of the step that it belongs to."""
    expected: Values | None = None
    """None if the request still waits at the end."""
    ends_after: int | None = None
    """The index of the last request that was sent before the response came."""


@attrs.frozen
class Script:
    """An example. Its steps are drawn ones with their choices, or requests from a file."""

    offer: Offer
    steps: list[DrawnStep | Request]
    traits: Choices
    exchanges: list[ScriptedExchange]
    situations: list[Choices]
    """For each step, what had happened just before it."""

    def requests(self) -> list[Request]:
        """All that `rehearse` needs to write this script again, without the generator."""
        return [exchange.request for exchange in self.exchanges if exchange.request.purpose != "barrier"]

    @property
    def longest_seconds(self) -> int:
        """How long the target may take for it."""
        return min(_LONGEST_SECONDS.get(api, _LONGEST_SECONDS[""]) for api in ("", *(step.api for step in self.steps)))

    def last_barrier_before(self, index: int) -> int | None:
        """The index of the exchange that ends the last asynchronous change before the one with this index."""
        barriers = [number for number in range(index) if self.exchanges[number].request.purpose == "barrier"]
        return max(barriers, default=None)

    def until(self, index: int) -> Script:
        """The part up to the step that ends the request with this index."""
        exchange = self.exchanges[index]
        last = len(self.exchanges) - 1
        if exchange.ends_after is not None:  # this script may itself be a part, which ends before that
            last = min(last, exchange.ends_after)
        steps = self.exchanges[last].step + 1
        exchanges = [exchange for exchange in self.exchanges if exchange.step < steps]
        return Script(self.offer, self.steps[:steps], self.traits, exchanges, self.situations[:steps])


def draw(offer: Offer, chooser: Chooser) -> Script:
    """A new example."""
    with _REFERENCE:
        return _Rehearsal(ExampleState(offer, chooser, {})).run(themes.steps)


def rehearse(offer: Offer, steps: Iterable[DrawnStep | Request], traits: Choices | None = None) -> Script:
    """The example with these steps. One in a version that the target lacks is left out."""
    with _REFERENCE:
        return _Rehearsal(ExampleState(offer, None, traits or {})).run(lambda _: steps)


class _Rehearsal:
    def __init__(self, state: ExampleState) -> None:
        offer = state.offer
        self._state = state
        self._reference = Reference(offer.brokers, offer.settings, offer.prefix_length)
        self._client = Client(self._reference, layout_of(self._reference, offer.versions))
        self._script = Script(offer, [], state.traits, [], [])
        self._waiting: list[tuple[ScriptedExchange, Pending]] = []
        self._has_coordinators = False

    def run(self, steps: Callable[[ExampleState], Iterable[DrawnStep | Request]]) -> Script:
        end_ms = self._reference.now_ms + 1000 * min(_LONGEST_SECONDS.values())
        for step in steps(self._state):
            if self._can_take(step) and self._reference.now_ms < end_ms:
                self._take(step)
        return self._script

    def _can_take(self, step: DrawnStep | Request) -> bool:
        offer = self._state.offer
        versions = offer.versions.get(step.api, ())
        if isinstance(step, Request):
            return step.version in versions
        if any(exchange.request.client == step.client for exchange, _ in self._waiting):
            return False
        if offer.brokers > 1 and role_of(step.client) in {"session", "share"}:
            # A new topic of the same name may have the same leader on one side only.
            return not self._state.knowledge.has_deleted_topics and (bool(versions) or step.api == "again")
        return bool(versions) or step.api == "again"

    def _take(self, step: DrawnStep | Request) -> None:
        situation = {}
        if isinstance(step, Request):
            requests = [step]
        else:
            situation = situation_of(Draw(self._state, step, {}, None))
            requests, step = requests_of(self._state, step)
        if not requests:
            return
        self._script.steps.append(step)
        self._script.situations.append(situation)
        for request in requests:
            exchange = self._exchange(request)
            for barrier in barriers.after(request, exchange.expected, self._state.offer, self._state.knowledge):
                self._exchange(barrier)

    def _exchange(self, request: Request) -> ScriptedExchange:
        if not self._has_coordinators and _needs_coordinator(request):
            self._has_coordinators = True
            start_coordinators(self._client, _FIND_COORDINATOR, key_types=(0, 1))
        exchange = ScriptedExchange(request, len(self._script.steps) - 1)
        self._script.exchanges.append(exchange)
        pending = self._client.send(request)
        raw = self._client.receive(pending, _RESPONSE_SECONDS)
        ended = []
        if raw is None:
            self._waiting.append((exchange, pending))
            self._state.knowledge.actors[request.client].waiting = request
        else:
            ended.append((exchange, self._client.settle(pending, raw, _RETRY_SECONDS)))
        if request.api == "share_group_heartbeat" and request.values["member_epoch"] == 0:
            self._reference.pause(_SHARE_STATE_SECONDS)
        elif request.is_change:
            self._reference.pause(_SETTLING_SECONDS)
        for waiting in list(self._waiting):
            if (raw := self._client.receive(waiting[1], 0)) is not None:
                self._waiting.remove(waiting)
                ended.append((waiting[0], raw))
        for other, raw in ended:
            self._client.learn(other.request, raw)
        for other, raw in ended:
            other.expected = self._client.normal(other.request, raw)
            other.ends_after = len(self._script.exchanges) - 1
            self._state.knowledge.learn(other.request, other.expected)
        return exchange


def _needs_coordinator(request: Request) -> bool:
    """Many examples need none, and its start costs as much as dozens of requests."""
    return coordinator_of(request.api) is not None or request.api in {"init_producer_id", "find_coordinator"}


def outcome_of(response: Values | None) -> str:
    """A response in a few words."""
    if response is None:
        return "waits"
    return str(response.get("failure") or ", ".join(sorted(errors_of(response))) or "ok")
