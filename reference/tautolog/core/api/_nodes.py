"""Functions for the lists of nodes in several answers."""

from __future__ import annotations

from collections.abc import Callable

from tautolog.core.metadata.image import PartitionImage, RegisteredBroker
from tautolog.core.services import Services

Node = tuple[int, str, int, str | None]
"""Id, host, port and rack, in the order of the fields in the messages."""


def nodes(broker: Services, listener: str, chosen: Callable[[RegisteredBroker], bool]) -> list[Node]:
    """The brokers for which `chosen` returns True, with their address for this listener."""
    found: list[Node] = []
    for node in sorted(broker.image.brokers.values(), key=lambda node: node.node_id):
        address = node.endpoint(listener)
        if address is not None and chosen(node):
            found.append((node.node_id, *address, node.rack))
    return found


def controller_id(broker: Services) -> int:
    """The active controller if it is also a broker, else any broker, because all brokers forward requests to the controller."""
    active = [node.node_id for node in broker.image.brokers.values() if not node.fenced]
    leader = broker.quorum.leader_id
    return leader if leader in active else min(active, default=-1)


def offline(broker: Services, state: PartitionImage) -> list[int]:
    """The replicas of a partition whose brokers are fenced or not registered."""
    brokers = broker.image.brokers
    return [node for node in state.replicas if node not in brokers or brokers[node].fenced]
