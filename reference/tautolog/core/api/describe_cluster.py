"""DescribeCluster, versions 0-2: show the id, the controller and the brokers of the cluster (KIP-700).

Only a controller can show the endpoints of the controllers (KIP-919).
"""

from __future__ import annotations

from tautolog.core.api._nodes import controller_id, nodes
from tautolog.core.api.metadata import CLUSTER_OPERATIONS, NOT_ASKED
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services

BROKERS = 1
CONTROLLERS = 2


def handle(broker: Services, peer: Peer, request: Request) -> DescribeClusterResponse:
    """Answer with the cluster's id, its controller and its brokers."""
    body = request.body
    assert isinstance(body, DescribeClusterRequest)
    wanted = body.endpoint_type if request.version >= 1 else BROKERS
    if wanted == CONTROLLERS:
        text = "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER"
        return DescribeClusterResponse(0, ErrorCode.MISMATCHED_ENDPOINT_TYPE, text)
    if wanted != BROKERS:
        text = f"Unsupported endpoint type {wanted}"
        return DescribeClusterResponse(0, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, text)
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
        cluster_authorized_operations=CLUSTER_OPERATIONS if body.include_cluster_authorized_operations else NOT_ASKED,
    )
