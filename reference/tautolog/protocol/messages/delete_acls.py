"""DeleteAcls: generated from `protocol/schemas/delete_acls.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DeleteAclsFilter(Message):
    """Part of DeleteAclsRequest."""

    resource_type_filter: int = 0
    resource_name_filter: str | None = ""
    pattern_type_filter: int = 3
    principal_filter: str | None = ""
    host_filter: str | None = ""
    operation: int = 0
    permission_type: int = 0


class DeleteAclsRequest(Message):
    """Key 31, versions 1-3."""

    filters: list[DeleteAclsFilter] = NEW


class DeleteAclsMatchingAcl(Message):
    """Part of DeleteAclsResponse."""

    error_code: int = 0
    error_message: str | None = ""
    resource_type: int = 0
    resource_name: str = ""
    pattern_type: int = 3
    principal: str = ""
    host: str = ""
    operation: int = 0
    permission_type: int = 0


class DeleteAclsFilterResult(Message):
    """Part of DeleteAclsResponse."""

    error_code: int = 0
    error_message: str | None = ""
    matching_acls: list[DeleteAclsMatchingAcl] = NEW


class DeleteAclsResponse(Message):
    """Key 31, versions 1-3."""

    throttle_time_ms: int = 0
    filter_results: list[DeleteAclsFilterResult] = NEW
