"""AlterConfigs, versions 0-2: replace all configs of a resource.

Configs that the request does not name get their default. Use IncrementalAlterConfigs instead (KIP-339).
"""

from __future__ import annotations

from collections import Counter
from typing import cast

from tautolog.core.api.incremental_alter_configs import TWICE, tried
from tautolog.core.controller import config_changes
from tautolog.core.controller.creation import Refusal
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> AlterConfigsResponse | None:
    """Try the security configs of this broker, and let the active controller replace the configs of each resource."""
    body = request.body
    assert isinstance(body, AlterConfigsRequest)
    if peer.forwarder is not None:
        responses = [_replace(broker, resource, validate_only=body.validate_only) for resource in body.resources]
        broker.controller.answer(request.token, AlterConfigsResponse(0, responses))
        return None
    counts = Counter((resource.resource_type, resource.resource_name) for resource in body.resources)
    refusals = [
        TWICE if counts[resource.resource_type, resource.resource_name] > 1 else _try(broker, resource)
        for resource in body.resources
    ]
    pairs = list(zip(body.resources, refusals, strict=True))

    def merge(answer: Message) -> AlterConfigsResponse:
        changed = iter(cast("AlterConfigsResponse", answer).responses)
        return AlterConfigsResponse(0, [_answer(one, refusal) if refusal else next(changed) for one, refusal in pairs])

    others = [resource for resource, refusal in pairs if refusal is None]
    if not others:
        return merge(AlterConfigsResponse(0, []))
    broker.forward(peer, request, AlterConfigsRequest(others, body.validate_only), merge)
    return None


def _try(broker: Services, resource: AlterConfigsResource) -> Refusal | None:
    kind, name = resource.resource_type, resource.resource_name
    now = config_changes.set_on(broker.image, kind, name)
    changes = config_changes.replaced(now, [(config.name, config.value) for config in resource.configs])
    # The request must repeat each value that is to stay, so a repeated value is no change.
    return tried(broker, kind, name, [change for change in changes if now.get(change.name) != change.value])


def _replace(broker: Services, resource: AlterConfigsResource, *, validate_only: bool) -> AlterConfigsResourceResponse:
    kind, name = resource.resource_type, resource.resource_name
    now = config_changes.set_on(broker.controller.image, kind, name)
    changes = config_changes.replaced(now, [(config.name, config.value) for config in resource.configs])
    return _answer(resource, broker.controller.alter_configs(kind, name, changes, validate_only=validate_only))


def _answer(resource: AlterConfigsResource, refusal: Refusal | None) -> AlterConfigsResourceResponse:
    error, text = refusal or (ErrorCode.NONE, None)
    return AlterConfigsResourceResponse(error, text, resource.resource_type, resource.resource_name)
