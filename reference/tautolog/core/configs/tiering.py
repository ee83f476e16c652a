"""The rules for the topic configs of tiered storage, with Kafka's messages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tautolog.core.configs.definitions import trim
from tautolog.core.log.config import AS_RETENTION, LogConfig

ENABLE: Final = "remote.storage.enable"
DELETE_ON_DISABLE: Final = "remote.log.delete.on.disable"

_NO_STORE: Final = (
    "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage."
)
_COMPACTED: Final = (
    "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list."
)
_KEEPS_DATA: Final = (
    "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote data and turn to read only, "
    "please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote storage and delete all remote "
    "data, please set `remote.storage.enable=false,remote.log.delete.on.disable=true`."
)


def is_true(text: str | None) -> bool:
    """Whether the value of a boolean config is true."""
    return text is not None and trim(text).lower() == "true"


def problem_of_tiered(config: LogConfig, *, has_store: bool) -> str | None:
    """Return why a topic with these configs cannot have tiered storage, or None."""
    if not has_store:
        return _NO_STORE
    if config.compacts:
        return _COMPACTED
    limits = {
        "bytes": (config.retention_bytes, config.local_retention_bytes, config.remote_copy_lag_bytes),
        "ms": (config.retention_ms, config.local_retention_ms, config.remote_copy_lag_ms),
    }
    for unit, (total, local, _) in limits.items():
        invalid = f"Invalid value {local} for configuration local.retention.{unit}: Value must not be"
        if total >= 0 and local == -1:
            return f"{invalid} -1 as retention.{unit} value is set as {total}."
        if 0 <= total < local:
            return f"{invalid} more than retention.{unit} property value: {total}"
    for unit, (total, local, lag) in limits.items():
        effective = total if local == AS_RETENTION else local
        if 0 <= effective < lag:
            invalid = f"Invalid value {lag} for configuration remote.copy.lag.{unit}"
            return f"{invalid}: Value must not exceed local.retention.{unit} (effective value: {effective})"
    for unit, (total, local, _) in limits.items():
        if config.remote_log_copy_disable and local not in {AS_RETENTION, total}:
            return (
                f"When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must be set to "
                "the identical value because there will be no more logs copied to the remote storage."
            )
    return None


def problem_of_change(before: Mapping[str, str], after: Mapping[str, str]) -> str | None:
    """Return why a topic cannot change its own configs in this way, or None."""
    switches_off = is_true(before.get(ENABLE)) and not is_true(after.get(ENABLE))
    return _KEEPS_DATA if switches_off and not is_true(after.get(DELETE_ON_DISABLE)) else None
