"""ListConfigResources: generated from `protocol/schemas/list_config_resources.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListConfigResourcesRequest(Message):
    """Key 74, versions 0-1."""

    resource_types: list[int] = NEW


class ConfigResource(Message):
    """Part of ListConfigResourcesResponse."""

    resource_name: str = ""
    resource_type: int = 16


class ListConfigResourcesResponse(Message):
    """Key 74, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    config_resources: list[ConfigResource] = NEW
