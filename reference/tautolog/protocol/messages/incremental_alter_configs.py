"""IncrementalAlterConfigs: generated from `protocol/schemas/incremental_alter_configs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AlterableConfig(Message):
    """Part of IncrementalAlterConfigsRequest."""

    name: str = ""
    config_operation: int = 0
    value: str | None = ""


class AlterConfigsResource(Message):
    """Part of IncrementalAlterConfigsRequest."""

    resource_type: int = 0
    resource_name: str = ""
    configs: list[AlterableConfig] = NEW


class IncrementalAlterConfigsRequest(Message):
    """Key 44, versions 0-1."""

    resources: list[AlterConfigsResource] = NEW
    validate_only: bool = False


class AlterConfigsResourceResponse(Message):
    """Part of IncrementalAlterConfigsResponse."""

    error_code: int = 0
    error_message: str | None = ""
    resource_type: int = 0
    resource_name: str = ""


class IncrementalAlterConfigsResponse(Message):
    """Key 44, versions 0-1."""

    throttle_time_ms: int = 0
    responses: list[AlterConfigsResourceResponse] = NEW
