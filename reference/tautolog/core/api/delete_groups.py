"""DeleteGroups, versions 0-3: delete groups without members, and their committed offsets (KIP-229).

For a share group, the share coordinator deletes its start offsets first. Version 3 has a field for an error message. Kafka fills
it if a plugin fails. Tautolog has no plugins.
"""

from __future__ import annotations

from typing import cast

from tautolog.common.steps import RECORD
from tautolog.core.api._sliced import in_slices
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Delete each group, or answer with an error for it. A duplicate group gets one answer."""
    body = cast("DeleteGroupsRequest", request.body)
    group_ids = body.groups_names

    def deleting(errors: dict[str, ErrorCode]) -> Work:
        results = []
        for group_id in group_ids:
            error = errors.get(group_id) or (yield from broker.groups.deleting(group_id))
            results.append(DeletableGroupResult(group_id, error))
            yield RECORD if error else 10 * RECORD
        broker.groups.journal.reply(group_ids, request.token, DeleteGroupsResponse(results=results))

    def delete(errors: dict[str, ErrorCode]) -> None:
        in_slices(broker, peer, "DeleteGroups", deleting(errors), broker.groups.reload)

    broker.groups.share_offsets.delete_all(group_ids, delete)
