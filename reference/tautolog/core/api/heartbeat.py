"""Heartbeat, versions 0-4: a member of a group is alive. The answer says whether it must join again."""

from __future__ import annotations

from typing import cast

from tautolog.core.coordinator.journal import FINAL
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse


def handle(broker: Services, peer: Peer, request: Request) -> HeartbeatResponse | None:  # noqa: ARG001  # every handler is called alike
    """Record the heartbeat. During a rebalance the answer is REBALANCE_IN_PROGRESS."""
    body = cast("HeartbeatRequest", request.body)
    answer = HeartbeatResponse(error_code=broker.groups.membership.heartbeat(body))
    if answer.error_code not in FINAL:
        return answer
    broker.groups.journal.reply([body.group_id], request.token, answer)
    return None
