"""BeginQuorumEpoch, versions 0-1: a new leader of the metadata quorum notifies a voter."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.begin_quorum_epoch import BeginQuorumEpochRequest, BeginQuorumEpochResponse


def handle(broker: Services, peer: Peer, request: Request) -> BeginQuorumEpochResponse:  # noqa: ARG001  # every handler is called alike
    """Follow the new leader."""
    assert isinstance(request.body, BeginQuorumEpochRequest)
    return broker.quorum.begin_quorum_epoch(request.body)
