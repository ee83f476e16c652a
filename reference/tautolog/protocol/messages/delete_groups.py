"""DeleteGroups: generated from `protocol/schemas/delete_groups.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DeleteGroupsRequest(Message):
    """Key 42, versions 0-3."""

    groups_names: list[str] = NEW


class DeletableGroupResult(Message):
    """Part of DeleteGroupsResponse."""

    group_id: str = ""
    error_code: int = 0
    error_message: str | None = None


class DeleteGroupsResponse(Message):
    """Key 42, versions 0-3."""

    throttle_time_ms: int = 0
    results: list[DeletableGroupResult] = NEW
