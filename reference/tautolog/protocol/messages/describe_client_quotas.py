"""DescribeClientQuotas: generated from `protocol/schemas/describe_client_quotas.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ComponentData(Message):
    """Part of DescribeClientQuotasRequest."""

    entity_type: str = ""
    match_type: int = 0
    match: str | None = ""


class DescribeClientQuotasRequest(Message):
    """Key 48, versions 0-1."""

    components: list[ComponentData] = NEW
    strict: bool = False


class EntityData(Message):
    """Part of DescribeClientQuotasResponse."""

    entity_type: str = ""
    entity_name: str | None = ""


class ValueData(Message):
    """Part of DescribeClientQuotasResponse."""

    key: str = ""
    value: float = 0.0


class EntryData(Message):
    """Part of DescribeClientQuotasResponse."""

    entity: list[EntityData] = NEW
    values: list[ValueData] = NEW


class DescribeClientQuotasResponse(Message):
    """Key 48, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
    entries: list[EntryData] | None = NEW
