"""DiscardSetAside: generated from `protocol/schemas/discard_set_aside.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class DiscardSetAsideRequest(Message):
    """Key 10007, versions 0-0."""

    topic: str = ""
    folder: str = ""
    first_offset: int = 0
    end_offset: int = 0


class DiscardSetAsideResponse(Message):
    """Key 10007, versions 0-0."""

    error_code: int = 0
