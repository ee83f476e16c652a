"""AlterClientQuotas, versions 0-1: set or remove quotas of users, client ids and addresses (KIP-546).

The valid changes of a request are made together. More than 10,000 entities or changes are refused with POLICY_VIOLATION.

`controller_mutation_rate` (KIP-599) differs from Kafka in two points. Only a user can have it; for a client id it is refused with
INVALID_REQUEST. And old versions of CreateTopics, CreatePartitions and DeleteTopics get THROTTLING_QUOTA_EXCEEDED too. Kafka executes
them and delays their connection, which a client can avoid with a new one.
"""

from __future__ import annotations

from collections import Counter

from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.controller.quota_changes import quota_records
from tautolog.core.metadata.image import Entity
from tautolog.core.metadata.records import MetadataRecord, QuotaPart
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    AlterClientQuotasResponseEntityData,
    AlterClientQuotasResponseEntryData,
)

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
    if len(entities) > MAX_RECORDS or sum(len(entry.ops) for entry in body.entries) > MAX_RECORDS:
        outcomes: dict[Entity, list[MetadataRecord] | Refusal] = dict.fromkeys(entities, TOO_MANY_RECORDS)
    else:
        pairs = zip(entities, body.entries, strict=True)
        outcomes = {
            entity: quota_records(entity, entry.ops) if counts[entity] == 1 else TWICE for entity, entry in pairs
        }
    records = [record for outcome in outcomes.values() if not isinstance(outcome, Refusal) for record in outcome]
    failure = None if body.validate_only else broker.controller.write(records)
    results = []
    for entity, outcome in outcomes.items():
        error, text = outcome if isinstance(outcome, Refusal) else failure or (ErrorCode.NONE, None)
        parts = [AlterClientQuotasResponseEntityData(*part) for part in entity]
        results.append(AlterClientQuotasResponseEntryData(error, text, parts))
    broker.controller.answer(request.token, AlterClientQuotasResponse(0, results))
