"""Connections that follow the `Policy` of their listener: the rule for anonymous peers, and TLS.

TLS uses `ssl.SSLObject` on the plain transport. So the limits and the back-pressure of a `Connection` apply from the first byte, and a
failed handshake has a line in the audit log. The TLS transport of asyncio offers neither, and has a buffer of 256 KB for each peer.

Until its login is complete, a peer has little memory and time: `LOGIN_FRAME_BYTES`, `LOGIN_MS` and `MOST_LOGINS`.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from typing import Any, Final

import attrs

from tautolog.core.runtime.node import ANONYMOUS
from tautolog.core.security import audit
from tautolog.net.security.mechanisms import unexpected
from tautolog.net.security.names import distinguished_name
from tautolog.net.security.policy import Policy
from tautolog.net.security.tls import explain
from tautolog.net.server.connection import Connection, State, joined
from tautolog.net.server.kernel import acknowledge_now
from tautolog.net.server.listener import Listener
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.scram import LoginError

LOGIN_FRAME_BYTES: Final = 64 * 1024
LOGIN_MS: Final = 30_000
MOST_LOGINS: Final = 1024
"""If a listener has more incomplete logins, it closes the oldest. So silent peers cannot keep other clients out."""
LOGIN_READ_BYTES: Final = 4096
TLS_BYTES: Final = 64 * 1024
"""OpenSSL gets data in pieces of this size, because its buffers never shrink."""
TLS_SENT_BYTES: Final = 256 * 1024
"""A large answer goes to the socket in parts of this size."""
LONGEST_NAME: Final = 1024


class CheckedConnection(Connection):
    """A connection without a login. It ends when its listener does not allow anonymous peers."""

    __slots__ = ("_policy",)

    def __init__(self, policy: Policy, listener: Listener) -> None:
        super().__init__(listener)
        self._policy = policy

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self._state is State.OPEN:
            self._begin()

    def sweep(self, now_ms: int, idle_ms: int) -> None:
        """Also check whether the peer may stay."""
        super().sweep(now_ms, idle_ms)
        if self._state is State.OPEN:
            self._check(now_ms)

    def deny(self, error: LoginError) -> None:
        """End the connection with a line in the audit log."""
        if self._state is State.OPEN:
            self._audit(error)
            self._send()
            self.close()

    def _audit(self, error: LoginError) -> None:
        user = {"user": error.user} if error.user else {}
        self._listener.say(audit.AUDIT, audit.line("login-refused", self.peer, **user, reason=str(error)))

    def _begin(self) -> None:
        self._check(self.last_ms)

    def _check(self, now_ms: int) -> None:  # noqa: ARG002  # a subclass needs it
        if self.peer.principal == ANONYMOUS and not self._policy.allows_anonymous():
            self.deny(
                LoginError(
                    "the cluster has users, and allow.anonymous.listeners does not name this listener: connect to a listener with authentication"
                )
            )


class SecureConnection(CheckedConnection):
    """A connection with a login, and with TLS if its listener has it. Here the handshake of TLS is the login."""

    __slots__ = ("_deadline_ms", "_encrypted", "_incoming", "_loaded", "_logins", "_outgoing", "_tls")

    def __init__(self, policy: Policy, logins: dict[SecureConnection, None], listener: Listener) -> None:
        super().__init__(policy, listener)
        self._logins = logins  # the connections of this listener whose login is incomplete, the oldest first
        self._deadline_ms: int | None = None
        self._loaded = policy.current()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None
        self._encrypted = False

    def connection_lost(self, exc: Exception | None) -> None:
        self._logins.pop(self, None)
        super().connection_lost(exc)
        # The core may keep an open request, and with it this connection. The buffers of TLS have 80 KB or more.
        self._tls, self._incoming, self._outgoing = None, ssl.MemoryBIO(), ssl.MemoryBIO()

    # the login

    def _begin(self) -> None:
        if self._loaded.tls is not None:
            self._tls = self._loaded.tls.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._begin_login()

    def _begin_login(self) -> None:
        self._deadline_ms = self.last_ms + LOGIN_MS
        most = int(self._policy.settings().get("sasl.server.max.receive.size", 0))
        self._frame_limit = most if 0 <= most < LOGIN_FRAME_BYTES else LOGIN_FRAME_BYTES  # -1 means no limit
        self._logins[self] = None
        if len(self._logins) > MOST_LOGINS:
            oldest = next(iter(self._logins))
            del self._logins[oldest]
            oldest.deny(
                LoginError(
                    "too many logins are incomplete, and this is the oldest: look for clients that connect but do not authenticate"
                )
            )

    def _end_login(self, user: str | None) -> None:
        """Serve the peer as this user from now on. Raises `LoginError`."""
        if user is not None:
            principal = f"User:{user}"
            if not 0 < len(user) <= LONGEST_NAME or not user.isprintable() or principal == ANONYMOUS:
                raise LoginError("a user cannot have this name", user)
            if self.peer.principal not in {ANONYMOUS, principal}:
                raise LoginError("a connection cannot change its user", user)
            self.peer = attrs.evolve(self.peer, principal=principal)
        self._logins.pop(self, None)
        self._deadline_ms = None
        self._frame_limit = self._listener.frame_limit

    def _check(self, now_ms: int) -> None:
        if self._deadline_ms is None:
            super()._check(now_ms)
        elif now_ms > self._deadline_ms:
            self.deny(LoginError(f"no login within {LOGIN_MS // 1000} s: check the client's security.protocol"))

    def _handshake(self, tls: ssl.SSLObject) -> None:
        tls.do_handshake()
        self._encrypted = True
        acknowledge_now(self._transport)  # in TLS 1.3, no message of this side follows that could carry the ACK
        if not self._policy.protocol.sasl:
            assert self._loaded.rules is not None
            try:
                certificate: Any = tls.getpeercert()
                user = self._loaded.rules.user(distinguished_name(certificate["subject"])) if certificate else None
            except LoginError:
                raise
            except Exception as error:  # noqa: BLE001  # an odd certificate must not stop the node
                raise unexpected(error) from None
            self._end_login(user)
            self._check(self.last_ms)

    # bytes

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer for the next bytes. Encrypted bytes pass through the shared buffer."""
        room = super().get_buffer(sizehint) if self._tls is None else self._listener.shared_buffer[:TLS_BYTES]
        return room if self._deadline_ms is None else room[:LOGIN_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """Decrypt the received bytes, and serve the requests in them."""
        if self._tls is None or self._state is not State.OPEN:
            super().buffer_updated(nbytes)
            return
        self._incoming.write(self._listener.shared_buffer[:nbytes])
        try:
            self._ended = self._decrypt(self._tls)
        except LoginError as error:
            self.deny(error)
        except ssl.SSLError as error:
            self.deny(LoginError(explain(error)))
        self._flush()
        super().buffer_updated(0)
        if self._ended:  # the last requests of a peer can arrive together with its end of TLS
            self._close_if_served()

    def _decrypt(self, tls: ssl.SSLObject) -> bool:
        """Move all complete TLS records to the receive buffer. Return whether the peer has ended TLS."""
        try:
            if not self._encrypted:
                self._handshake(tls)
            while self._state is State.OPEN and (self._incoming.pending or tls.pending()):
                room = self._buffer.room()
                count: int = tls.read(len(room), room)  # type: ignore[assignment]  # with a buffer, it returns a count
                if not count:
                    return True
                self._buffer.end += count
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            return True
        return False

    def _write(self, data: Buffer) -> None:
        if self._tls is None:
            self._transport.write(data)
        else:
            self._write_all([data])

    def _write_all(self, chunks: list[Buffer]) -> None:
        """Encrypt and send in parts, so that the peer decrypts one part while this side encrypts the next."""
        if self._tls is None:
            super()._write_all(chunks)
            return
        pieces: list[Buffer] = []
        size = 0
        for chunk in joined(chunks):
            view = memoryview(chunk)
            for begin in range(0, len(view), TLS_BYTES):
                try:
                    size += self._tls.write(view[begin : begin + TLS_BYTES])
                except ssl.SSLError:  # TLS has failed or ended before
                    self.abort()
                    return
                pieces.append(self._outgoing.read())
                if size >= TLS_SENT_BYTES:
                    super()._write_all(pieces)
                    if self._transport.is_closing():  # the peer has gone
                        return
                    pieces, size = [], 0
        if len(pieces) == 1:
            self._transport.write(pieces[0])
        elif pieces:
            super()._write_all(pieces)

    def _flush(self) -> None:
        """Send the messages of TLS itself: its handshake and its alerts."""
        if self._outgoing.pending and not self._transport.is_closing():
            self._transport.write(self._outgoing.read())

    def _end_tls(self) -> None:
        if self._tls is not None and self._encrypted:
            with contextlib.suppress(ssl.SSLError):  # the answer of the peer is not needed
                self._tls.unwrap()
        self._flush()

    def close(self) -> None:
        """End TLS, and then the connection."""
        if self._state in {State.OPEN, State.DRAINING}:
            self._after_writes(self._end_tls)
        super().close()

    def finish(self) -> None:
        """End TLS, and then the sending side."""
        if self._state is State.STOPPING:
            self._after_writes(self._end_tls)
        super().finish()
