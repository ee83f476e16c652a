"""Timers for the work that goes on during all calls of a `Cluster`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.sim.clients.link import ClientNode
from tautolog.testing.stateful.clients.base import Surroundings

_NAME: Final = "@clock"


class BackgroundClock:
    """A client without connections. So its timers run whenever clients run, also while a real broker stops or starts."""

    def __init__(self, around: Surroundings) -> None:
        self._node = ClientNode(around.choices.stream(_NAME), client_id=_NAME)
        self._host = around.transport.start_client(_NAME, self._node)

    def after(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Call `action` later. It must not wait."""
        self._host.act(lambda now: self._node.timers.at(now.monotonic_ms + delay_ms, action))
