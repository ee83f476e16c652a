"""AlterPartition, versions 2-3: the leader of a partition proposes another in-sync set."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.alter_partition import AlterPartitionRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Change the in-sync replicas, or answer with an error."""
    assert isinstance(request.body, AlterPartitionRequest)
    broker.controller.answer(request.token, broker.partitions.alter(request.body))
