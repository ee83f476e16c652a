"""An answer that is sent when all of its parts are complete, or after a timeout."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

from tautolog.core.runtime.node import Request
from tautolog.core.services import Services
from tautolog.protocol.messages._base import Message

Part = TypeVar("Part")


class Pending(Generic[Part]):
    """Sends `response` when all `parts` are complete. After `timeout_ms`, `late` marks each missing part, and it is sent anyway."""

    def __init__(
        self,
        broker: Services,
        request: Request,
        response: Message,
        parts: Sequence[Part],
        *,
        timeout_ms: int,
        late: Callable[[Part], None],
    ) -> None:
        self._broker = broker
        self._token = request.token
        self._response = response
        self._missing = {id(part): part for part in parts}
        self._mark_late = late
        self._timer = broker.after(max(timeout_ms, 0), self._late)

    def done(self, part: Part) -> None:
        """Mark a part as complete. Further calls for the same part have no effect."""
        if self._missing.pop(id(part), None) is not None and not self._missing:
            self._timer.cancel()
            self._broker.reply(self._token, self._response)

    def _late(self) -> None:
        for part in self._missing.values():
            self._mark_late(part)
        self._missing.clear()
        self._broker.reply(self._token, self._response)
