"""SaslAuthenticate, versions 0-2: send one step of a login. The last answer says when the login expires (KIP-368).

The connection handles a login itself (`net/security/login.py`). If it expects none, the answer is ILLEGAL_SASL_STATE.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateResponse


def handle(broker: Services, peer: Peer, request: Request) -> SaslAuthenticateResponse:  # noqa: ARG001  # every handler is called alike
    """Refuse the request."""
    return SaslAuthenticateResponse(ErrorCode.ILLEGAL_SASL_STATE, "This connection expects no login.")
