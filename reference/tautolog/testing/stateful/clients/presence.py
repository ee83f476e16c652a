"""Tells the model for how long a consumer is certainly in its group (`model/generations.py`)."""

from __future__ import annotations

from typing import Any, Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.clients.link import Failure, Outcome
from tautolog.testing.stateful.brokers.transport import Transport
from tautolog.testing.stateful.model import Model

_OF_MEMBERS: Final = (keys.SYNC_GROUP, keys.HEARTBEAT, keys.CONSUMER_GROUP_HEARTBEAT)
_REMOVED: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.FENCED_INSTANCE_ID)
_HEARTBEATS_IN_A_SESSION: Final = 3
"""The consumer protocol does not tell a member its session timeout. Kafka advises at least so many heartbeat intervals."""


class Presence:
    """Follows the requests of the member that has started at the moment `member`."""

    def __init__(self, model: Model, group: str, member: int, session_ms: int) -> None:
        self._groups, self._group = model.groups, group
        self._member, self._session_ms = member, session_ms
        self._to_current_coordinator: Request | None = None
        """The last request that cannot have gone to a stale coordinator."""

    def sending(self, request: Request, transport: Transport) -> None:
        """A request to leave may take effect at once, with or without a response."""
        if request.key in _OF_MEMBERS and transport.agrees_on_coordinators():
            self._to_current_coordinator = request
        body: Any = request.body
        if request.key == keys.LEAVE_GROUP or (request.key == keys.CONSUMER_GROUP_HEARTBEAT and body.member_epoch < 0):
            self._groups.left(self._group, self._member)

    def responded(self, request: Request, outcome: Outcome, sent_ms: int) -> None:
        """A request that was sent at `sent_ms` has ended."""
        if request.key not in _OF_MEMBERS or isinstance(outcome, Failure):
            return
        response: Any = outcome
        if response.error_code in _REMOVED or getattr(request.body, "member_epoch", 0) < 0:
            self._groups.left(self._group, self._member)
        elif not response.error_code:
            session_ms = self._session_ms
            if request.key == keys.CONSUMER_GROUP_HEARTBEAT:
                session_ms = min(session_ms, _HEARTBEATS_IN_A_SESSION * response.heartbeat_interval_ms)
            is_current = request is self._to_current_coordinator
            self._groups.session_renewed(self._group, self._member, sent_ms, session_ms, is_current=is_current)
