"""Requests of clients that one node forwards to another (Kafka's Envelope, KIP-590).

Only the active controller can handle some requests, but a client may send them to any broker. The broker forwards the client's
request, principal and address in an Envelope request. The controller then handles an ordinary request of that client. `wrap` and `unwrap` are
for the forwarding side, `opened` is for the receiving side.
"""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any, Final, NamedTuple, cast

from tautolog.core.runtime.node import CONTROLLERS, Call, Peer, Request
from tautolog.protocol.codec import decode_request, decode_response, encode_request, encode_response
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import ELECT_LEADERS
from tautolog.protocol.messages.envelope import EnvelopeRequest, EnvelopeResponse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import BOOL, INT16, STRING, Layout

_NOT_CONTROLLER: Final = ErrorCode.NOT_CONTROLLER


class _Principal(NamedTuple):
    """Kafka's DefaultPrincipalData."""

    version: int
    kind: str
    name: str
    token_authenticated: bool = False


_PRINCIPAL: Final = Layout(_Principal, {"version": INT16, "kind": STRING, "name": STRING, "token_authenticated": BOOL})


def wrap(call: Call, version: int) -> EnvelopeRequest:
    """Put a client's request into an envelope."""
    assert call.client is not None
    frame = b"".join(encode_request(call.key, version, 0, call.client_id("forwarded"), call.body))[SIZE_BYTES:]
    kind, _, name = call.client.principal.partition(":")
    return EnvelopeRequest(
        frame, _PRINCIPAL.encode(_Principal(0, kind, name)), _packed(call.client.host.removeprefix("/"))
    )


def unwrap(key: int, version: int, answer: Message) -> Message | ErrorCode:
    """Return the answer to the forwarded request, or the error of the envelope."""
    envelope = cast("EnvelopeResponse", answer)
    if envelope.error_code or envelope.response_data is None:
        return ErrorCode(envelope.error_code)
    return decode_response(key, version, envelope.response_data)[1]


def _packed(host: str) -> bytes:
    """Encode an IP address as its bytes, and a name as text."""
    try:
        return ip_address(host).packed
    except ValueError:
        return host.encode()


def _host(address: bytes) -> str:
    return str(ip_address(address)) if len(address) in {4, 16} else address.decode("utf-8", "replace")


class _Token:
    """The token of a forwarded request. Its answer is sent inside the answer to the envelope."""

    __slots__ = ("_key", "_outer", "_version")

    def __init__(self, outer: Any, key: int, version: int) -> None:
        self._outer = outer
        self._key = key
        self._version = version

    def decide(self, _message: Any = None) -> None:
        """The node has created the answer, which waits for a sync."""
        self._outer.decide()

    def abandon(self) -> None:
        """A bug has interrupted the answer. After a closed connection, the other node would send the request again."""
        self._outer.answer(EnvelopeResponse(None, ErrorCode.UNKNOWN_SERVER_ERROR))

    def answer(self, message: Any) -> None:
        """Send the answer."""
        if (self._key, self._version) == (ELECT_LEADERS, 0) and getattr(message, "error_code", 0) == _NOT_CONTROLLER:
            message = _NOT_CONTROLLER  # this version has no field for it, so the answer would look like a success
        if isinstance(message, ErrorCode):
            self._outer.answer(EnvelopeResponse(None, message))
            return
        try:
            data = b"".join(encode_response(self._key, self._version, 0, message))[SIZE_BYTES:]
        except ProtocolError:  # a text is too long for the version of the client
            self.answer(ErrorCode.UNKNOWN_SERVER_ERROR)
        else:
            self._outer.answer(EnvelopeResponse(data, ErrorCode.NONE))


def opened(sender: Peer, request: Request) -> tuple[Peer, Request]:
    """Return the client and its request from an envelope. Raises `ProtocolError`."""
    if sender.listener != CONTROLLERS:
        raise ProtocolError("only other nodes may forward requests")
    envelope = cast("EnvelopeRequest", request.body)
    key, version, _, client_id, body = decode_request(memoryview(bytearray(envelope.request_data)))
    if body is None:
        raise ProtocolError("a forwarded request cannot be read")
    return _client(sender, envelope), Request(key, version, client_id, body, _Token(request.token, key, version))


def _client(sender: Peer, envelope: EnvelopeRequest) -> Peer:
    if not envelope.client_host_address:
        return sender  # the node has made the request for itself
    try:
        principal = _PRINCIPAL.decode(envelope.request_principal or b"")
    except RecordsError:
        raise ProtocolError("the principal of a forwarded request cannot be read") from None
    host = f"/{_host(bytes(envelope.client_host_address))}"
    return Peer(sender.connection, host, sender.listener, f"{principal.kind}:{principal.name}", sender)
