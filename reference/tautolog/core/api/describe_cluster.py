"""DescribeCluster, versions 0-2: show the id, the controller and the brokers of the cluster (KIP-700).

The listener for nodes shows the voters and the active controller instead (KIP-919). `--bootstrap-controller` of Kafka's tools needs this.
"""

from __future__ import annotations

from tautolog.core.api._nodes import controller_id, nodes
from tautolog.core.api.metadata import CLUSTER_OPERATIONS, NOT_ASKED
from tautolog.core.quorum.discovery import CONTROLLER_ENDPOINTS
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)

BROKERS = 1
_TYPES = {BROKERS: "BROKER", CONTROLLER_ENDPOINTS: "CONTROLLER"}


def handle(broker: Services, peer: Peer, request: Request) -> DescribeClusterResponse:
    """Answer with the cluster's id, its controller and its brokers."""
    body = request.body
    assert isinstance(body, DescribeClusterRequest)
    wanted = body.endpoint_type if request.version >= 1 else BROKERS
    own = CONTROLLER_ENDPOINTS if peer.listener == CONTROLLERS else BROKERS
    if wanted not in _TYPES:
        text = f"Unsupported endpoint type {wanted}"
        return DescribeClusterResponse(0, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, text)
    if wanted != own:
        text = f"The request was sent to an endpoint of type {_TYPES[own]}, but we wanted an endpoint of type {_TYPES[wanted]}"
        error = ErrorCode.MISMATCHED_ENDPOINT_TYPE if request.version >= 1 else ErrorCode.INVALID_REQUEST
        return DescribeClusterResponse(0, error, text)
    operations = CLUSTER_OPERATIONS if body.include_cluster_authorized_operations else NOT_ASKED
    if own == CONTROLLER_ENDPOINTS:
        quorum = broker.quorum
        leader_id = quorum.leader_id if quorum.leader_id in quorum.voters else -1
        return DescribeClusterResponse(0, 0, None, own, broker.cluster_id, leader_id, _voters(broker), operations)
    brokers = [DescribeClusterBroker(*node) for node in nodes(broker, peer.listener, lambda node: not node.fenced)]
    if body.include_fenced_brokers:
        brokers += [
            DescribeClusterBroker(*node, is_fenced=True)
            for node in nodes(broker, peer.listener, lambda node: node.fenced)
        ]
    return DescribeClusterResponse(
        endpoint_type=BROKERS,
        cluster_id=broker.cluster_id,
        controller_id=controller_id(broker),
        brokers=brokers,
        cluster_authorized_operations=operations,
    )


def _voters(broker: Services) -> list[DescribeClusterBroker]:
    """The voters with the addresses that this node uses. Those in the log may be from before a move."""
    quorum = broker.quorum
    addresses = {
        node_id: broker.node_endpoint if node_id == broker.node_id else quorum.address(node_id)
        for node_id in quorum.voters.ids
    }
    return [DescribeClusterBroker(node_id, *address) for node_id, address in addresses.items() if address]
