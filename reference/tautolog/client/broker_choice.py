"""Lets kafka-python choose a broker that responds, for the requests that any broker can serve.

Without an idle connection it picks a random broker, and waits at least 10 seconds if that one is silent.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

from tautolog.client.errors import Failed

VALID_SECONDS: Final = 5.0
"""How long a broker that has responded is chosen without another probe."""

Address = tuple[str, int]


def choosing_client(
    default: Callable[..., Any], first_to_answer: Callable[[Sequence[Address]], Address], **configs: Any
) -> Any:
    """The config `kafka_client`. kafka-python has no upper bound here, so a version with other internals keeps its own choice."""
    client = default(**configs)
    manager: Any = getattr(client, "_manager", None)
    if not (
        hasattr(manager, "least_loaded_node") and hasattr(manager, "connection_delay") and hasattr(client, "connected")
    ):
        return client
    least_loaded_node = manager.least_loaded_node
    responder, valid_until = None, -math.inf

    def choose() -> Any:
        nonlocal responder, valid_until
        chosen = least_loaded_node()
        if chosen is None or client.connected(chosen):
            return chosen
        brokers = sorted(manager.cluster.brokers(), key=lambda broker: broker.node_id != chosen)
        nodes = {
            (broker.host, broker.port): broker.node_id
            for broker in brokers
            if not manager.connection_delay(broker.node_id)
        }
        if len(nodes) > 1 and time.monotonic() >= valid_until:
            try:
                responder, valid_until = nodes[first_to_answer(list(nodes))], time.monotonic() + VALID_SECONDS
            except Failed:  # a probe blocks the library's thread, which must be free to time out and to close
                responder, valid_until = None, math.inf
        return responder if responder in nodes.values() else chosen

    manager.least_loaded_node = choose
    return client
