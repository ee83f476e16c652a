"""UnregisterController, version 0: remove the registration of a controller that will not come back.

In Tautolog, a controller is registered as long as it is a voter. RemoveRaftVoter removes both. So a voter gives INVALID_REQUEST, and any
other id gives CONTROLLER_ID_NOT_REGISTERED.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.unregister_controller import UnregisterControllerRequest, UnregisterControllerResponse


def handle(broker: Services, peer: Peer, request: Request) -> UnregisterControllerResponse:  # noqa: ARG001  # every handler is called alike
    """Say whether the controller is still registered."""
    assert isinstance(request.body, UnregisterControllerRequest)
    node_id = request.body.controller_id
    if node_id in broker.quorum.voters:
        text = f"Controller {node_id} is a voter. Remove it from the voters: this also unregisters it."
        return UnregisterControllerResponse(0, ErrorCode.INVALID_REQUEST, text)
    text = f"Controller {node_id} is not registered."
    return UnregisterControllerResponse(0, ErrorCode.CONTROLLER_ID_NOT_REGISTERED, text)
