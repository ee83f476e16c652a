"""ConsumerGroupHeartbeat, versions 0-1: join a consumer group, take part in its rebalances, and leave it (KIP-848).

The broker assigns the partitions. The answer to a heartbeat tells the member which partitions it has now.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when all changes of the group are committed."""
    assert isinstance(request.body, ConsumerGroupHeartbeatRequest)
    answer = broker.groups.heartbeats.heartbeat(peer, request)
    broker.groups.journal.reply([request.body.group_id], request.token, answer)
