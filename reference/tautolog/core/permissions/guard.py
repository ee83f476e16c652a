"""Puts the check of permissions in front of each handler.

Only super users may use an API that has no rule. For other clients the connection is closed.

The listener for nodes needs ClusterAction on the cluster, and closes the connections of other peers. A node needs no other permission
for its own requests, because it could forward them in the name of any client. A forwarded request needs the permissions of its client.
"""

from __future__ import annotations

from functools import partial
from typing import Final, NoReturn

from tautolog.core import api
from tautolog.core.errors import NodeRefused
from tautolog.core.metadata.acls import Operation, ResourceType
from tautolog.core.permissions.authorizer import Authorizer
from tautolog.core.permissions.check import Check, Denied
from tautolog.core.permissions.rules import OPEN, RULES
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.runtime.runtime import EditingToken
from tautolog.core.services import Services
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.produce import ProduceRequest

QUIET_MS: Final = 60_000
"""A refused node tries again many times in a second. The log has only its first refusal in this time."""


def guarded(broker: Services, table: api.Table, *, checks_nodes: bool = True) -> api.Table:
    """Return handlers that check the permissions first. Without `checks_nodes`, only those of clients are checked."""
    authorizer = Authorizer(broker.metadata, broker.config)
    names = {key: handler.name.title().replace("_", "") for key, handler in api.all_handlers().items()}
    guard = _Guard(authorizer, checks_nodes=checks_nodes)
    return {
        (key, version): handle if names[key] in OPEN else partial(_handle, guard, names[key], handle)
        for (key, version), handle in table.items()
    }


class _Guard:
    """The authorizer, and the nodes that it has refused recently."""

    def __init__(self, authorizer: Authorizer, *, checks_nodes: bool) -> None:
        self.authorizer = authorizer
        self.checks_nodes = checks_nodes
        self._logged: set[tuple[str, str]] = set()

    def refuse_node(self, check: Check) -> NoReturn:
        """Close the connection of a peer that may not act as a node."""
        node = check.peer.principal, check.peer.host
        if node in self._logged:
            raise NodeRefused
        self._logged.add(node)
        check.broker.after(QUIET_MS, partial(self._logged.remove, node))
        check.lacks(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)  # for its audit line
        raise NodeRefused(f"{check.peer.principal!r} may not act as a node; super.users must name all nodes")


def _handle(
    guard: _Guard, name: str, handle: api.Handle, broker: Services, peer: Peer, request: Request
) -> Message | None:
    authorizer = guard.authorizer
    if peer.listener == CONTROLLERS:
        node = peer.forwarder or peer
        if guard.checks_nodes and not authorizer.allows_node(node):
            guard.refuse_node(Check(broker, authorizer, name, node, request))
        if node is peer:
            return handle(broker, peer, request)
    if authorizer.is_super_user(peer):
        return handle(broker, peer, request)
    check = Check(broker, authorizer, name, peer, request)
    if name not in RULES:
        check.audit(reason="no rule")
        raise ProtocolError(f"only super users may send {name}")
    answer: Message | None
    try:
        for step in RULES[name]:
            step(check)
    except Denied as denied:
        answer = denied.answer
    else:
        if not check.edits:
            return handle(broker, peer, check.request)
        check.request.token = EditingToken(request.token, check.edit)
        answer = handle(broker, peer, check.request)
        if answer is not None:
            check.edit(answer)
    if isinstance(request.body, ProduceRequest) and not request.body.acks:
        # This client reads no answer.
        raise ProtocolError("records sent with acks=0 were refused: check this user's ACLs")
    return answer
