"""BrokerHeartbeat: generated from `protocol/schemas/broker_heartbeat.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class BrokerHeartbeatRequest(Message):
    """Key 63, versions 0-2."""

    broker_id: int = 0
    broker_epoch: int = -1
    current_metadata_offset: int = 0
    want_fence: bool = False
    want_shut_down: bool = False
    offline_log_dirs: list[bytes] = NEW
    cordoned_log_dirs: list[bytes] | None = None


class BrokerHeartbeatResponse(Message):
    """Key 63, versions 0-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    is_caught_up: bool = False
    is_fenced: bool = True
    should_shut_down: bool = False
