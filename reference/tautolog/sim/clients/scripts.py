"""A client that runs a script: a generator that yields requests and pauses, and receives the outcome of each request.

A script sends each request in the version and to the broker that it chooses. Nothing is repeated for it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, NamedTuple, TypeAlias, TypeVar

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.sim.clients.link import ClientNode, Destination, Outcome


class Ask(NamedTuple):
    """A request. With a `client_id`, it has a connection of its own, which is closed afterwards.

    With `then`, the script goes on at once, and `then` gets the outcome. Such a request uses a connection on which no other one waits,
    unless it is `pipelined`: all of those share a connection.
    """

    to: Destination
    body: Message
    version: int
    client_id: str | None = None
    then: Callable[[Outcome], None] | None = None
    pipelined: bool = False


T = TypeVar("T")
Script: TypeAlias = Generator[Ask | int, Any, T]
"""Yields an `Ask`, and receives its answer or a `Failure`. Or it yields a pause in milliseconds."""


def key_of(request: type[Message]) -> int:
    """The API key of a class of requests."""
    return int(getattr(api_keys, request.__module__.rpartition(".")[2].upper()))


class ScriptClient(ClientNode):
    """Runs a script from its start."""

    def __init__(self, chance: Chance, script: Script[None], *, client_id: str, request_timeout_ms: int) -> None:
        super().__init__(chance, client_id=client_id, request_timeout_ms=request_timeout_ms, speaks=api_keys.VERSIONS)
        self.done = False
        self._script = script
        self._own_id = client_id
        self._busy_lanes: list[int] = []

    @property
    def client(self) -> ScriptClient:
        """This node is both the application and its client."""
        return self

    def _begin(self) -> None:
        self._resume(None)

    def run(self, now: Instant, script: Script[None]) -> None:
        """Run another script on the same connections. The last one must be `done`."""
        self.now, self._script, self.done = now, script, False
        self._resume(None)

    def _resume(self, outcome: Outcome | None) -> None:
        try:
            wish = self._script.send(outcome)
        except StopIteration:
            self.done = True
            return
        if isinstance(wish, int):
            self.after(wish, lambda: self._resume(None))
        elif wish.then is None:
            self._ask(wish)
        else:
            self._post(wish, wish.then)
            self._resume(None)

    def _post(self, ask: Ask, then: Callable[[Outcome], None]) -> None:
        lane = next(number for number in range(len(self._busy_lanes) + 1) if number not in self._busy_lanes)
        self._busy_lanes.append(lane)

        def finish(outcome: Outcome) -> None:
            self._busy_lanes.remove(lane)
            then(outcome)

        self.client_id = self._own_id
        to = ask.to._replace(lane="pipelined" if ask.pipelined else f"posted-{lane}")
        self.call(to, key_of(type(ask.body)), lambda _: ask.body, finish, highest=ask.version)

    def _ask(self, ask: Ask) -> None:
        to = ask.to if ask.client_id is None else ask.to._replace(lane="once")

        def finish(outcome: Outcome) -> None:
            if ask.client_id is not None:
                self.hang_up(to)
            self._resume(outcome)

        self.client_id = ask.client_id or self._own_id
        self.call(to, key_of(type(ask.body)), lambda _: ask.body, finish, highest=ask.version)
