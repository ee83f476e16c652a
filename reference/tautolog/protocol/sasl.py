"""The client's side of a SASL login, without I/O. The commands, the worker and a node that calls another node all use it."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import Any, Final

from tautolog.protocol import scram
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import SASL_AUTHENTICATE, SASL_HANDSHAKE
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from tautolog.protocol.messages.sasl_handshake import SaslHandshakeRequest
from tautolog.protocol.scram import LoginError

Requests = Generator[tuple[int, int, Message], Any, None]
"""Yields the key, the version and the body of each request, and receives its answer."""
Exchange = Generator[bytes, bytes, None]
"""Yields each message of a mechanism, and receives the broker's."""

_WITHOUT_PASSWORD: Final = {"OAUTHBEARER": "the token", "GSSAPI": "the ticket of Kerberos"}


class MechanismError(LoginError):
    """The broker does not have the mechanism. `offered` names those that it has."""

    def __init__(self, mechanism: str, offered: list[str]) -> None:
        self.offered = ", ".join(offered) or "none"
        super().__init__(f"it does not accept {mechanism}; its mechanisms: {self.offered}")


class CredentialsError(LoginError):
    """The broker has refused `what` with this `answer`."""

    def __init__(self, what: str, answer: SaslAuthenticateResponse) -> None:
        super().__init__(f"it refuses {what}")
        self.what = what
        self.answer = answer


def login(mechanism: str, user: str | None, exchange: Exchange) -> Requests:
    """Carry the messages of a mechanism in requests. `user` is only for the error. Raises `LoginError`."""
    answer = yield SASL_HANDSHAKE, 1, SaslHandshakeRequest(mechanism)
    if answer.error_code:
        raise MechanismError(mechanism, answer.mechanisms)
    message = next(exchange)
    while not (answer := (yield SASL_AUTHENTICATE, 0, SaslAuthenticateRequest(message))).error_code:
        try:
            message = exchange.send(bytes(answer.auth_bytes))
        except StopIteration:
            return
    raise CredentialsError(_WITHOUT_PASSWORD.get(mechanism, f"the user {user} or its password"), answer)


def with_password(mechanism: str, user: str, password: str, nonce: str) -> Exchange:
    """PLAIN (RFC 4616), or one of the SCRAM mechanisms, which need a random `nonce`."""
    if mechanism in scram.BY_NAME:
        yield from scram.BY_NAME[mechanism].client(user, password, nonce.encode())
    else:
        yield f"\0{user}\0{password}".encode()


def with_token(token: str, extensions: Mapping[str, str]) -> Exchange:
    """OAUTHBEARER (RFC 7628)."""
    pairs = "".join(f"{name}={value}\x01" for name, value in {"auth": f"Bearer {token}", **extensions}.items())
    if (yield f"n,,\x01{pairs}\x01".encode()):
        yield b"\x01"  # the answer describes an error, and the broker waits for this confirmation
        raise LoginError("it refuses the token")
