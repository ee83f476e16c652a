"""ShareAcknowledge, versions 1-2: a member accepts, releases or rejects records, or renews their locks (KIP-932)."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.share_acknowledge import ShareAcknowledgeRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when the acknowledgements are stored."""
    body = request.body
    assert isinstance(body, ShareAcknowledgeRequest)
    broker.share_fetches.acknowledge(request, body, peer.listener)
