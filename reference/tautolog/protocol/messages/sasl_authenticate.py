"""SaslAuthenticate: generated from `protocol/schemas/sasl_authenticate.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Buffer, Message


class SaslAuthenticateRequest(Message):
    """Key 36, versions 0-2."""

    auth_bytes: Buffer = b""


class SaslAuthenticateResponse(Message):
    """Key 36, versions 0-2."""

    error_code: int = 0
    error_message: str | None = ""
    auth_bytes: Buffer = b""
    session_lifetime_ms: int = 0
