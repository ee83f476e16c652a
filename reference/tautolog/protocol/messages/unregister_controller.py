"""UnregisterController: generated from `protocol/schemas/unregister_controller.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class UnregisterControllerRequest(Message):
    """Key 94, versions 0-0."""

    controller_id: int = 0


class UnregisterControllerResponse(Message):
    """Key 94, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
