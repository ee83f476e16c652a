"""Notes how the clients of a cluster begin, so that a test can say why a program does not get to its work.

It reads only the first responses of each connection, and no records. It begins when it is asked to, so the fixtures pay nothing.

The groups and the unknown topics are only those of the program, because `--init` provides what they show. Other clients reach the broker
too: a results command, or one that has been retrying since an earlier broker had this port.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

import attrs

from tautolog.client.protocol import name_of_code
from tautolog.client.traffic import FETCHES, HEARTBEATS, Frames
from tautolog.local.programs.taps import RunTap
from tautolog.local.proxy import Tap
from tautolog.protocol.codec import decode_request, decode_response
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message

MOST_REQUESTS: Final = 100
"""The number of requests that are read from each connection."""
MOST_REFUSALS: Final = 20
_HEADER: Final = struct.Struct(">4xhhi")
_TLS: Final = b"\x16\x03"
_JOINS: Final = HEARTBEATS | {api_keys.JOIN_GROUP}
_USUAL: Final = frozenset(
    {
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.MEMBER_ID_REQUIRED,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""A client that works well gets these errors, too."""


@attrs.define
class Contacts:
    """What the clients have tried."""

    connections: int = 0
    uses_tls: bool = False
    mechanism: str = ""
    """The SASL mechanism of the last attempt to log in."""
    is_logged_in: bool = False
    groups: list[str] = attrs.field(factory=list)
    asks_for_offsets: bool = False
    """Whether the program has asked for committed offsets, which it can do without joining the group."""
    unknown_topics: list[str] = attrs.field(factory=list)
    """The topics that did not exist when the program asked for them."""
    created: list[str] = attrs.field(factory=list)
    """The topics that a client has tried to create."""
    compacted: list[str] = attrs.field(factory=list)
    """Those of them that it wants compacted."""
    refusals: list[str] = attrs.field(factory=list)
    """The different errors of the broker, each with its request and its reason."""


class ContactLog:
    """Stands before the `inner` taps of a proxy."""

    def __init__(self, inner: Callable[[str, asyncio.WriteTransport], Tap]) -> None:
        self._inner = inner
        self._contacts: Contacts | None = None

    async def begin(self) -> None:
        """Follow new connections."""
        self._contacts = Contacts()

    async def fields(self) -> dict[str, Any]:
        """Return those of the `Contacts`."""
        return attrs.asdict(self._contacts or Contacts())

    def tap(self, client_id: str, client: asyncio.WriteTransport) -> Tap:
        """Return the tap for a new connection."""
        inner = self._inner(client_id, client)
        return inner if self._contacts is None else ContactTap(inner, self._contacts)


class ContactTap(Tap):
    """Reads what the broker gets and sends, so the errors that the `inner` tap causes do not count."""

    def __init__(self, inner: Tap, contacts: Contacts) -> None:
        self._inner, self._contacts = inner, contacts
        self._is_program = isinstance(inner, RunTap)
        self._requests, self._responses = Frames(), Frames()
        self._waiting: dict[int, tuple[int, int]] = {}
        self._count = 0
        contacts.connections += 1

    async def request(self, data: bytes) -> bytes:
        self._contacts.uses_tls |= not self._count and data.startswith(_TLS)
        data = await self._inner.request(data)
        for frame in self._requests.add(data) if self._count < MOST_REQUESTS else ():
            self._count += 1
            with suppress(ProtocolError, struct.error):  # such as a token of SASL, which has no header
                key, version, number = _HEADER.unpack_from(frame)
                if key not in FETCHES and key != api_keys.API_VERSIONS:
                    self._waiting[number] = key, version
                    self._asked(key, None if key == api_keys.PRODUCE else decode_request(frame[SIZE_BYTES:])[4])
        return data

    async def answer(self, data: bytes) -> bytes:
        for frame in self._responses.add(data) if self._count < MOST_REQUESTS else ():
            if api := self._waiting.pop(int.from_bytes(frame[SIZE_BYTES : SIZE_BYTES + 4], signed=True), None):
                with suppress(ProtocolError):
                    self._answered(api[0], decode_response(*api, frame[SIZE_BYTES:])[1])
        return await self._inner.answer(data)

    async def closed(self, answers: asyncio.StreamReader) -> None:
        await self._inner.closed(answers)

    def _asked(self, key: int, request: Any) -> None:
        if key == api_keys.SASL_HANDSHAKE:
            self._contacts.mechanism = request.mechanism
        elif key in _JOINS and self._is_program:
            _add(self._contacts.groups, request.group_id)
        elif key == api_keys.CREATE_TOPICS:
            _add(self._contacts.created, *(topic.name for topic in request.topics))
            for topic in request.topics:
                if any(
                    config.name == "cleanup.policy" and "compact" in (config.value or "") for config in topic.configs
                ):
                    _add(self._contacts.compacted, topic.name)
        elif key == api_keys.OFFSET_FETCH and self._is_program:
            self._contacts.asks_for_offsets = True

    def _answered(self, key: int, response: Any) -> None:
        contacts = self._contacts
        if key == api_keys.SASL_AUTHENTICATE:
            contacts.is_logged_in = not response.error_code
        elif key == api_keys.METADATA and self._is_program:
            _add(contacts.unknown_topics, *(topic.name for topic in response.topics if not topic.partitions))
        api = type(response).__name__.removesuffix("Response")
        for code, name, reason in _errors(response, ""):
            if code not in _USUAL and len(contacts.refusals) < MOST_REFUSALS:
                request = f"{api} for {name}" if name else api
                _add(contacts.refusals, f"{request}: {name_of_code(code)}{f': {reason:.300}' if reason else ''}")


def _add(known: list[str], *names: str | None) -> None:
    known.extend(name for name in dict.fromkeys(names) if name and name not in known)


def _errors(part: Message, name: str) -> Iterator[tuple[int, str, str | None]]:
    """Yield the errors in any response, each with the name of its topic or resource, and its message."""
    name = getattr(part, "name", "") or getattr(part, "resource_name", "") or name
    if code := getattr(part, "error_code", 0):
        yield code, name, getattr(part, "error_message", None)
    for field in part.__slots__:
        value = getattr(part, field)
        for inner in value if isinstance(value, list) else ():
            if isinstance(inner, Message):
                yield from _errors(inner, name)
