"""SaslHandshake, versions 0-1: choose the mechanism of a login: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER.

The connection handles a login itself (`net/security/login.py`). If it expects none, the answer is ILLEGAL_SASL_STATE.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.sasl_handshake import SaslHandshakeResponse


def handle(broker: Services, peer: Peer, request: Request) -> SaslHandshakeResponse:  # noqa: ARG001  # every handler is called alike
    """Refuse the request."""
    return SaslHandshakeResponse(ErrorCode.ILLEGAL_SASL_STATE)
