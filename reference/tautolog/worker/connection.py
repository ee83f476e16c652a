"""A connection of the worker to one broker of any Kafka, with the user's settings for TLS and SASL.

It carries one request at a time, and opens itself when it is needed. A request that fails or is cancelled closes it, so an answer
never reaches another request. Each failure is a `KafkaError` whose text names the broker and the reason.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from typing import Any, NamedTuple

from tautolog.core.errors import ProtocolError
from tautolog.core.messages._base import Message
from tautolog.core.messages.api_versions import ApiVersionsRequest
from tautolog.core.messages.sasl_authenticate import SaslAuthenticateRequest
from tautolog.core.messages.sasl_handshake import SaslHandshakeRequest
from tautolog.wire.codec import decode_response, encode_request
from tautolog.wire.frames import SIZE_BYTES, frame_size
from tautolog.worker.logins import log_in
from tautolog.worker.refusals import AnswerError, NoAnswerError, RefusedError, name_of_code

SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
FIRST_ANSWER_BYTES, ANSWER_BYTES = 2**20, 2**31 - 1
"""The first answer is small, unless the peer speaks another protocol."""
BUFFER_BYTES = 2**20


class Address(NamedTuple):
    """Where a broker listens."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Api(NamedTuple):
    """A kind of request, and the versions that the worker can use."""

    name: str
    key: int
    lowest: int
    highest: int


class UnsupportedError(AnswerError):
    """The broker has none of these versions of a request."""


class Connection:
    """Sends requests to the broker at `address`. `settings` has the names of aiokafka."""

    def __init__(self, address: Address, settings: Mapping[str, Any]) -> None:
        self._address = address
        self._settings = settings
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._versions: dict[int, tuple[int, int]] = {}
        self._lock = asyncio.Lock()
        self._answers = 0
        self._used = 0.0

    async def ask(self, api: Api, request: Message, seconds: float) -> tuple[int, Any]:
        """Send a request in the highest version that both sides have. Return the version and the answer."""
        try:
            async with asyncio.timeout(seconds), self._lock:
                try:
                    if not self._is_usable():
                        await self._open()
                    lowest, highest = self._versions.get(api.key, (0, -1))
                    version = min(highest, api.highest)
                    if version >= max(lowest, api.lowest):
                        return version, await self._exchange(api.key, version, request)
                except BaseException:
                    self.close()
                    raise
        except (OSError, EOFError, ProtocolError) as error:
            raise self._explain(error) from error
        raise UnsupportedError(f"the broker at {self._address} has no {api.name} request of version {api.lowest}")

    def close(self) -> None:
        """Close the connection at once. The next request opens it again."""
        if self._streams:
            self._streams[1].transport.abort()
            self._streams = None

    def _is_usable(self) -> bool:
        if self._streams is None or self._streams[0].at_eof() or self._streams[1].is_closing():
            return False
        idle_ms = self._settings["connections_max_idle_ms"]
        return idle_ms is None or asyncio.get_running_loop().time() - self._used < idle_ms / 1000

    async def _open(self) -> None:
        self.close()
        self._answers = 0
        protocol = self._settings["security_protocol"]
        tls = self._settings["ssl_context"] if protocol.endswith("SSL") else None
        self._streams = await asyncio.open_connection(*self._address, ssl=tls, limit=BUFFER_BYTES)
        answer = await self._exchange(API_VERSIONS, 0, ApiVersionsRequest())
        if answer.error_code:
            raise AnswerError(f"the broker at {self._address} answers {name_of_code(answer.error_code)} to ApiVersions")
        self._versions = {api.api_key: (api.min_version, api.max_version) for api in answer.api_keys}
        if protocol.startswith("SASL"):
            mechanism = self._settings["sasl_mechanism"]
            answer = await self._exchange(SASL_HANDSHAKE, 1, SaslHandshakeRequest(mechanism))
            if answer.error_code:
                raise RefusedError(
                    f"the broker at {self._address} refuses a login with {mechanism}; "
                    f"its mechanisms: {', '.join(answer.mechanisms) or 'none'}"
                )
            await log_in(self._settings, self._address.host, self._authenticate)

    async def _authenticate(self, message: bytes) -> bytes:
        answer = await self._exchange(SASL_AUTHENTICATE, 0, SaslAuthenticateRequest(message))
        if answer.error_code:
            mechanism = self._settings["sasl_mechanism"]
            what = {"OAUTHBEARER": "the token", "GSSAPI": "the ticket of Kerberos"}.get(
                mechanism, f"the user {self._settings['sasl_plain_username']} or its password"
            )
            raise RefusedError(
                f"the broker at {self._address} refuses the login with {mechanism}: it does not accept {what} "
                f"({answer.error_message or name_of_code(answer.error_code)})"
            )
        return bytes(answer.auth_bytes)

    async def _exchange(self, key: int, version: int, request: Message) -> Any:
        assert self._streams is not None
        reader, writer = self._streams
        number = self._answers % 2**31
        writer.write(b"".join(encode_request(key, version, number, self._settings["client_id"], request)))
        limit = ANSWER_BYTES if self._answers else FIRST_ANSWER_BYTES
        frame = await reader.readexactly(frame_size(await reader.readexactly(SIZE_BYTES), limit=limit))
        answered, answer = decode_response(key, version, frame)
        if answered != number:
            raise ProtocolError(f"the answer to request {number} has the number {answered}")
        self._answers += 1
        self._used = asyncio.get_running_loop().time()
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
            return NoAnswerError(f"{broker} does not answer in time")
        if isinstance(error, ProtocolError):
            hint = "" if self._answers or protocol.endswith("SSL") else "; it may need TLS"
            return NoAnswerError(f"the answer of {broker} is not Kafka's protocol: {error}{hint}")
        if not isinstance(error, EOFError | ConnectionResetError | BrokenPipeError):
            return NoAnswerError(f"{broker} cannot be reached: {error}")
        # Brokers give no reason when they close a connection that lacks TLS or a login. The moment tells it.
        hint = ""
        if not self._answers:
            hint = (
                "; it may have no TLS, or refuse the certificate" if protocol.endswith("SSL") else "; it may need TLS"
            )
        elif self._answers == 1 and not protocol.startswith("SASL"):
            hint = "; it may need a login"
        return NoAnswerError(f"{broker} has closed the connection{hint}")
