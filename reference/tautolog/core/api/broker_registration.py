"""BrokerRegistration, versions 0-4: a broker has started, and gets a broker epoch."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Register the broker. It is fenced until it has read the metadata log."""
    assert isinstance(request.body, BrokerRegistrationRequest)
    epoch = broker.brokers.register(request.body)
    refused = isinstance(epoch, ErrorCode)
    answer = BrokerRegistrationResponse(0, epoch if refused else 0, -1 if refused else epoch)
    broker.controller.answer(request.token, answer)
