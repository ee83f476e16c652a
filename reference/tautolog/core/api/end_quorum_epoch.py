"""EndQuorumEpoch, versions 0-1: the leader of the metadata quorum is about to stop."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.end_quorum_epoch import EndQuorumEpochRequest, EndQuorumEpochResponse


def handle(broker: Services, peer: Peer, request: Request) -> EndQuorumEpochResponse:  # noqa: ARG001  # every handler is called alike
    """Prepare for an election."""
    assert isinstance(request.body, EndQuorumEpochRequest)
    return broker.quorum.end_quorum_epoch(request.body)
