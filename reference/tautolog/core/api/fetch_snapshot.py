"""FetchSnapshot, versions 0-1 (KIP-630): read a part of a metadata snapshot."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.fetch_snapshot import FetchSnapshotRequest, FetchSnapshotResponse


def handle(broker: Services, peer: Peer, request: Request) -> FetchSnapshotResponse:  # noqa: ARG001  # every handler is called alike
    """Answer with the requested bytes of the snapshot."""
    assert isinstance(request.body, FetchSnapshotRequest)
    return broker.quorum.fetch_snapshot(request.body)
