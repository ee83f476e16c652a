"""Tells a broker that fails at a newer ApiVersions from one that is dead, or that needs TLS or SASL.

A broker must respond to an unknown version with UNSUPPORTED_VERSION (KIP-511), because that is how a client learns the
versions. One that closes the connection works with older clients only.
"""

from __future__ import annotations

from tautolog.client.connection import receive
from tautolog.core.runtime.node import Request
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.settings import SettingsError
from tautolog.protocol.codec import encode_request
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages.api_keys import API_VERSIONS
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.scram import LoginError
from tautolog.sim.clients.link import Destination
from tautolog.testing.stateful.brokers.real import responses
from tautolog.testing.stateful.brokers.real.connection import LARGEST_RESPONSE_BYTES, open_socket
from tautolog.testing.stateful.brokers.unusable import HandshakeError
from tautolog.testing.stateful.results import error_name

_CLIENT = "admin"


def check(address: Destination, security: ClientSecurity | None, newest: int) -> None:
    """Raise `HandshakeError` if version 0 works, and the `newest` one then fails."""
    if _problem(address, security, 0) or not (problem := _problem(address, security, newest)):
        return
    working = next((version for version in range(newest - 1, 0, -1) if not _problem(address, security, version)), 0)
    raise HandshakeError(
        f"the broker at {address.host}:{address.port} serves ApiVersions v{working}, but ApiVersions v{newest} gets "
        f"neither the versions nor UNSUPPORTED_VERSION ({problem}), so newer clients cannot connect. "
        f"ExternalKafka(..., max_versions={{'ApiVersions': {working}}}) avoids this version",
        working,
    )


def _problem(address: Destination, security: ClientSecurity | None, version: int) -> str:
    """Why a new connection cannot begin with this version, or an empty text."""
    request = Request(API_VERSIONS, version, _CLIENT, ApiVersionsRequest("tautolog", "1"), 1)
    try:
        with open_socket(address, security, _CLIENT) as connected:
            connected.sendall(b"".join(encode_request(API_VERSIONS, version, request.token, _CLIENT, request.body)))
            if (size := int.from_bytes(receive(connected, 4))) > LARGEST_RESPONSE_BYTES:
                return "the response does not begin with its size"
            code = responses.decode(request, receive(connected, size), lambda *_: None).error_code
    except ConnectionResetError:
        return "it closes the connection"
    except (OSError, ProtocolError, LoginError, SettingsError) as error:
        return str(error)
    return "" if version and code == ErrorCode.UNSUPPORTED_VERSION else error_name(code)
