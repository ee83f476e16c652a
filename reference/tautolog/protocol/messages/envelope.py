"""Envelope: generated from `protocol/schemas/envelope.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Buffer, Message


class EnvelopeRequest(Message):
    """Key 58, versions 0-0."""

    request_data: Buffer = b""
    request_principal: Buffer | None = b""
    client_host_address: Buffer = b""


class EnvelopeResponse(Message):
    """Key 58, versions 0-0."""

    response_data: Buffer | None = None
    error_code: int = 0
