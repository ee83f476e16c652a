"""A connection of the worker to one broker of any Kafka, with the user's settings for TLS and SASL.

It carries one request at a time, and opens itself when it is needed. A request that fails or is cancelled closes it, so an answer
never reaches another request. Each failure is a `KafkaError` whose text names the broker and the reason.

A request gets a new connection if the old one may no longer work: after an unexpected error code (`retries.py`), when
it has been idle, and before its login expires (KIP-368). That costs a handshake more than a second login on the same
connection, but also works if the new token names another principal, which a broker refuses there.
The transactional producers are aiokafka's (`kafka.py`), and log in again only when the broker has closed a connection.

So a new connection must not need what the old one did not: a free thread (`own_threads.py`), DNS (`common/lookups.py`)
or the server of the tokens (`tokens.py`).

A broker may also tell no lifetime, and deny each request once the token has expired, as Strimzi's authorizer does. A
kept token can be near its end at the login, so its expiry ends a connection, too. But other brokers never look at the
token again, so the connection stays for as long as no later token is at hand.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import socket
import ssl
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from tautolog.client.managed import IDLE_MS, USED_LIFETIME
from tautolog.client.protocol import Api, Session, name_of_code
from tautolog.common.oauth import OAuthToken
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.worker.connections.credentials import CREDENTIALS, Credentials
from tautolog.worker.connections.logins import log_in
from tautolog.worker.connections.own_threads import own_threads
from tautolog.worker.connections.refusals import AnswerError, NoAnswerError, RefusedError, TooManyConnectsError
from tautolog.worker.connections.retries import has_unexpected_error
from tautolog.worker.connections.tokens import tokens_of

BUFFER_BYTES = 2**20
LONGEST_THROTTLE_SECONDS = 300.0
LOGIN_TRIES = 4
"""Above a broker's connection rate, a login is repeated after a second or two, as Amazon MSK advises."""
SASL_AUTHENTICATE = Api(api_keys.SASL_AUTHENTICATE, 0, 1)
"""Version 1 tells the lifetime."""

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Address(NamedTuple):
    """Where a server listens."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class UnsupportedError(AnswerError):
    """The broker has none of these versions of a request."""


class BrokerConnection:
    """Sends requests to the broker at `address`. `settings` has the names of aiokafka."""

    def __init__(self, address: Address, settings: Mapping[str, Any]) -> None:
        self._address = address
        self._settings = settings
        self._tokens = tokens_of(settings)
        self._credentials: Credentials | None = settings.get(CREDENTIALS)
        self._streams: _Streams | None = None
        self._session = Session(settings["client_id"])
        self._lock = asyncio.Lock()
        self._used = 0.0
        self._logged_in_until = math.inf
        self._token: OAuthToken | None = None
        self._token_used_until = math.inf  # by the wall clock, as its expiry
        self._throttled_until = 0.0

    async def ask(self, api: Api, request: Message, seconds: float) -> tuple[int, Any]:
        """Send a request in the highest version that both sides have. Return the version and the answer."""
        while True:
            # A broker that throttles reads no request for this time (KIP-219). The wait is no failure, so the timeout follows it.
            until = self._throttled_until
            if (wait := until - asyncio.get_running_loop().time()) > 0:
                await asyncio.sleep(wait)
            try:
                async with asyncio.timeout(seconds), self._lock:
                    if (
                        self._throttled_until == until
                    ):  # or else the answer to the request before this one was throttled
                        return await self._ask(api, request)
            except (OSError, EOFError, ProtocolError) as error:
                raise self._explain(error) from error

    async def _ask(self, api: Api, request: Message) -> tuple[int, Any]:
        try:
            if not self._is_usable():
                await self._open()
            if (version := self._session.version(api)) is not None:
                response = await self._exchange(api.key, version, request)
                if has_unexpected_error(response):
                    self.close()
                return version, response
        except BaseException:
            self.close()
            raise
        raise UnsupportedError(
            f"the broker at {self._address} does not support {api.name} version {api.lowest}, which a worker needs: use a broker that does"
        )

    def close(self) -> None:
        """Close the connection at once. The next request opens it again."""
        if self._streams:
            self._streams[1].transport.abort()
            self._streams = None

    def _is_usable(self) -> bool:
        if self._streams is None or self._streams[0].at_eof() or self._streams[1].is_closing():
            return False
        if self._has_outdated_token():
            return False
        now, idle_ms = asyncio.get_running_loop().time(), self._settings["connections_max_idle_ms"]
        return now < self._logged_in_until and (idle_ms is None or now - self._used < idle_ms / 1000)

    def _has_outdated_token(self) -> bool:
        if self._tokens is None or self._token is None:
            return False
        return time.time() >= self._token_used_until and self._tokens.has_successor(self._token)

    async def _open(self) -> None:
        if (credentials := self._credentials) is None:
            await self._connect_and_log_in()
            return
        tried = credentials.current
        self._settings = {**self._settings, **tried}
        try:
            await self._connect_and_log_in()
        except ConnectionRefusedError:  # the broker is down, and has not seen the credentials
            raise
        except (RefusedError, ssl.SSLError, EOFError, ConnectionError):  # a broker may close without a response
            if (renewed := await credentials.instead_of(tried)) is None:
                raise
            self._settings = {**self._settings, **renewed}
            await self._connect_and_log_in()
            credentials.accept(renewed)

    async def _connect_and_log_in(self) -> None:
        await self._connect()
        if self._tokens is None:
            await self._log_in(None)
            return
        token, is_new = await self._tokens.get()
        try:
            await self._log_in(token)
        except (RefusedError, EOFError, ConnectionError):  # a broker may close the connection without a response
            if is_new:
                raise
            token = await self._tokens.instead_of(token)
            await self._connect()
            await self._log_in(token)
        now = time.time()
        self._token = token
        self._token_used_until = now + USED_LIFETIME * ((token.expires_at or math.inf) - now)

    async def _connect(self) -> None:
        self.close()
        self._session = Session(self._settings["client_id"])
        protocol = self._settings["security_protocol"]
        tls = self._settings["ssl_context"] if protocol.endswith("SSL") else None
        with own_threads():
            self._streams = await _open_streams(self._address, tls)
        _keep_alive(self._streams[1].get_extra_info("socket"))
        answer = await self._exchange(*Session.first_request())
        if answer.error_code:
            raise AnswerError(
                f"the broker at {self._address} returned {name_of_code(answer.error_code)} for ApiVersions; check that broker's log"
            )
        self._session.learn(answer)

    async def _log_in(self, token: OAuthToken | None) -> None:
        if not self._settings["security_protocol"].startswith("SASL"):
            return
        broker = f"the broker at {self._address}"
        for _ in range(LOGIN_TRIES - 1):
            with contextlib.suppress(TooManyConnectsError):
                await log_in(self._settings, self._address.host, broker, self._login_step, token)
                return
            await asyncio.sleep(random.uniform(1, 2))  # noqa: S311  # jitter
            await self._connect()
        await log_in(self._settings, self._address.host, broker, self._login_step, token)

    async def _login_step(self, key: int, version: int, request: Message) -> Any:
        if key != SASL_AUTHENTICATE.key:
            return await self._exchange(key, version, request)
        began = asyncio.get_running_loop().time()
        response = await self._exchange(key, self._session.version(SASL_AUTHENTICATE) or version, request)
        lifetime_ms = response.session_lifetime_ms
        self._logged_in_until = began + USED_LIFETIME * lifetime_ms / 1000 if lifetime_ms > 0 else math.inf
        return response

    async def _exchange(self, key: int, version: int, request: Message) -> Any:
        assert self._streams is not None
        reader, writer = self._streams
        writer.write(self._session.request(key, version, request))
        size = self._session.answer_size(await reader.readexactly(SIZE_BYTES))
        answer = self._session.answer(await reader.readexactly(size))
        self._used = asyncio.get_running_loop().time()
        if (throttle_ms := getattr(answer, "throttle_time_ms", 0)) > 0:
            self._throttled_until = self._used + min(throttle_ms / 1000, LONGEST_THROTTLE_SECONDS)
        return answer

    def _explain(self, error: Exception) -> AnswerError:
        broker, protocol = f"the broker at {self._address}", self._settings["security_protocol"]
        if isinstance(error, ssl.SSLCertVerificationError):
            return RefusedError(f"the certificate of {broker} is not trusted: {error.verify_message}")
        if isinstance(error, ssl.SSLError):
            reason = getattr(error, "reason", None) or str(error)
            if "ALERT" in reason and any(word in reason for word in ("CERTIFICATE", "UNKNOWN_CA")):
                return RefusedError(f"{broker} refuses the certificate of this worker, or needs one: {reason}")
            return NoAnswerError(f"TLS with {broker} has failed: {reason}")
        if isinstance(error, TimeoutError):
            return NoAnswerError(f"{broker} did not respond in time")
        if isinstance(error, ProtocolError):
            hint = "" if self._session.answers or protocol.endswith("SSL") else "; it may need TLS"
            return NoAnswerError(f"the response of {broker} is not in Kafka's protocol: {error}{hint}")
        if not isinstance(error, EOFError | ConnectionResetError | BrokenPipeError):
            return NoAnswerError(f"{broker} cannot be reached: {error}")
        # Brokers give no reason when they close a connection that lacks TLS or a login. The moment tells it.
        hint = ""
        if not self._session.answers:
            hint = (
                "; it may have no TLS, or refuse the certificate" if protocol.endswith("SSL") else "; it may need TLS"
            )
        elif self._session.answers == 1 and not protocol.startswith("SASL"):
            hint = "; it may require SASL"
        return NoAnswerError(f"{broker} has closed the connection{hint}")


def never_long_idle(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The settings for heartbeats and commits, whose connections no setting keeps for longer than `IDLE_MS`."""
    return {**settings, "connections_max_idle_ms": min(settings.get("connections_max_idle_ms") or IDLE_MS, IDLE_MS)}


async def _open_streams(address: Address, tls: ssl.SSLContext | None) -> _Streams:
    """As `asyncio.open_connection`, but a cancellation aborts the connection.

    At the end of a handshake, an event loop would begin the shutdown of TLS instead. That waits for the broker, so the
    connection could outlast the loop.
    """
    opened: list[_Streams] = []

    def new_protocol() -> asyncio.StreamReaderProtocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(BUFFER_BYTES), lambda *streams: opened.append(streams))

    try:
        await asyncio.get_running_loop().create_connection(new_protocol, *address, ssl=tls)
        return opened.pop()
    finally:
        while opened:
            opened.pop()[1].transport.abort()


def _keep_alive(connected: socket.socket | None) -> None:
    """A connection also looks idle while a JoinGroup waits for the other members, which may take minutes."""
    idle_option = getattr(socket, "TCP_KEEPIDLE", None) or getattr(socket, "TCP_KEEPALIVE", None)  # Linux, or macOS
    if connected is not None and idle_option is not None:
        with contextlib.suppress(OSError):  # the first request reports a connection that is closed already
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            connected.setsockopt(socket.IPPROTO_TCP, idle_option, IDLE_MS // 1000)
