"""ReadSetAside: generated from `protocol/schemas/read_set_aside.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Buffer, Message


class ReadSetAsideRequest(Message):
    """Key 10006, versions 0-0."""

    topic: str = ""
    folder: str = ""
    file: int = 0
    position: int = 0


class ReadSetAsideResponse(Message):
    """Key 10006, versions 0-0."""

    error_code: int = 0
    batches: Buffer = b""
    next_file: int = 0
    next_position: int = 0
    damaged: bool = False
