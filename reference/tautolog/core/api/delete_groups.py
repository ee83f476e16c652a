"""DeleteGroups, versions 0-3: delete groups without members, and their committed offsets (KIP-229).

For a share group, the share coordinator deletes its start offsets first. Version 3 has a field for an error message. Kafka fills
it if a plugin fails. Tautolog has no plugins.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.errors import ErrorCode
from tautolog.core.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services

KEY = 42
VERSIONS = (0, 3)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Delete each group, or answer with an error for it. A duplicate group gets one answer."""
    body = cast("DeleteGroupsRequest", request.body)
    group_ids = list(dict.fromkeys(body.groups_names))

    def delete(errors: dict[str, ErrorCode]) -> None:
        results = [
            DeletableGroupResult(group_id, errors.get(group_id) or broker.groups.delete(group_id))
            for group_id in group_ids
        ]
        broker.groups.journal.reply(group_ids, request.token, DeleteGroupsResponse(results=results))

    broker.groups.share_offsets.delete_all(group_ids, delete)
