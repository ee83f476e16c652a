"""ListConfigResources, versions 0-1: list the topics, groups and other resources that have configs (KIP-1142).

Version 0 lists only client metrics subscriptions.
"""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.core.configs.definitions import Resource
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.list_config_resources import (
    ConfigResource,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> ListConfigResourcesResponse:  # noqa: ARG001  # every handler is called alike
    """List the resources of the requested types."""
    body = request.body
    assert isinstance(body, ListConfigResourcesRequest)
    asked = dict.fromkeys(body.resource_types) if request.version >= 1 else {int(Resource.CLIENT_METRICS): None}
    kinds = list(Resource)
    if any(kind not in kinds for kind in asked):
        return ListConfigResourcesResponse(0, ErrorCode.UNSUPPORTED_VERSION)
    wanted = [kind for kind in kinds if not asked or kind in asked]
    found = [ConfigResource(name, kind) for kind in wanted for name in _names(broker, kind)]
    return ListConfigResourcesResponse(0, ErrorCode.NONE, found)


def _names(broker: Services, kind: Resource) -> Iterator[str]:
    if kind is Resource.TOPIC:
        yield from broker.image.topics
    elif kind in {Resource.BROKER, Resource.BROKER_LOGGER}:
        yield from map(str, sorted(broker.image.brokers))
    else:
        yield from (name for (set_on, name) in broker.image.configs if set_on == kind)
