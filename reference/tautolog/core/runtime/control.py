"""Names the traffic that keeps a cluster together: votes, fetches of the metadata log, and heartbeats.

If such a message waits behind records, a slow disk or one large request looks like a dead node. So these messages have their own
connections, and never wait for a sync of data (`net/server/syncs.py`). Other nodes also have their own file
descriptors (`net/descriptors.py`).

Forwarded requests have a connection of their own, too. A call fails only when no byte has moved for its timeout.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.fetch import FetchRequest

VOTES: Final = "quorum"
METADATA_FETCHES: Final = "quorum-fetch"
METADATA_READS: Final = "quorum-read"
HEARTBEATS: Final = "heartbeat"
COMPARISONS: Final = "comparison"

METADATA_TOPIC_ID: Final = bytes(15) + b"\x01"
"""The metadata log's topic id, in every cluster."""

_KEYS: Final = frozenset(
    {
        api_keys.API_VERSIONS,
        api_keys.VOTE,
        api_keys.BEGIN_QUORUM_EPOCH,
        api_keys.END_QUORUM_EPOCH,
        api_keys.FETCH_SNAPSHOT,
        api_keys.BROKER_REGISTRATION,
        api_keys.BROKER_HEARTBEAT,
    }
)
"""ApiVersions is among them, because it opens each connection."""


def is_control(request: Request) -> bool:
    """Whether the request of another node is part of this traffic."""
    body = request.body
    if type(body) is FetchRequest:
        return bool(body.topics) and body.topics[0].topic_id == METADATA_TOPIC_ID
    return request.key in _KEYS
