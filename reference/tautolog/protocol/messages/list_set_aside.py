"""ListSetAside: generated from `protocol/schemas/list_set_aside.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListSetAsideRequest(Message):
    """Key 10005, versions 0-0."""

    after: str = ""


class SetAsideEntry(Message):
    """Part of ListSetAsideResponse."""

    topic: str = ""
    partition: int = 0
    folder: str = ""
    first_offset: int = 0
    end_offset: int = 0
    why: str = ""
    acknowledged: bool = False


class ListSetAsideResponse(Message):
    """Key 10005, versions 0-0."""

    error_code: int = 0
    entries: list[SetAsideEntry] = NEW
    last: str = ""
