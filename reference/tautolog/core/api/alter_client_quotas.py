"""AlterClientQuotas, versions 0-1: set or remove quotas of users, client ids and addresses (KIP-546).

The quota `controller_mutation_rate` is not supported, and is refused with INVALID_REQUEST.
"""

from __future__ import annotations

from collections import Counter

from tautolog.core.controller.creation import Refusal
from tautolog.core.controller.quota_changes import quota_records
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    AlterClientQuotasResponseEntityData,
    AlterClientQuotasResponseEntryData,
)
from tautolog.core.metadata.records import QuotaPart
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services

KEY = 49
VERSIONS = (0, 1)

TWICE = Refusal(ErrorCode.INVALID_REQUEST, "The request has this entity twice.")


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Change the quotas of each entity, or answer with an error for it."""
    body = request.body
    assert isinstance(body, AlterClientQuotasRequest)
    entities = [
        tuple(sorted((QuotaPart(part.entity_type, part.entity_name) for part in entry.entity), key=lambda one: one[0]))
        for entry in body.entries
    ]
    counts = Counter(entities)
    results: dict[object, AlterClientQuotasResponseEntryData] = {}
    for entity, entry in zip(entities, body.entries, strict=True):
        records = quota_records(entity, entry.ops) if counts[entity] == 1 else TWICE
        refusal = records if isinstance(records, Refusal) else None
        if not isinstance(records, Refusal) and not body.validate_only:
            refusal = broker.controller.write(records)
        error, text = refusal or (ErrorCode.NONE, None)
        parts = [AlterClientQuotasResponseEntityData(*part) for part in entity]
        results[entity] = AlterClientQuotasResponseEntryData(error, text, parts)
    broker.controller.answer(request.token, AlterClientQuotasResponse(0, list(results.values())))
