"""StreamsGroupHeartbeat, versions 0-1: join the group of a Kafka Streams application, get tasks, and leave it (KIP-1071).

The broker creates the internal topics of the application, and assigns active and standby tasks. From version 1 it can ask for the
description of the topology, and reports missing client tags.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when all changes of the group are committed."""
    assert isinstance(request.body, StreamsGroupHeartbeatRequest)
    answer = broker.groups.streams_heartbeats.heartbeat(peer, request)
    broker.groups.journal.reply([request.body.group_id], request.token, answer)
