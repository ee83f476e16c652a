"""Vote, versions 0-2: votes and pre-votes (KIP-996) of the metadata quorum."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.vote import VoteRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Vote for the candidate, or refuse."""
    assert isinstance(request.body, VoteRequest)
    broker.quorum.vote(request.body, request.token)
