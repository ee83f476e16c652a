"""StreamsGroupTopologyDescriptionUpdate, version 0: send the processors of a topology, so that StreamsGroupDescribe can show them (KIP-1331).

As in Kafka, the answer is UNSUPPORTED_VERSION unless `group.streams.topology.description.plugin.class` is set. The coordinator keeps the
description in its memory. A new coordinator asks a member for it again.
"""

from __future__ import annotations

from tautolog.core.groups.heartbeat_steps import Refused
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.streams_group_topology_description_update import (
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> StreamsGroupTopologyDescriptionUpdateResponse:  # noqa: ARG001  # every handler is called alike
    """Keep the description if it comes from a member with the current topology."""
    assert isinstance(request.body, StreamsGroupTopologyDescriptionUpdateRequest)
    try:
        broker.groups.streams_heartbeats.keep_description(request.body)
    except Refused as refused:
        return StreamsGroupTopologyDescriptionUpdateResponse(0, refused.error, refused.text)
    return StreamsGroupTopologyDescriptionUpdateResponse()
