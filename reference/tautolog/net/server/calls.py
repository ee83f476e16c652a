"""Requests to other nodes: each `Call` that the node makes gets exactly one outcome.

Calls to one address with the same channel share a connection, and get their answers in order. The first call opens the connection.
The first request on it is ApiVersions, which returns the supported versions of the other side. A login follows, if the listener
needs one. When a connection ends, all calls on
it fail, and the next call opens a new connection. A call fails when no byte has moved for its timeout. That closes the connection,
because the answers to later calls would be late too.

Calls are not retried here: only the node knows whether that is safe. The node gets an outcome in a later step, never during
`Calls.send`.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from ipaddress import ip_address
from typing import Any, Final, NamedTuple, cast

from tautolog.common.lookups import Lookups, look_up_in_own_thread
from tautolog.core.quorum import discovery
from tautolog.core.runtime.node import Address, Answer, Call, Failure, FailureKind, Outcome
from tautolog.core.runtime.queues import LINK_BYTES
from tautolog.net.allocator import unfilled
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.tls import explain
from tautolog.net.server.envelopes import unwrap, wrap
from tautolog.net.server.node import Say
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.frames import MAX_FRAME, SIZE_BYTES, split
from tautolog.protocol.messages.api_keys import API_VERSIONS, ENVELOPE
from tautolog.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from tautolog.protocol.sasl import Requests
from tautolog.protocol.scram import LoginError

LARGEST_ANSWER: Final = 0x4000_0000
READ_BYTES: Final = 64 * 1024
"""The size of the first read of an answer. The rest of a larger one is read to its final place."""
TRUSTED_BYTES: Final = 4 << 20
"""The most memory that an answer gets because of its announced size. It gets more memory only as its bytes arrive."""
LARGEST_FORWARDED: Final = 16 << 20
"""The limit for the request of a client: twice the largest batch of metadata. Other calls have the limit of the listener."""
PROGRESS_S: Final = 0.2
"""The interval at which the node learns that an answer still arrives."""
LOOKUP_S: Final = 0.2
"""A connection waits this long for a new address if it has an older one. An election can afford it."""
FRESH_S: Final = 1.0
"""An address of this age needs no check. Otherwise a slow resolver that rotates addresses would end each connection."""
RECHECK_S: Final = 1.0
"""The pause after a failed lookup, while a connection uses an older address."""
MAX_SILENT_ADDRESSES: Final = 16
"""The limit for each host, because a node in a container gets a new address at each start."""
CONNECT_S: Final = 3.0
"""The kernel waits longer and longer between its attempts to connect. A new attempt notices sooner that a network works again."""
MOST_REFUSALS: Final = 10
"""The number of connections to an address that may end without an answered call before the calls pause. A crash ends a
few connections, and the next call must notice the crash at once."""
REFUSED_PAUSE_S: Final = 1.0
"""After each further refusal, calls fail for this time without a new connection. Handshakes and logins cost much CPU time."""
VERSIONS_S: Final = 1.0
"""After this time without a byte from the other side, a call that it does not support ends an idle connection.

Such a call sends nothing. So nothing else would show that the other side has lost its power, and has returned with more APIs.
"""

Versions = tuple[int, int]
Destination = tuple[str, int, str]
"""Host, port and channel."""


class Secured(NamedTuple):
    """`client()` returns the TLS context and the login for a new connection. `say` logs why they fail."""

    client: Callable[[], ClientSecurity | None]
    say: Say


class Calls:
    """All connections from one node to others. `answered(number, outcome)` passes the outcome of a call to the node."""

    def __init__(self, answered: Callable[[int, Outcome], None], secured: Secured | None = None) -> None:
        self.answered = answered
        self.secured = secured
        self.progress: Callable[[Any], None] = lambda _mark: None
        """Passes the `progress` of a call to the node."""
        self.contain: Callable[[str, Exception], None] = lambda _what, _error: None
        """Reports a bug that has ended one call."""
        self.problems: dict[Address, str] = {}
        """The last logged problem with TLS or the login, for each address."""
        self.refusals: dict[Address, tuple[int, float]] = {}
        """The number of refusals since the last answered call, and the time of the last one, for each address."""
        self.loop = asyncio.get_running_loop()
        self.shared_buffer = memoryview(bytearray(READ_BYTES))
        self._channels: dict[Destination, _Channel] = {}
        self._lookups = Lookups(look_up_in_own_thread, LOOKUP_S)
        self._silent: dict[str, list[str]] = {}

    def send(self, call: Call) -> None:
        """Send a request, over a new connection if there is none."""
        destination = (*call.to, call.channel)
        channel = self._channels.get(destination)
        if channel is None:
            count, last_s = self.refusals.get(call.to, (0, 0.0))
            if count > MOST_REFUSALS and self.loop.time() < last_s + REFUSED_PAUSE_S:
                # Either side may have refused: this node does so if the other's certificate has expired.
                failure = Failure(FailureKind.UNREACHABLE, f"connections to {call.to[0]}:{call.to[1]} keep failing")
                self.loop.call_soon(lambda: self.answered(call.number, failure))  # `close` may replace `answered`
                return
            channel = self._channels[destination] = _Channel(self, destination)
        channel.send(call)

    async def addresses(self, host: str) -> list[str]:
        """The IP addresses of a host. The one that was silent most recently comes last.

        Each node stays connected to the others (`tautolog.core.peers`), so it knows them before a failover needs them.
        """
        if _is_address(host):
            return [host]
        entries = await self._lookups.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        ranks = {address: rank for rank, address in enumerate(self._silent.get(host, ()))}
        return sorted((entry[4][0] for entry in entries), key=lambda address: ranks.get(address, -1))

    def is_fresh(self, host: str) -> bool:
        """Whether the result of `addresses` is a recent one of the resolver, or has needed none."""
        received_s = self._lookups.received_at(host, None, type=socket.SOCK_STREAM)
        return _is_address(host) or self.loop.time() <= received_s + FRESH_S

    async def has_address(self, host: str, address: str) -> bool:
        """Wait until the resolver has addresses for the host, and return whether this one is among them."""
        while True:
            try:
                entries = await self._lookups.ask_resolver(host, None, type=socket.SOCK_STREAM)
            except OSError:
                await asyncio.sleep(RECHECK_S)
            else:
                return any(entry[4][0] == address for entry in entries)

    def note_silence(self, host: str, address: str) -> None:
        """An address has not responded in time. A vote times out before `CONNECT_S`, so it would never try the next."""
        others = [other for other in self._silent.get(host, ()) if other != address]
        self._silent[host] = [*others, address][-MAX_SILENT_ADDRESSES:]

    def ended(self, destination: Destination) -> None:
        """A connection has ended."""
        del self._channels[destination]

    def close(self) -> None:
        """End all connections. The node gets no more outcomes."""
        self.answered = lambda _number, _outcome: None
        for channel in list(self._channels.values()):
            channel.end(Failure(FailureKind.RESET))
        self._lookups.close()


class _Pending:
    """A request without an outcome. `finish` is called once with the outcome."""

    __slots__ = ("call", "finish", "large", "last_byte", "number", "open", "timer", "version")

    def __init__(self, call: Call, finish: Callable[[Outcome], None]) -> None:
        self.call = call
        self.finish = finish
        self.timer: asyncio.TimerHandle | None = None
        self.open = True
        self.large = False
        """Whether the socket could not take the whole request at once. It ends at `last_byte` of the connection."""
        self.last_byte = 0
        self.number = self.version = 0  # `number` is the correlation id; both are set when the request is sent

    def end(self, outcome: Outcome) -> None:
        """Set the outcome. Later outcomes are ignored."""
        if self.open:
            self.open = False
            if self.timer is not None:
                self.timer.cancel()
            self.finish(outcome)


class _Channel(asyncio.BufferedProtocol):
    """One connection, from its first call to its end."""

    def __init__(self, calls: Calls, destination: Destination) -> None:
        self._calls = calls
        self._destination = destination
        self._transport: asyncio.Transport | None = None
        self._frames = _Frames(calls.shared_buffer)
        self._known: dict[int, Versions] | None = None  # API key -> the versions that the other side supports
        self._unsent: list[_Pending] = []
        self._sent: deque[_Pending] = deque()
        self._requests = self._written = 0
        self._known_s = self._received_s = self._told_s = 0.0
        self._closed = self._accepted = self._checks_address = False
        self._security = None if calls.secured is None else calls.secured.client()
        self._connecting = calls.loop.create_task(self._connect())

    def send(self, call: Call) -> None:
        """Send a request as soon as the versions are known."""
        pending = _Pending(call, lambda outcome: self._calls.answered(call.number, outcome))
        if self._known is None:
            self._unsent.append(pending)
        else:
            self._request(pending, self._known)
        self._expect(pending, call.timeout_ms / 1000)
        if self._known is not None and not self._sent:  # the call was refused here, and no other one is under way
            silent_s = self._calls.loop.time() - max(self._known_s, self._received_s)
            if silent_s > VERSIONS_S and _common(call.versions, self._known.get(call.key)) is None:
                self._close()

    def end(self, failure: Failure) -> None:
        """Close the connection. All calls on it fail."""
        self._close()
        pending = (*self._sent, *self._unsent)
        self._sent.clear()
        self._unsent.clear()
        for one in pending:
            one.end(failure)

    def _expect(self, pending: _Pending, delay_s: float) -> None:
        pending.timer = self._calls.loop.call_later(delay_s, self._time_out, pending, self._taken())

    def _taken(self) -> int:
        """The number of bytes that the socket has taken."""
        return 0 if self._transport is None else self._written - self._transport.get_write_buffer_size()

    def _time_out(self, pending: _Pending, taken: int) -> None:
        """End the connection, unless bytes have moved. The socket had `taken` bytes when this timer was set."""
        timeout_s = pending.call.timeout_ms / 1000
        leaves = pending.large and taken < min(self._taken(), pending.last_byte)
        left_s = timeout_s if leaves else self._received_s + timeout_s - self._calls.loop.time()
        if leaves or (self._received_s and left_s > 0.001):
            self._expect(pending, left_s)
            return
        self._close()
        pending.end(Failure(FailureKind.TIMED_OUT, f"no response within {pending.call.timeout_ms} ms"))
        self.end(Failure(FailureKind.RESET, "the connection was closed because another request on it timed out"))

    def _close(self) -> None:
        """Close the connection. Later calls to this destination open a new one."""
        if not self._closed:
            self._closed = True
            self._calls.ended(self._destination)
            if self._transport is None or self._checks_address:
                self._connecting.cancel()
            if self._transport is not None:
                self._transport.abort()

    def abandon(self) -> None:
        """A bug has interrupted a callback of this connection."""
        self._calls.loop.call_soon(self.end, Failure(FailureKind.RESET, "the connection was closed because of a bug"))

    # the connection

    async def _connect(self) -> None:
        """Try the addresses of the host in turn."""
        host, port, _ = self._destination
        loop = self._calls.loop
        failures = [(-1, FailureKind.UNREACHABLE, "the host has no address")]
        tls: dict[str, Any] = {}
        if self._security is not None and self._security.tls is not None:
            tls = {"ssl": self._security.tls, "server_hostname": host}
        try:
            addresses = await self._calls.addresses(host)
            is_fresh = self._calls.is_fresh(host)
            for address in addresses:
                try:
                    async with asyncio.timeout(CONNECT_S):
                        await loop.create_connection(lambda: self, address, port, **tls)
                except ssl.SSLError as failure:
                    self._not_accepted(explain(failure))
                    return
                except asyncio.CancelledError:  # a call has timed out
                    self._calls.note_silence(host, address)
                    raise
                except OSError as refusal:
                    if not isinstance(refusal, ConnectionError):
                        self._calls.note_silence(host, address)
                    failures.append(_failure_of(refusal))
                else:
                    if not is_fresh and not self._closed:
                        await self._check_address(host, address)
                    return
        except (OSError, ValueError) as unknown:
            failures.append(_failure_of(unknown))
        _, kind, reason = max(failures, key=lambda failure: failure[0])
        self.end(Failure(kind, f"{host}:{port}: {reason}"))

    async def _check_address(self, host: str, address: str) -> None:
        """Another node may have got an old address. It responds to all calls, so nothing else would end them."""
        self._checks_address = True
        if not await self._calls.has_address(host, address):
            self.end(Failure(FailureKind.RESET, f"{host} no longer has the address {address}"))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The connection is open: request the versions of the other side."""
        self._transport = cast("asyncio.Transport", transport)
        if self._closed:
            self._transport.abort()
        else:
            self._continue(self._opening(), None)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002  # the size of the frame says more
        """Return the buffer for the next bytes."""
        return self._frames.room()

    def buffer_updated(self, nbytes: int) -> None:
        """Pass each complete answer to the node."""
        if self._known is not None:
            self._received_s = self._calls.loop.time()
        try:
            for frame in self._frames.take(nbytes):
                if self._closed:
                    return
                self._answer(frame)
            if self._frames.incomplete and self._sent and self._received_s >= self._told_s + PROGRESS_S:
                self._told_s = self._received_s
                if self._sent[0].call.progress is not None:
                    self._calls.progress(self._sent[0].call.progress)
        except ProtocolError as error:
            self.end(Failure(FailureKind.RESET, f"the response cannot be parsed: {error}"))

    def connection_lost(self, exc: Exception | None) -> None:
        """The other side or the network has ended the connection."""
        if isinstance(exc, ssl.SSLError) and self._known is None:
            self._not_accepted(explain(exc))
        self._count_refusal()
        self.end(Failure(FailureKind.RESET, str(exc or "the other side closed the connection")))

    # requests and answers

    def _request(self, pending: _Pending, known: dict[int, Versions]) -> None:
        """Send a request in the highest version that both sides support."""
        call = pending.call
        version = _common(call.versions, known.get(call.key))
        if version is None and known.keys() == discovery.OFFERED.keys():
            # The node may be the last controller, with a new disk. UNSUPPORTED would keep the caller from trying the
            # next node.
            text = f"{call.to[0]}:{call.to[1]} has not found its cluster yet"
            self._calls.loop.call_soon(pending.end, Failure(FailureKind.UNREACHABLE, text))
        elif version is None:
            text = f"{call.to[0]}:{call.to[1]} does not support API key {call.key} in versions {call.versions[0]}-{call.versions[1]}"
            self._calls.loop.call_soon(pending.end, Failure(FailureKind.UNSUPPORTED, text))
        elif self._sent and self._written - self._taken() > LINK_BYTES:
            text = f"too much data is queued on the connection to {call.to[0]}:{call.to[1]}"
            self._calls.loop.call_soon(pending.end, Failure(FailureKind.UNREACHABLE, text))
        else:
            self._write(pending, version)

    def _write(self, pending: _Pending, version: int) -> None:
        assert self._transport is not None
        call = pending.call
        self._requests += 1
        pending.number = self._requests
        pending.version = version
        try:
            if call.client is None:
                frame = encode_request(call.key, version, pending.number, call.client_id(call.channel), call.body)
            else:
                frame = encode_request(ENVELOPE, 0, pending.number, call.channel, wrap(call, version))
        except Exception as error:  # noqa: BLE001  # it ends only this call
            self._calls.loop.call_soon(
                pending.end,
                Failure(FailureKind.UNSUPPORTED, f"the request cannot be encoded because of a bug: {error}"),
            )
            self._calls.loop.call_soon(self._calls.contain, f"a call with API key {call.key}", error)
            return
        size, most = sum(map(len, frame)), MAX_FRAME if call.client is None else LARGEST_FORWARDED
        if size - SIZE_BYTES > most:  # the other side would close the connection, and with it end other calls
            text = f"a request of {size} bytes cannot be sent to another node, the limit is {most}"
            self._calls.loop.call_soon(pending.end, Failure(FailureKind.TOO_LARGE, text))
            return
        self._sent.append(pending)
        self._transport.writelines(frame)
        pending.last_byte = self._written = self._written + size
        pending.large = self._transport.get_write_buffer_size() > 0

    def _answer(self, frame: memoryview) -> None:
        """Handle an answer. It must belong to the oldest request."""
        if not self._sent:
            raise ProtocolError("no request is waiting for a response")
        pending = self._sent[0]
        call, version = pending.call, pending.version
        number, message = decode_response(*((call.key, version) if call.client is None else (ENVELOPE, 0)), frame)
        if number != pending.number:
            raise ProtocolError(f"it belongs to request {number}, and request {pending.number} comes first")
        self._sent.popleft()
        if not self._accepted and self._known is not None:
            self._accepted = True
            self._calls.refusals.pop(call.to, None)
        pending.end(Answer(version, message if call.client is None else unwrap(call.key, version, message)))

    # the first requests

    def _opening(self) -> Requests:
        """Ask for the versions of the other side, log in, and send the waiting calls."""
        versions: ApiVersionsResponse = yield API_VERSIONS, 0, ApiVersionsRequest()  # every node supports version 0
        if versions.error_code:
            raise ProtocolError(f"ApiVersions was refused with error {versions.error_code}")
        if self._security is not None:
            yield from self._security.login()
        self._calls.problems.pop(self._destination[:2], None)
        self._known = known = {api.api_key: (api.min_version, api.max_version) for api in versions.api_keys}
        self._known_s = self._calls.loop.time()
        unsent, self._unsent = self._unsent, []
        for pending in unsent:
            self._request(pending, known)

    def _continue(self, opening: Requests, outcome: Outcome | None) -> None:
        """Pass an answer to `_opening`, and send its next request."""
        if isinstance(outcome, Failure):
            return
        try:
            key, version, body = opening.send(None if outcome is None else outcome.message)
        except StopIteration:
            return
        except LoginError as error:
            self._not_accepted(str(error))
        else:
            call = Call(0, self._destination[:2], self._destination[2], key, (version, version), body, 0)
            self._write(_Pending(call, partial(self._continue, opening)), version)

    def _not_accepted(self, reason: str) -> None:
        """TLS or the login has failed. The node tries again and again, so the log says it only once."""
        host, port, _ = self._destination
        text = f"cannot connect to the node at {host}:{port}: {reason}"
        if self._calls.secured is not None and self._calls.problems.get((host, port)) != reason:
            self._calls.problems[host, port] = reason
            self._calls.secured.say("error", text)
        self._count_refusal()
        self.end(Failure(FailureKind.UNREACHABLE, text))

    def _count_refusal(self) -> None:
        """A node that expects another protocol, or that misses a permission, only closes the connection. So that counts, too."""
        if self._calls.secured is not None and not self._closed and not self._accepted:
            count, _ = self._calls.refusals.get(self._destination[:2], (0, 0.0))
            self._calls.refusals[self._destination[:2]] = count + 1, self._calls.loop.time()


def _common(spoken: Versions, known: Versions | None) -> int | None:
    """The highest version in both ranges."""
    if known is None:
        return None
    highest = min(spoken[1], known[1])
    return highest if highest >= max(spoken[0], known[0]) else None


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _failure_of(error: Exception) -> tuple[int, FailureKind, str]:
    """Return the rank of an error of connecting, what it says about the other node, and its text.

    Among the addresses of a host, the highest rank decides, so their order does not matter. A refusal proves that the
    node has ended, unless the node may be behind another address, which is silent or has accepted the connection. An
    address that this machine cannot use, such as one of IPv6 without a route, says nothing about the node.
    """
    if isinstance(error, ConnectionResetError):  # the process has ended before it could accept the connection
        return 3, FailureKind.RESET, str(error)
    if isinstance(error, TimeoutError):
        return 2, FailureKind.UNREACHABLE, str(error)
    if isinstance(error, ConnectionRefusedError):
        return 1, FailureKind.REFUSED, str(error)
    return 0, FailureKind.UNREACHABLE, str(error)


class _Frames:
    """Splits a stream into frames. The stream can arrive in pieces of any size.

    A frame begins in the buffer that all connections share. If it is incomplete, it gets a buffer of its own, and the socket writes the
    rest there. So the records for a follower are not copied. Frames are views of memory that does not change later.
    """

    def __init__(self, shared: memoryview) -> None:
        self._shared = shared
        self._own: memoryview | None = None
        self._filled = 0

    @property
    def incomplete(self) -> bool:
        """Whether a part of a frame has arrived."""
        return self._own is not None

    def room(self) -> memoryview:
        """Return the buffer for the next bytes. Call `take` before another connection reads."""
        return self._shared if self._own is None else self._own[self._filled :]

    def take(self, count: int) -> list[memoryview]:
        """`count` bytes have arrived in `room`. Return the frames that are complete now, without their sizes."""
        if self._own is None:
            data = memoryview(bytes(self._shared[:count]))
        else:
            self._filled += count
            if self._filled < len(self._own):
                return []
            data, self._own = self._own.toreadonly(), None
        frames, end, needed = split(data, LARGEST_ANSWER)
        if end < len(data):
            self._filled = len(data) - end
            # After an invalid size, `needed` is too small. Then the next byte lets `split` raise its error.
            size = min(max(needed, self._filled + 1), max(TRUSTED_BYTES, 2 * self._filled))
            self._own = memoryview(unfilled(size))
            self._own[: self._filled] = data[end:]
        return frames
