"""BrokerHeartbeat, versions 0-2: a broker is alive, and reports its offset in the metadata log."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Record the heartbeat. The answer says whether the broker is fenced, and whether it may stop."""
    assert isinstance(request.body, BrokerHeartbeatRequest)
    answer = broker.brokers.heartbeat(request.body, peer.connection)
    broker.controller.answer(request.token, answer)
