"""DescribeClientQuotas, versions 0-1: list the quotas of users and client ids that match a filter (KIP-546)."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum

from tautolog.core.metadata.image import Entity
from tautolog.core.quotas import CLIENT_ID, IP, USER
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_client_quotas import (
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    ValueData,
)


class Match(IntEnum):
    """How a filter selects entities, with Kafka's numbers."""

    EXACT = 0
    DEFAULT = 1
    ANY = 2


def handle(broker: Services, peer: Peer, request: Request) -> DescribeClientQuotasResponse:  # noqa: ARG001  # every handler is called alike
    """List the entities that have all parts of the filter, and with `strict` no others."""
    body = request.body
    assert isinstance(body, DescribeClientQuotasRequest)
    refusal = _refusal(body.components)
    if refusal is not None:
        return DescribeClientQuotasResponse(0, *refusal, None)
    entries = [
        EntryData([EntityData(*part) for part in entity], [ValueData(key, value) for key, value in quotas.items()])
        for entity, quotas in broker.image.quotas.items()
        if all(_matches(entity, one) for one in body.components)
        and (not body.strict or len(entity) == len(body.components))
    ]
    return DescribeClientQuotasResponse(0, ErrorCode.NONE, None, entries)


def _refusal(components: Sequence[ComponentData]) -> tuple[ErrorCode, str] | None:
    kinds = [one.entity_type for one in components]
    for one in components:
        if not one.entity_type or kinds.count(one.entity_type) > 1:
            return ErrorCode.INVALID_REQUEST, "Each part of the filter needs its own type."
        if one.entity_type not in {USER, CLIENT_ID, IP}:
            return (
                ErrorCode.UNSUPPORTED_VERSION,
                f"Quotas belong to a {USER}, a {CLIENT_ID} or an {IP}, not to {one.entity_type!r}.",
            )
        if one.match_type not in Match.__members__.values() or (one.match is None) == (one.match_type == Match.EXACT):
            return (
                ErrorCode.INVALID_REQUEST,
                f"The filter for {one.entity_type} is wrong: only an exact match has a name.",
            )
    return None


def _matches(entity: Entity, component: ComponentData) -> bool:
    return any(
        part.entity_type == component.entity_type
        and (component.match_type == Match.ANY or part.entity_name == component.match)
        for part in entity
    )
