"""Fetch, versions 4-18: read records from partitions.

Fetch sessions (KIP-227) work from version 7, detection of truncated logs (KIP-595) from version 12, and topic ids from version 13.

An answer has only whole batches. The first batch is in the answer even if it is larger than the limit (KIP-74). A negative limit counts as 0;
Kafka answers UNKNOWN_SERVER_ERROR.
"""

from __future__ import annotations

from tautolog.core.api._sliced import in_slices
from tautolog.core.repair import copies
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse


def handle(broker: Services, peer: Peer, request: Request) -> FetchResponse | None:
    """Answer now if there are enough records, or later."""
    body = request.body
    assert isinstance(body, FetchRequest)
    if peer.listener == CONTROLLERS:
        if body.topics and body.topics[0].topic_id == METADATA_TOPIC_ID:
            return broker.quorum.fetch(body, request.token)
        if body.replica_state.replica_id == copies.REPLICA_ID:
            in_slices(broker, peer, "a copy for a repair", broker.repairs.answering(body, request.token))
            return None
        return broker.replicas.replication.fetch(body, request.token)
    broker.fetches.take(peer, request, body)
    return None
