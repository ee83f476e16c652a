"""DescribeAcls, versions 1-3: list the ACLs that match a filter (KIP-140)."""

from __future__ import annotations

from tautolog.core.api._acls import disabled, fields_of, unknown
from tautolog.core.metadata.acls import (
    Filter,
)
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.describe_acls import AclDescription, DescribeAclsResource, DescribeAclsResponse


def handle(broker: Services, peer: Peer, request: Request) -> DescribeAclsResponse:  # noqa: ARG001  # every handler is called alike
    """List the matching ACLs by resource."""
    wanted = Filter(*fields_of(request.body))
    refusal = disabled(broker) or unknown(wanted)
    if refusal is not None:
        return DescribeAclsResponse(0, *refusal)
    resources: dict[object, DescribeAclsResource] = {}
    for acl in broker.image.acls.select(wanted).values():
        resources.setdefault(acl[:3], DescribeAclsResource(*acl[:3])).acls.append(AclDescription(*acl[3:]))
    return DescribeAclsResponse(resources=list(resources.values()))
