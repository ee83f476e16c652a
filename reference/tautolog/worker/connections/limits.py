"""Asks a broker whether a request was too large. `client/managed.py` has the limits, and what a writer does then."""

from __future__ import annotations

import asyncio

from aiokafka.errors import KafkaError

from tautolog.client.managed import SMALL_BYTES
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.refusals import NoAnswerError

TOO_LARGE = "if the request is above the broker's limit, raise socket.request.max.bytes, or set max_request_size"


def loop_time() -> float:
    """The clock for the limits of a writer that is made before its event loop runs."""
    return asyncio.get_running_loop().time()


async def may_be_too_large(cluster: KnownCluster, node: int, size: int, error: KafkaError) -> bool:
    """Whether the broker may have closed the connection because a request of this size is above its limit.

    A broker gives no reason for that, but it then responds to a small request at once.
    """
    was_closed = isinstance(error, NoAnswerError) and isinstance(error.__cause__, EOFError | ConnectionError)
    if size <= SMALL_BYTES or not was_closed:
        return False
    try:
        await cluster.refresh(node)
    except KafkaError:
        return False
    return True
