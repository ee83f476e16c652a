"""Names the requests whose responses need not wait for a sync of the data.

With `--fsync always`, each other response waits for all earlier writes of its node, also on a slow or a stalled disk.
Produce and the Fetch of a consumer depend on their partitions (`tautolog.core.partition.produce.durable_end`).
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.control import is_control
from tautolog.core.runtime.node import Request
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.list_offsets import ListOffsetsRequest

_WITHOUT_RECORDS: Final = frozenset(
    {
        api_keys.API_VERSIONS,
        api_keys.METADATA,
        api_keys.FIND_COORDINATOR,
        api_keys.DESCRIBE_CLUSTER,
        api_keys.DESCRIBE_CONFIGS,
        api_keys.DESCRIBE_LOG_DIRS,
    }
)
_ANY_REPLICA: Final = -2


def needs_no_sync(request: Request) -> bool:
    """Whether a response guarantees nothing about records. These lead clients to brokers, and tools to a problem."""
    body = request.body
    return request.key in _WITHOUT_RECORDS or (type(body) is ListOffsetsRequest and body.replica_id == _ANY_REPLICA)


def node_needs_no_sync(request: Request) -> bool:
    """`needs_no_sync` for the request of another node. A follower gets records before its leader has synced them."""
    return request.key == api_keys.FETCH or is_control(request) or needs_no_sync(request)
