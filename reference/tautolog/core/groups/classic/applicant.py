"""One JoinGroup request, as data that can be kept after the request."""

from __future__ import annotations

from tautolog.core.groups.classic.members import Parked
from tautolog.core.groups.records import too_long
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages.join_group import JoinGroupRequest

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Applicant:
    """The data of one JoinGroup that is needed after the request, copied out of the receive buffer."""

    __slots__ = (
        "client_host",
        "client_id",
        "instance_id",
        "member_id",
        "parked",
        "protocol_type",
        "protocols",
        "rebalance_timeout_ms",
        "session_timeout_ms",
        "version",
    )

    def __init__(self, peer: Peer, request: Request, body: JoinGroupRequest) -> None:
        self.version = request.version
        self.parked = Parked(body.group_id, request.token, request.version)
        self.client_id = request.client_id or ""
        self.client_host = peer.host
        self.member_id = body.member_id
        self.instance_id = body.group_instance_id
        self.protocol_type = body.protocol_type
        self.protocols = [(protocol.name, bytes(protocol.metadata)) for protocol in body.protocols]
        self.session_timeout_ms = body.session_timeout_ms
        # version 0 knows only one timeout
        self.rebalance_timeout_ms = body.rebalance_timeout_ms if request.version > 0 else body.session_timeout_ms

    def too_long(self) -> bool:
        """Whether a string of the applicant does not fit into the group's record."""
        texts = (self.member_id, self.client_id + " " * 37, (self.instance_id or "") + " " * 37, self.protocol_type)
        return any(map(too_long, texts)) or any(too_long(name) for name, _ in self.protocols)
