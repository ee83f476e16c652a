"""DescribeConfigs: generated from `protocol/schemas/describe_configs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DescribeConfigsResource(Message):
    """Part of DescribeConfigsRequest."""

    resource_type: int = 0
    resource_name: str = ""
    configuration_keys: list[str] | None = NEW


class DescribeConfigsRequest(Message):
    """Key 32, versions 1-4."""

    resources: list[DescribeConfigsResource] = NEW
    include_synonyms: bool = False
    include_documentation: bool = False


class DescribeConfigsSynonym(Message):
    """Part of DescribeConfigsResponse."""

    name: str = ""
    value: str | None = ""
    source: int = 0


class DescribeConfigsResourceResult(Message):
    """Part of DescribeConfigsResponse."""

    name: str = ""
    value: str | None = ""
    read_only: bool = False
    config_source: int = -1
    is_sensitive: bool = False
    synonyms: list[DescribeConfigsSynonym] = NEW
    config_type: int = 0
    documentation: str | None = ""


class DescribeConfigsResult(Message):
    """Part of DescribeConfigsResponse."""

    error_code: int = 0
    error_message: str | None = ""
    resource_type: int = 0
    resource_name: str = ""
    configs: list[DescribeConfigsResourceResult] = NEW


class DescribeConfigsResponse(Message):
    """Key 32, versions 1-4."""

    throttle_time_ms: int = 0
    results: list[DescribeConfigsResult] = NEW
