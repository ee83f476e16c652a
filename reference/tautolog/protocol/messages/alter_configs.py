"""AlterConfigs: generated from `protocol/schemas/alter_configs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AlterableConfig(Message):
    """Part of AlterConfigsRequest."""

    name: str = ""
    value: str | None = ""


class AlterConfigsResource(Message):
    """Part of AlterConfigsRequest."""

    resource_type: int = 0
    resource_name: str = ""
    configs: list[AlterableConfig] = NEW


class AlterConfigsRequest(Message):
    """Key 33, versions 0-2."""

    resources: list[AlterConfigsResource] = NEW
    validate_only: bool = False


class AlterConfigsResourceResponse(Message):
    """Part of AlterConfigsResponse."""

    error_code: int = 0
    error_message: str | None = ""
    resource_type: int = 0
    resource_name: str = ""


class AlterConfigsResponse(Message):
    """Key 33, versions 0-2."""

    throttle_time_ms: int = 0
    responses: list[AlterConfigsResourceResponse] = NEW
