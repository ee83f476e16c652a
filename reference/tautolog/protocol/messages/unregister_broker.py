"""UnregisterBroker: generated from `protocol/schemas/unregister_broker.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class UnregisterBrokerRequest(Message):
    """Key 64, versions 0-0."""

    broker_id: int = 0


class UnregisterBrokerResponse(Message):
    """Key 64, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
