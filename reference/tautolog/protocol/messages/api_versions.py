"""ApiVersions: generated from `protocol/schemas/api_versions.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ApiVersionsRequest(Message):
    """Key 18, versions 0-5."""

    client_software_name: str = ""
    client_software_version: str = ""
    cluster_id: str | None = None
    node_id: int = -1


class ApiVersion(Message):
    """Part of ApiVersionsResponse."""

    api_key: int = 0
    min_version: int = 0
    max_version: int = 0


class SupportedFeatureKey(Message):
    """Part of ApiVersionsResponse."""

    name: str = ""
    min_version: int = 0
    max_version: int = 0


class FinalizedFeatureKey(Message):
    """Part of ApiVersionsResponse."""

    name: str = ""
    max_version_level: int = 0
    min_version_level: int = 0


class ApiVersionsResponse(Message):
    """Key 18, versions 0-5."""

    error_code: int = 0
    api_keys: list[ApiVersion] = NEW
    throttle_time_ms: int = 0
    supported_features: list[SupportedFeatureKey] = NEW
    finalized_features_epoch: int = -1
    finalized_features: list[FinalizedFeatureKey] = NEW
    zk_migration_ready: bool = False
