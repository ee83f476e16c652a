"""JoinGroup, versions 0-9: join a consumer group with the classic protocol, or take part in a rebalance.

The answer comes when the other members have joined too.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.join_group import JoinGroupRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer at once with an error or the current generation, or later when all members have joined."""
    assert isinstance(request.body, JoinGroupRequest)
    answer = broker.groups.joining.join(peer, request)
    if answer is not None:
        broker.groups.journal.reply([request.body.group_id], request.token, answer)
