"""SyncGroup, versions 0-5: the leader of a group sends the assignment, and each member gets its partitions."""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.sync_group import SyncGroupRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer at once with an error or the assignment of a stable group, or later when the leader has sent the assignment."""
    assert isinstance(request.body, SyncGroupRequest)
    answer = broker.groups.membership.sync(request)
    if answer is not None:
        broker.groups.journal.reply([request.body.group_id], request.token, answer)
