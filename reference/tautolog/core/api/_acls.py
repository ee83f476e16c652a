"""The common part of the requests about ACLs."""

from __future__ import annotations

from typing import Any, Final

from tautolog.core.controller.creation import Refusal
from tautolog.core.metadata.acls import (
    ANY,
    MATCH,
    Acl,
    Filter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message

_RESOURCE_TYPES: Final = frozenset({ANY, *ResourceType})
_PATTERN_TYPES: Final = frozenset({ANY, MATCH, *PatternType})
_OPERATIONS: Final = frozenset({ANY, *Operation})
_PERMISSIONS: Final = frozenset({ANY, *Permission})


def disabled(broker: Services) -> Refusal | None:
    """Return the error of a broker that does not check permissions."""
    if broker.config.get_str("authorizer.class.name"):
        return None
    return Refusal(ErrorCode.SECURITY_DISABLED, "The broker has no authorizer. Set authorizer.class.name.")


def fields_of(message: Message) -> list[Any]:
    """Return the fields of an ACL or a filter in a request."""
    return [getattr(message, name) for name in message.__slots__]


def unknown(fields: Acl | Filter) -> Refusal | None:
    """Return the error for a number that the protocol does not have."""
    if (
        fields.resource_type in _RESOURCE_TYPES
        and fields.pattern_type in _PATTERN_TYPES
        and fields.operation in _OPERATIONS
        and fields.permission_type in _PERMISSIONS
    ):
        return None
    return Refusal(ErrorCode.INVALID_REQUEST, "The resource type, pattern type, operation or permission is unknown.")
