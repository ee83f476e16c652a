"""ListGroups, versions 0-5: list the groups of this broker.

A request can select groups by state (from version 4, KIP-518) and by type (from version 5, KIP-848): `classic`, `consumer`,
`share` or `streams`.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse
from tautolog.core.node import Peer, Request
from tautolog.core.services import Services

KEY = 16
VERSIONS = (0, 5)


def handle(broker: Services, peer: Peer, request: Request) -> ListGroupsResponse:  # noqa: ARG001  # every handler is called alike
    """List the groups that match the filters. Filters ignore case, and an empty filter matches all groups."""
    body = cast("ListGroupsRequest", request.body)
    states = {name.strip().lower() for name in body.states_filter}
    types = {name.lower() for name in body.types_filter}
    return ListGroupsResponse(
        groups=[
            ListedGroup(group.group_id, group.protocol_type or "", group.state_name(), group.type)
            for group in broker.groups.groups.values()
            if (not states or group.state_name().lower() in states) and (not types or group.type in types)
        ]
    )
