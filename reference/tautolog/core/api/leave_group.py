"""LeaveGroup, versions 0-5: remove members from a group.

From version 3 a request can name several members, and static members by their instance id (KIP-345).
"""

from __future__ import annotations

from typing import cast

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Remove each member, or answer with an error for it. Before version 3 there is one member and one error."""
    body = cast("LeaveGroupRequest", request.body)
    named = body.members if request.version >= 3 else [MemberIdentity(body.member_id)]
    answer = broker.groups.membership.leave(request.version, body.group_id, named)
    broker.groups.journal.reply([body.group_id], request.token, answer)
