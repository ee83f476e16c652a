"""ListGroups: generated from `protocol/schemas/list_groups.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListGroupsRequest(Message):
    """Key 16, versions 0-5."""

    states_filter: list[str] = NEW
    types_filter: list[str] = NEW


class ListedGroup(Message):
    """Part of ListGroupsResponse."""

    group_id: str = ""
    protocol_type: str = ""
    group_state: str = ""
    group_type: str = ""


class ListGroupsResponse(Message):
    """Key 16, versions 0-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    groups: list[ListedGroup] = NEW
