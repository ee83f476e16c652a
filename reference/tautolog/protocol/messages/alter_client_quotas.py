"""AlterClientQuotas: generated from `protocol/schemas/alter_client_quotas.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AlterClientQuotasRequestEntityData(Message):
    """Part of AlterClientQuotasRequest."""

    entity_type: str = ""
    entity_name: str | None = ""


class OpData(Message):
    """Part of AlterClientQuotasRequest."""

    key: str = ""
    value: float = 0.0
    remove: bool = False


class AlterClientQuotasRequestEntryData(Message):
    """Part of AlterClientQuotasRequest."""

    entity: list[AlterClientQuotasRequestEntityData] = NEW
    ops: list[OpData] = NEW


class AlterClientQuotasRequest(Message):
    """Key 49, versions 0-1."""

    entries: list[AlterClientQuotasRequestEntryData] = NEW
    validate_only: bool = False


class AlterClientQuotasResponseEntityData(Message):
    """Part of AlterClientQuotasResponse."""

    entity_type: str = ""
    entity_name: str | None = ""


class AlterClientQuotasResponseEntryData(Message):
    """Part of AlterClientQuotasResponse."""

    error_code: int = 0
    error_message: str | None = ""
    entity: list[AlterClientQuotasResponseEntityData] = NEW


class AlterClientQuotasResponse(Message):
    """Key 49, versions 0-1."""

    throttle_time_ms: int = 0
    entries: list[AlterClientQuotasResponseEntryData] = NEW
