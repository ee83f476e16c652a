"""UnregisterController: generated from `wire/schemas/unregister_controller.schema`; do not edit."""

from __future__ import annotations

from tautolog.core.messages._base import Message


class UnregisterControllerRequest(Message):
    """Key 94, versions 0-0."""

    __slots__ = ("controller_id",)

    def __init__(
        self,
        controller_id: int = 0,
    ) -> None:
        self.controller_id = controller_id


class UnregisterControllerResponse(Message):
    """Key 94, versions 0-0."""

    __slots__ = ("throttle_time_ms", "error_code", "error_message")

    def __init__(
        self,
        throttle_time_ms: int = 0,
        error_code: int = 0,
        error_message: str | None = "",
    ) -> None:
        self.throttle_time_ms = throttle_time_ms
        self.error_code = error_code
        self.error_message = error_message
