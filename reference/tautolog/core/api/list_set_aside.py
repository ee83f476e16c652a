"""ListSetAside, version 0: list the records that this broker has set aside, by the names of their folders.

Only Tautolog has this API. If the answer has a `last` folder, the next request names it as `after` to get more.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.list_set_aside import ListSetAsideRequest, ListSetAsideResponse, SetAsideEntry

AT_ONCE: Final = 1000


def handle(broker: Services, peer: Peer, request: Request) -> ListSetAsideResponse:  # noqa: ARG001  # every handler is called alike
    """List the next entries. Those of topics that the client may not describe are left out."""
    body, entries, may_use = request.body, broker.replicas.aside.entries, request.may_use
    assert isinstance(body, ListSetAsideRequest)
    found = sorted(
        one for one in entries.values() if one.folder > body.after and (may_use is None or may_use(one.topic))
    )
    listed = [
        SetAsideEntry(one.topic, one.partition, one.folder, one.first_offset, one.end_offset, one.why, one.acknowledged)
        for one in found[:AT_ONCE]
    ]
    return ListSetAsideResponse(ErrorCode.NONE, listed, listed[-1].folder if found[AT_ONCE:] else "")
