"""CreateAcls: generated from `protocol/schemas/create_acls.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AclCreation(Message):
    """Part of CreateAclsRequest."""

    resource_type: int = 0
    resource_name: str = ""
    resource_pattern_type: int = 3
    principal: str = ""
    host: str = ""
    operation: int = 0
    permission_type: int = 0


class CreateAclsRequest(Message):
    """Key 30, versions 1-3."""

    creations: list[AclCreation] = NEW


class AclCreationResult(Message):
    """Part of CreateAclsResponse."""

    error_code: int = 0
    error_message: str | None = ""


class CreateAclsResponse(Message):
    """Key 30, versions 1-3."""

    throttle_time_ms: int = 0
    results: list[AclCreationResult] = NEW
