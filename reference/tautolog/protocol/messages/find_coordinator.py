"""FindCoordinator: generated from `protocol/schemas/find_coordinator.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class FindCoordinatorRequest(Message):
    """Key 10, versions 0-6."""

    key: str = ""
    key_type: int = 0
    coordinator_keys: list[str] = NEW


class Coordinator(Message):
    """Part of FindCoordinatorResponse."""

    key: str = ""
    node_id: int = 0
    host: str = ""
    port: int = 0
    error_code: int = 0
    error_message: str | None = ""


class FindCoordinatorResponse(Message):
    """Key 10, versions 0-6."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
    node_id: int = 0
    host: str = ""
    port: int = 0
    coordinators: list[Coordinator] = NEW
