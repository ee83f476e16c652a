"""The SASL login of a connection. The node gets no request except ApiVersions before the login is complete.

    state        accepted requests                      next state
    new          ApiVersions, SaslHandshake             exchanging
    exchanging   SaslAuthenticate                       exchanging, or logged in
    logged in    all                                    exchanging, after SaslHandshake, if the login can expire (KIP-368)
    expired      SaslHandshake                          exchanging

Any other request closes the connection. It is not decoded, except that ApiVersions and SaslHandshake first get
ILLEGAL_SASL_STATE during the exchange. A second login must have the same mechanism and the same user. A
connection has one attempt: a failure is answered after `connection.failed.authentication.delay.ms`, and closes it. The client does not
learn the reason, but the audit log has it. After SaslHandshake version 0, the messages of SASL are frames without a header.

A refused token first gets the error challenge of RFC 7628. A request that waits for records or for a group ends with its login.

The listener's next sweep closes the connections of a deleted user, also if a new user has got its name meanwhile. So it
does after `user add --disconnect`. Otherwise a connection ends an hour after a sweep has first seen that its password
is no longer the present one, unless it logs in again. That needs no record, because no connection outlives its broker.
Whenever a login ends, a producer still gets the responses to its stored records, so that it does not repeat them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Any, Final

from tautolog.core.runtime.node import ANONYMOUS
from tautolog.core.runtime.ports import Instant
from tautolog.net.security.connections import CheckedConnection, SecureConnection
from tautolog.net.security.mechanisms import INVALID_TOKEN, Exchange, Step, Success, TokenError, advance
from tautolog.net.security.policy import Policy
from tautolog.net.server.answers import OpenRequest
from tautolog.net.server.connection import Connection, State
from tautolog.net.server.listener import Listener
from tautolog.protocol.codec import decode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.api_keys import (
    API_VERSIONS,
    FETCH,
    JOIN_GROUP,
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    SHARE_FETCH,
    SYNC_GROUP,
)
from tautolog.protocol.messages.api_versions import ApiVersionsResponse
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from tautolog.protocol.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from tautolog.protocol.scram import REPLACED_PASSWORD_MS, LoginError

MOST_API_VERSIONS: Final = 4
"""A client repeats ApiVersions if the broker does not know its version."""
LONGEST_LOGIN_MS: Final = 2**31 - 1
"""Some clients keep the lifetime in a timer of 32 bits."""
WAITING: Final = frozenset({FETCH, JOIN_GROUP, SYNC_GROUP, SHARE_FETCH})
"""The client decides how long these requests wait, and their answers have new data."""
EXPIRED: Final = "the login has expired: the client must reauthenticate in time, or reconnect"


def connections_of(policy: Policy) -> Callable[[Listener], Connection]:
    """Return the function that creates the connections of a listener."""
    if policy.protocol.sasl:
        return partial(SaslConnection, policy, {})
    return partial(SecureConnection, policy, {}) if policy.protocol.tls else partial(CheckedConnection, policy)


@cache
def _hashing() -> ThreadPoolExecutor:
    """The one thread that hashes passwords.

    Many logins therefore wait for each other, but other requests do not wait for logins.
    """
    return ThreadPoolExecutor(1, "passwords")


class _WithoutHeader(OpenRequest):
    """A message of SASL after SaslHandshake version 0. A failure has no answer."""

    __slots__ = ()

    def encode(self, message: Any) -> list[Buffer]:
        return [] if message.error_code else [len(message.auth_bytes).to_bytes(SIZE_BYTES) + message.auth_bytes]


class SaslConnection(SecureConnection):
    """A connection of a SASL listener."""

    __slots__ = (
        "_asked",
        "_challenged",
        "_exchange",
        "_expires_ms",
        "_expiry",
        "_mechanism",
        "_password_id",
        "_replaced_ms",
        "_revocation_count",
        "_waiting",
        "_without_header",
    )

    def __init__(self, policy: Policy, logins: dict[SecureConnection, None], listener: Listener) -> None:
        super().__init__(policy, logins, listener)
        self._asked = 0
        self._mechanism = ""
        self._without_header = False
        self._exchange: Exchange | None = None
        self._challenged = False
        self._revocation_count = 0  # that of the policy when the first login began
        self._password_id: bytes | None = None
        self._replaced_ms: int | None = None
        self._expires_ms: int | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._waiting: asyncio.Future[Step] | asyncio.TimerHandle | None = None

    def connection_lost(self, exc: Exception | None) -> None:
        """Also drop the work for an incomplete login."""
        for pending in (self._waiting, self._expiry):
            if pending is not None:
                pending.cancel()
        self._waiting = self._expiry = self._exchange = None
        super().connection_lost(exc)

    def _check(self, now_ms: int) -> None:
        super()._check(now_ms)
        if self.peer.principal == ANONYMOUS:
            return
        user = self.peer.principal.removeprefix("User:")
        if reason := self._policy.revocation(user, self._mechanism, self._revocation_count):
            self._log_out(LoginError(reason, user))
        elif self._password_id == self._policy.password_id(user, self._mechanism) or self._password_id is None:
            self._replaced_ms = None
        elif self._replaced_ms is None:
            self._replaced_ms = now_ms
        elif now_ms - self._replaced_ms >= REPLACED_PASSWORD_MS:
            self._log_out(LoginError("the password of this connection was replaced an hour ago", user))

    def _log_out(self, error: LoginError) -> None:
        if self._state is State.OPEN:
            self._audit(error)
            self.drain()

    def _share(self) -> bool:
        is_valid = self._expires_ms is None or self._listener.now().monotonic_ms < self._expires_ms
        return self._deadline_ms is None and is_valid and super()._share()

    def _request(self, now: Instant, frame: memoryview) -> int:
        key = int.from_bytes(frame[:2])
        if self._deadline_ms is not None:
            self._before_login(now, key, frame)
        elif self._expires_ms is None or (key != SASL_HANDSHAKE and now.monotonic_ms < self._expires_ms):
            return super()._request(now, frame)
        elif key == SASL_HANDSHAKE:
            self._loaded = self._policy.current()
            self._begin_login()
            self._choose(*self._open(frame))
        else:
            self._log_out(LoginError(EXPIRED))
        return 1

    def _before_login(self, now: Instant, key: int, frame: memoryview) -> None:
        if self._without_header:
            request = _WithoutHeader(self, SASL_AUTHENTICATE, 0, 0)
            self._answers.open.append(request)
            self._authenticate(request, SaslAuthenticateRequest(bytes(frame)))
        elif key == SASL_AUTHENTICATE and self._mechanism:
            self._authenticate(*self._open(frame))
        elif key == SASL_HANDSHAKE and self._mechanism:
            refusal = SaslHandshakeResponse(ErrorCode.ILLEGAL_SASL_STATE)
            self._fail(self._open(frame)[0], refusal, LoginError("a second handshake during the login"))
        elif key == SASL_HANDSHAKE:
            self._choose(*self._open(frame))
        elif key == API_VERSIONS and self._mechanism:
            self._refuse_versions(*self._open(frame))
        elif key == API_VERSIONS and self._asked < MOST_API_VERSIONS:
            self._asked += 1
            super()._request(now, frame)
        else:
            self.deny(LoginError(f"a request with API key {key} before the login: configure the client for SASL"))

    def _open(self, frame: memoryview) -> tuple[OpenRequest, Any]:
        """Decode a request of SASL. Later requests wait until it has an answer."""
        key, version, correlation_id, _, body = decode_request(frame)
        request = OpenRequest(self, key, version, correlation_id)
        self._answers.open.append(request)
        return request, body

    def _refuse_versions(self, request: OpenRequest, body: Message | None) -> None:
        if body is None:  # the version is unknown, but each client can read version 0
            request.version = 0
        response = ApiVersionsResponse(ErrorCode.ILLEGAL_SASL_STATE)
        self._fail(request, response, LoginError("ApiVersions during the login: it must precede the handshake"))

    def _choose(self, request: OpenRequest, body: SaslHandshakeRequest) -> None:
        answer = SaslHandshakeResponse(ErrorCode.NONE, list(self._loaded.mechanisms))
        if body.mechanism not in self._loaded.mechanisms:
            answer.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            self._fail(
                request,
                answer,
                LoginError(f"the mechanism {body.mechanism[:20]} is not enabled: check the client's sasl.mechanism"),
            )
        elif self._mechanism not in {"", body.mechanism}:
            self._fail(request, answer, LoginError("a connection cannot change its mechanism"))
        else:
            self._mechanism, self._without_header = body.mechanism, request.version == 0
            request.answer(answer)

    def _authenticate(self, request: OpenRequest, body: SaslAuthenticateRequest) -> None:
        mechanism = self._loaded.mechanisms[self._mechanism]
        if self._challenged:
            failed = SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, INVALID_TOKEN.decode())
            self._end_later(request, failed)
            return
        if self._exchange is not None:
            self._answer(request, advance(self._exchange, bytes(body.auth_bytes)))
            return
        if self.peer.principal == ANONYMOUS:
            self._revocation_count = self._policy.revocation_count
        self._exchange = mechanism.begin(bytes(body.auth_bytes))
        if mechanism.slow:
            self._waiting = self._listener.loop.run_in_executor(_hashing(), advance, self._exchange, None)
            self._waiting.add_done_callback(partial(self._hashed, request))
        else:
            self._answer(request, advance(self._exchange, None))

    def _hashed(self, request: OpenRequest, step: asyncio.Future[Step]) -> None:
        if self._state is State.OPEN:
            self._answer(request, step.result())

    def _answer(self, request: OpenRequest, step: Step) -> None:
        if isinstance(step, bytes):
            request.answer(SaslAuthenticateResponse(ErrorCode.NONE, None, step))
            return
        self._exchange = None
        if isinstance(step, TokenError):
            self._audit(step)  # now, because the client may never answer
            self._challenged = True
            request.answer(SaslAuthenticateResponse(ErrorCode.NONE, None, INVALID_TOKEN))
            return
        if isinstance(step, LoginError):
            text = f"Authentication failed: invalid credentials for {self._mechanism}"
            self._fail(request, SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, text), step)
            return
        try:
            self._end_login(step.user)
        except LoginError as error:
            self._answer(request, error)
        else:
            self._password_id = step.password_id
            self._replaced_ms = None
            request.answer(SaslAuthenticateResponse(ErrorCode.NONE, None, step.last, self._set_expiry(step)))

    def _set_expiry(self, success: Success) -> int:
        """Return the lifetime of the login, or 0 if it does not expire."""
        now = self._listener.now()
        lifetime_ms = min(self._loaded.mechanisms[self._mechanism].lifetime_ms, LONGEST_LOGIN_MS)
        if success.expires_ms is not None:
            left_ms = max(success.expires_ms - now.wall_ms, 1000)  # the allowed clock skew accepts a late token
            lifetime_ms = min(lifetime_ms or LONGEST_LOGIN_MS, left_ms)
        self._expires_ms = now.monotonic_ms + lifetime_ms if lifetime_ms else None
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = self._listener.loop.call_later(lifetime_ms / 1000, self._expire) if lifetime_ms else None
        return lifetime_ms

    def _expire(self) -> None:
        """An idle connection stays, because its client may log in again before its next request."""
        if any(request.key in WAITING and request.answer_bytes is None for request in self._answers.open):
            self._log_out(LoginError(EXPIRED))

    def _fail(self, request: OpenRequest, answer: Message, error: LoginError) -> None:
        self._audit(error)
        self._end_later(request, answer)

    def _end_later(self, request: OpenRequest, answer: Message) -> None:
        delay_ms = int(self._policy.settings().get("connection.failed.authentication.delay.ms", 0))
        self._waiting = self._listener.loop.call_later(delay_ms / 1000, self._end_with, request, answer)

    def _end_with(self, request: OpenRequest, answer: Message) -> None:
        if self._state is State.OPEN and not self._transport.is_closing():
            request.answer(answer)
            self._send()
            self.close()
