"""ListGroups, versions 0-5: list the groups of this broker.

A request can select groups by state (from version 4, KIP-518) and by type (from version 5, KIP-848): `classic`, `consumer`,
`share` or `streams`. While the broker loads groups, the answer is COORDINATOR_LOAD_IN_PROGRESS, because the list would be incomplete.
"""

from __future__ import annotations

from typing import cast

from tautolog.common.steps import RECORD
from tautolog.core.api._sliced import in_slices
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """List the groups that match the filters. Filters ignore case, and an empty filter matches all groups."""
    body = cast("ListGroupsRequest", request.body)
    states = {name.strip().lower() for name in body.states_filter}
    types = {name.lower() for name in body.types_filter}
    coordinator = broker.groups
    if coordinator.journal.unread:
        broker.reply(request.token, ListGroupsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
        return
    groups = list(coordinator.groups.values())

    def listing() -> Work:
        answer = ListGroupsResponse()
        for group in groups:
            state = group.state_name()
            wanted = (not states or state.lower() in states) and (not types or group.type in types)
            if wanted and coordinator.journal.check(group.group_id) is not ErrorCode.NOT_COORDINATOR:
                answer.groups.append(ListedGroup(group.group_id, group.protocol_type or "", state, group.type))
            yield RECORD
        broker.reply(request.token, answer)

    in_slices(broker, peer, "ListGroups", listing())
