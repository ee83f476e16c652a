"""The second phase of an example: its script goes to the target, and each response is compared with the reference's."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Final, NamedTuple

import attrs

from tautolog.testing.conformance.compare import corruption
from tautolog.testing.conformance.compare.allowed import Allowed, Case, entry_for
from tautolog.testing.conformance.compare.differences import FieldDifference, Kind, differences
from tautolog.testing.conformance.compare.epochs import Epochs
from tautolog.testing.conformance.compare.requests import FAILURE, Request, Values, errors_of, find
from tautolog.testing.conformance.compare.script import Script, ScriptedExchange
from tautolog.testing.conformance.compare.sides.client import SILENT, Client, Pending

_SLICE_SECONDS: Final = 0.25
_FIRST_POLL_SECONDS: Final = 0.002
_POLL_OF_KNOWN_SECONDS: Final = 0.03
_ARRIVAL_SECONDS: Final = 0.005
"""The time for a request that waits to arrive, before the one that may end its wait is sent."""
_REST_SECONDS: Final = 2
"""A barrier reads only some effects of a change. Kafka drops the offsets of a deleted topic later, for example."""
_REBALANCE_DELAY_SECONDS: Final = 6
"""By default, the first JoinGroup of a group waits 3 seconds, and once more if another member has come."""


class Pace(NamedTuple):
    """How much time the target gets, in seconds."""

    pause: float
    """After each change."""
    retries: float
    """For a transient error to end, or for a barrier to show a change."""
    response: float
    rests_after: Container[int | None] = ()
    """The exchanges after which it gets `_REST_SECONDS`. A rest after each change would hide stale reads."""


class Observation(NamedTuple):
    """A difference in the response to the exchange with this `index`."""

    exchange: int
    difference: FieldDifference
    allowed: Allowed | None


@attrs.define
class Played:
    """What the target has done with a script."""

    script: Script
    prefix: str
    began_ms: int
    responses: dict[int, Values] = attrs.field(factory=dict)
    """In their normal form, by the index of their exchange."""
    observations: list[Observation] = attrs.field(factory=list)
    sent: int = 0
    """The number of exchanges that have begun."""
    parted_by: Observation | None = None
    """The difference that has ended the example."""
    race: Observation | None = None
    """The difference that has ended an earlier try, and has not ended this one."""
    is_complete: bool = False
    """Whether the example has run to its end."""
    is_out_of_time: bool = False

    def first(self, name: str) -> Observation | None:
        """The first difference with this name that is not allowed. One that shows corruption goes before the others."""
        named = [seen for seen in self.observations if not seen.allowed and seen.difference.name == name]
        return max(named, key=lambda seen: seen.difference.is_corruption, default=None)


class Player:
    """Plays one script, or stops when `is_over` says so.

    A barrier hardly waits for a difference that is `known`, or that has outlasted an earlier barrier of this script.
    """

    def __init__(
        self, script: Script, client: Client, pace: Pace, known: Container[str], is_over: Callable[[], bool]
    ) -> None:
        self._exchanges = script.exchanges
        self._client = client
        self._pace = pace
        self._known = known
        self._lasting: set[str] = set()
        self._is_over = is_over
        self._epochs = Epochs()
        self._waiting: dict[int, Pending] = {}
        self.played = Played(script, client.symbols.prefix, client.brokers.wall_ms())

    def run(self) -> None:
        """Send the requests until the end, or until the sides are in different states."""
        for index, exchange in enumerate(self._exchanges):
            request = self._epochs.for_target(self._with_time_to_load(exchange))
            if request is None or self.played.parted_by is not None or self._is_over():
                break
            self._waiting[index] = self._client.send(request)
            self.played.sent += 1
            if exchange.ends_after != index:
                self._client.brokers.pause(_ARRIVAL_SECONDS + self._pace.pause)
            self._collect(index)
            if self._pace.pause and request.is_change:
                self._client.brokers.pause(self._pace.pause)
            if index in self._pace.rests_after and self.played.parted_by is None:
                self._client.brokers.pause(_REST_SECONDS)
        self.played.is_out_of_time = self._is_over()
        has_sent_all = self.played.sent == len(self._exchanges)
        self.played.is_complete = has_sent_all and self.played.parted_by is None and not self.played.is_out_of_time

    def _with_time_to_load(self, exchange: ScriptedExchange) -> Request:
        """A ShareFetch must not end while the broker loads a state. It returns early with records, so this is cheap."""
        request = exchange.request
        if request.api != "share_fetch" or not request.values["max_wait_ms"]:
            return request
        has_records = any(find(exchange.expected, "acquired_records"))
        seconds = self._pace.response / 2 if has_records else 10 * self._pace.pause
        wait_ms = request.values["max_wait_ms"] + round(1000 * seconds)
        return attrs.evolve(request, values=request.values | {"max_wait_ms": wait_ms})

    def _collect(self, last: int) -> None:
        """Take each response that the reference had by now, and each that has come too early."""
        ended: dict[int, Values] = {}
        for index in sorted(self._waiting, reverse=True):
            exchange = self._exchanges[index]
            if exchange.ends_after != last:
                raw = self._client.receive(self._waiting[index], 0)
            elif index == last or not self._has_parted(last, ended):
                raw = self._await(exchange, self._waiting[index])
            else:
                continue  # its response would only repeat that difference, perhaps after a long wait
            if raw is not None:
                ended[index] = raw
                del self._waiting[index]
        if self._is_over():
            return
        for index, raw in ended.items():
            self._client.learn(self._exchanges[index].request, raw)
        for index, raw in ended.items():
            request = self._exchanges[index].request
            if request.purpose != "setup":
                self._compare(index, raw, last)
            elif request.api == "init_producer_id":
                self._epochs.for_reference(request, self._client.normal(request, raw), self._exchanges[index].expected)
            elif request.api == "incremental_alter_configs" and set(find(raw, "error_code")) == {0}:
                self._await_config(request)

    def _await_config(self, change: Request) -> None:
        if versions := self.played.script.offer.versions.get("describe_configs"):
            self._client.await_config(change.values["resources"][0], versions[-1], self._pace.retries)
        else:
            self._client.brokers.pause(_ARRIVAL_SECONDS + self._pace.pause)

    def _has_parted(self, last: int, ended: dict[int, Values]) -> bool:
        exchange = self._exchanges[last]
        if last not in ended or exchange.expected is None:
            return last in ended
        actual = self._client.normal(exchange.request, ended[last])
        has_failed_alone = FAILURE in actual and FAILURE not in exchange.expected
        return has_failed_alone or bool(errors_of(actual)) != bool(errors_of(exchange.expected))

    def _await(self, exchange: ScriptedExchange, pending: Pending) -> Values:
        seconds = self._pace.response
        if exchange.request.api == "join_group":
            seconds += _REBALANCE_DELAY_SECONDS
        for _ in range(round(seconds / _SLICE_SECONDS)):
            if (raw := self._client.receive(pending, _SLICE_SECONDS)) is not None:
                return self._client.settle(pending, raw, self._pace.retries, errors_of(exchange.expected))
            if self._is_over():
                break
        return {FAILURE: SILENT}

    def _compare(self, index: int, raw: Values, last: int) -> None:
        exchange = self._exchanges[index]
        request = exchange.request
        observations = self._observe(index, raw, last)
        waited = 0.0
        while request.purpose == "barrier" and waited < self._time_to_poll(observations) and not self._is_over():
            self._client.brokers.pause(seconds := max(_FIRST_POLL_SECONDS, waited / 2))
            waited += seconds
            raw = self._client.ask(request, self._pace.response, errors_of(exchange.expected))
            self._client.learn(request, raw)
            observations = self._observe(index, raw, last)
        if self._is_over():
            return
        self.played.observations += observations
        for seen in observations:
            if request.purpose == "barrier" and waited >= self._pace.retries:
                self._lasting.add(seen.difference.name)
            if seen.difference.parts_states or (seen.allowed is not None and seen.allowed.ends_example):
                self.played.parted_by = self.played.parted_by or seen

    def _time_to_poll(self, observations: list[Observation]) -> float:
        names = [
            seen.difference.name for seen in observations if seen.difference.kind != Kind.MINOR and not seen.allowed
        ]
        if not names or any(seen.difference.kind == Kind.NO_RESPONSE for seen in observations):
            return 0
        if all(name in self._known or name in self._lasting for name in names):
            return _POLL_OF_KNOWN_SECONDS
        return self._pace.retries

    def _observe(self, index: int, raw: Values, last: int) -> list[Observation]:
        exchange = self._exchanges[index]
        expected = exchange.expected if exchange.ends_after == last else None
        actual = self._epochs.for_reference(exchange.request, self._client.normal(exchange.request, raw), expected)
        self.played.responses[index] = actual
        history = self._exchanges[: last + 1]
        context = (history, self._client.layout.may_deny, self.played.script.offer)
        sent = [other.request for other in history]
        observations = []
        for difference in corruption.marked(differences(exchange.request, expected, actual), actual, sent):
            case = Case(difference, expected or {}, actual, *context)
            observations.append(Observation(index, difference, None if difference.is_corruption else entry_for(case)))
        return observations
