"""DeleteAcls, versions 1-3: delete the ACLs that match filters (KIP-140).

A request is refused with POLICY_VIOLATION if it has more than 10,000 filters or matches. So is a request with many filters that name
neither a resource nor a principal, because each of them is compared with all ACLs.
"""

from __future__ import annotations

from typing import Final, cast

from tautolog.core.api._acls import disabled, fields_of, unknown
from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.metadata.acls import (
    Acl,
    Filter,
)
from tautolog.core.metadata.records import RemoveAccessControlEntryRecord
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_acls import (
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)

MORE_COMPARISONS: Final = 100_000
"""A request may compare filters with ACLs this often, and once more for each ACL."""


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Delete all matching ACLs together. The answer lists them for each filter."""
    filters = cast("DeleteAclsRequest", request.body).filters
    results = disabled(broker) or _delete(broker, filters)
    if isinstance(results, Refusal):
        results = [DeleteAclsFilterResult(*results)] * len(filters)
    broker.controller.answer(request.token, DeleteAclsResponse(0, results))


def _delete(broker: Services, filters: list[DeleteAclsFilter]) -> list[DeleteAclsFilterResult] | Refusal:
    if len(filters) > MAX_RECORDS:
        return TOO_MANY_RECORDS
    acls = broker.controller.image.acls
    comparisons, matches = len(acls.by_id) + MORE_COMPARISONS, MAX_RECORDS
    deleted: dict[bytes, Acl] = {}
    results = []
    for asked in filters:
        wanted = Filter(*fields_of(asked))
        refusal = unknown(wanted)
        if refusal is not None:
            results.append(DeleteAclsFilterResult(*refusal))
            continue
        comparisons -= len(acls.candidates(wanted))
        found = acls.select(wanted)
        matches -= len(found)
        if comparisons < 0 or matches < 0:
            return TOO_MANY_RECORDS
        deleted |= found
        matching = [DeleteAclsMatchingAcl(ErrorCode.NONE, None, *acl) for acl in found.values()]
        results.append(DeleteAclsFilterResult(ErrorCode.NONE, None, matching))
    return broker.controller.write([RemoveAccessControlEntryRecord(acl_id) for acl_id in deleted]) or results
