"""CreateAcls, versions 1-3: allow or deny operations (KIP-140).

An ACL that exists already is no error. Without `authorizer.class.name` the answer is SECURITY_DISABLED. More than 10,000 ACLs in
a request are refused with POLICY_VIOLATION.
"""

from __future__ import annotations

from ipaddress import ip_network
from typing import cast

from tautolog.core.api._acls import disabled, fields_of, unknown
from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.groups.records import too_long
from tautolog.core.metadata.acls import (
    ANY,
    CLUSTER_NAME,
    MATCH,
    Acl,
    ResourceType,
)
from tautolog.core.metadata.records import AccessControlEntryRecord
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_acls import AclCreationResult, CreateAclsRequest, CreateAclsResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Create all valid ACLs together, and answer with an error for the others."""
    controller = broker.controller
    creations = cast("CreateAclsRequest", request.body).creations
    refused = disabled(broker) or (TOO_MANY_RECORDS if len(creations) > MAX_RECORDS else None)
    if refused is not None:
        controller.answer(request.token, CreateAclsResponse(0, [AclCreationResult(*refused)] * len(creations)))
        return
    acls = [Acl(*fields_of(creation)) for creation in creations]
    refusals = {acl: unknown(acl) or _invalid(acl) for acl in acls}
    new = [acl for acl, refusal in refusals.items() if refusal is None and acl not in controller.image.acls]
    outcome = controller.write([AccessControlEntryRecord(broker.chance.uuid(), *acl) for acl in new])
    results = [AclCreationResult(*(refusals[acl] or outcome or Refusal(ErrorCode.NONE, ""))) for acl in acls]
    controller.answer(request.token, CreateAclsResponse(0, results))


def _is_network(host: str) -> bool:
    try:
        ip_network(host, strict=False)
    except ValueError:
        return False
    return True


def _invalid(acl: Acl) -> Refusal | None:
    if ANY in acl or acl.pattern_type == MATCH:
        text = "Only a filter can have the values Any and Match."
    elif acl.resource_type == ResourceType.CLUSTER and acl.resource_name != CLUSTER_NAME:
        text = f"The name of the cluster resource must be {CLUSTER_NAME}."
    elif not acl.resource_name:
        text = "The name of the resource is empty."
    elif ":" not in acl.principal:
        text = "A principal has a type and a name, for example User:alice."
    elif not acl.host or ("/" in acl.host and not _is_network(acl.host)):
        text = "The host must be an address, a network such as 10.0.0.0/8, or *."
    elif any(map(too_long, (acl.resource_name, acl.principal, acl.host))):
        text = "A name is too long."
    else:
        return None
    return Refusal(ErrorCode.INVALID_REQUEST, text)
