"""ShareFetch, versions 1-2: a member of a share group acquires records, and acknowledges earlier ones (KIP-932).

A member has a record until its lock expires (`share.record.lock.duration.ms`). Version 2 can renew locks (KIP-1222).
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.share_fetch import ShareFetchRequest


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer when there are records, or after the longest wait."""
    body = request.body
    assert isinstance(body, ShareFetchRequest)
    broker.share_fetches.fetch(peer, request, body)
