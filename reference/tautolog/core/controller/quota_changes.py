"""Checks requests that change client quotas, and returns the records for them."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from tautolog.core.controller.creation import Refusal
from tautolog.core.metadata.acls import normal_address
from tautolog.core.metadata.image import Entity
from tautolog.core.metadata.records import ClientQuotaRecord, MetadataRecord, QuotaPart
from tautolog.core.quotas import CLIENT_ID, CONNECTIONS, CONSUMED, IP, MUTATIONS, PRODUCED, REQUESTS, USER
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_client_quotas import OpData

RELOAD_AFTER_EXCEPTION = Part.QUORUM

MAX_RATE: Final = 2**63
"""Java's `Long.MAX_VALUE` as a double. Clients send it for a quota without a limit."""
KEYS: Final = PRODUCED, CONSUMED, REQUESTS, CONNECTIONS, MUTATIONS


def quota_records(entity: Entity, changes: Sequence[OpData]) -> list[MetadataRecord] | Refusal:
    """Return the records for the changes of one entity."""
    problem = _entity_problem(entity) or next(filter(None, (_problem(entity, change) for change in changes)), None)
    if problem is None and len({change.key for change in changes}) < len(changes):
        problem = "The request changes one quota of this entity twice."
    if problem is not None:
        return Refusal(ErrorCode.INVALID_REQUEST, problem)
    if entity[0].entity_type == IP and entity[0].entity_name:
        entity = (QuotaPart(IP, normal_address(entity[0].entity_name)),)
    return [
        ClientQuotaRecord(list(entity), change.key, 0.0 if change.remove else change.value, change.remove)
        for change in changes
        if change.key in KEYS  # another key has no quota that could be removed
    ]


def _entity_problem(entity: Entity) -> str | None:
    if not entity:
        return "Name a user, a client id, or both."
    kinds = [part.entity_type for part in entity]
    if len(set(kinds)) < len(kinds):
        return "An entity has two parts of the same type."
    for kind, name in entity:
        if kind not in {USER, CLIENT_ID, IP}:
            return f"Quotas belong to a {USER}, a {CLIENT_ID} or an {IP}, not to {kind!r}."
        if kind == IP and (len(entity) > 1 or not (name is None or _is_address(name))):
            return f"An entity of the type {IP} has one IP address, and no other part."
        if name == "":
            return f"The {kind} is empty. Use null for the default."
    return None


def _is_address(name: str) -> bool:
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def _problem(entity: Entity, change: OpData) -> str | None:
    if change.remove:
        return None
    keys = [CONNECTIONS] if entity[0].entity_type == IP else [PRODUCED, CONSUMED, REQUESTS]
    if [part.entity_type for part in entity] == [
        USER
    ]:  # a forwarded request does not tell the controller its client id
        keys.append(MUTATIONS)
    if change.key not in keys:
        return f"Tautolog does not support the quota {change.key} for this entity. It supports {', '.join(keys)}."
    if not 0 < change.value <= MAX_RATE:
        return f"{change.key} must be a positive number up to 2^63, not {change.value:g}."
    if change.key not in {REQUESTS, MUTATIONS} and not change.value.is_integer():
        return f"{change.key} must be a whole number, not {change.value:g}."
    return None
