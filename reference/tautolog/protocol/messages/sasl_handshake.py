"""SaslHandshake: generated from `protocol/schemas/sasl_handshake.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class SaslHandshakeRequest(Message):
    """Key 17, versions 0-1."""

    mechanism: str = ""


class SaslHandshakeResponse(Message):
    """Key 17, versions 0-1."""

    error_code: int = 0
    mechanisms: list[str] = NEW
