"""ShareGroupHeartbeat, version 1: join a share group, get partitions, and leave it (KIP-932).

The broker assigns the partitions. Several members can have the same partition.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when all changes of the group are committed."""
    assert isinstance(request.body, ShareGroupHeartbeatRequest)
    answer = broker.groups.share_heartbeats.heartbeat(peer, request)
    broker.groups.journal.reply([request.body.group_id], request.token, answer)
