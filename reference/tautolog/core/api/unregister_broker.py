"""UnregisterBroker, version 0: remove a broker that will not come back from the cluster."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Unregister the broker. Its partitions get other leaders first."""
    assert isinstance(request.body, UnregisterBrokerRequest)
    error = broker.brokers.unregister(request.body.broker_id)
    text = f"Broker ID {request.body.broker_id} is not currently registered." if error else ""
    broker.controller.answer(request.token, UnregisterBrokerResponse(0, error, text))
