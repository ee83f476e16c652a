"""UpdateFeatures: generated from `protocol/schemas/update_features.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class FeatureUpdateKey(Message):
    """Part of UpdateFeaturesRequest."""

    feature: str = ""
    max_version_level: int = 0
    allow_downgrade: bool = False
    upgrade_type: int = 1


class UpdateFeaturesRequest(Message):
    """Key 57, versions 0-2."""

    timeout_ms: int = 60000
    feature_updates: list[FeatureUpdateKey] = NEW
    validate_only: bool = False


class UpdatableFeatureResult(Message):
    """Part of UpdateFeaturesResponse."""

    feature: str = ""
    error_code: int = 0
    error_message: str | None = ""


class UpdateFeaturesResponse(Message):
    """Key 57, versions 0-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
    results: list[UpdatableFeatureResult] = NEW
