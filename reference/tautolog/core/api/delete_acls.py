"""DeleteAcls, versions 1-3: delete the ACLs that match filters (KIP-140)."""

from __future__ import annotations

from typing import cast

from tautolog.core.api._acls import disabled, fields_of, unknown
from tautolog.core.controller.creation import Refusal
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.delete_acls import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)
from tautolog.core.metadata.acls import (
    Acl,
    Filter,
)
from tautolog.core.metadata.records import RemoveAccessControlEntryRecord
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services

KEY = 31
VERSIONS = (1, 3)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Delete all matching ACLs together. The answer lists them for each filter."""
    controller = broker.controller
    deleted: dict[bytes, Acl] = {}
    results = []
    for asked in cast("DeleteAclsRequest", request.body).filters:
        wanted = Filter(*fields_of(asked))
        refusal = disabled(broker) or unknown(wanted)
        found = {} if refusal else controller.image.acls.select(wanted)
        deleted |= found
        matching = [DeleteAclsMatchingAcl(ErrorCode.NONE, None, *acl) for acl in found.values()]
        results.append(DeleteAclsFilterResult(*(refusal or Refusal(ErrorCode.NONE)), matching))
    refusal = controller.write([RemoveAccessControlEntryRecord(acl_id) for acl_id in deleted])
    if refusal is not None:
        results = [DeleteAclsFilterResult(*refusal) for _ in results]
    controller.answer(request.token, DeleteAclsResponse(0, results))
