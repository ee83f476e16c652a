"""The interface of a node: messages and times go in, a list of effects comes out.

A node is a broker with its member of the quorum, or a client of the simulator. The worker is none: it is an asyncio program, which the
simulator runs on its own event loop. `tautolog.net.server.node.ServedNode` lists the methods of a broker.

The server runs a broker in the same way over TCP and in the simulator. It calls `start`, `receive`, `wake`, `durable` or
`answered`. Each call is one atomic step, and gets the present time. The step puts its effects into `outbox`, in
order. The caller takes them out and carries them out. `next_wake()` says when to call `wake`. A step never waits
and never syncs a file.

The field `after` of an effect says which data must be durable before the effect is carried out (`Durable`). The caller decides when
to sync files, and one sync can release many effects (group commit). A node that needs to know when data is durable adds a `Synced`
effect.

A node sends a request to another node with a `Call`. It gets exactly one outcome: an answer or a failure. A `StoreCall` is
the same for the object store, and a `DiskRead` for bytes that are not in the page cache.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from enum import Enum, IntEnum
from typing import Any, Final, TypeAlias

import attrs

from tautolog.core.runtime.ports import Extent
from tautolog.core.runtime.store_calls import StoreRequest
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message

METADATA_FOLDER: Final = "__cluster_metadata-0"
"""The folder of the metadata log, its snapshots and the state of the quorum."""

CONTROLLERS: Final = "CONTROLLER"
"""The name of the listener that other nodes use."""

FOUNDING_MARK: Final = " founding="
"""Stands between the client id of a request to another node and the founding of its sender (`tautolog.core.identity`)."""

ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of a client without a login."""

Address: TypeAlias = tuple[str, int]
"""A host and a port."""

Token: TypeAlias = Any
"""The caller passes a token with each request and gets it back with the answer. The core does not use it."""

MayUse: TypeAlias = Callable[[str], bool]
"""Whether the sender of a request has the permission that this request needs for a topic."""


class Durable(IntEnum):
    """The data that must be durable before an effect is carried out.

    `DATA`: all writes before the effect was created, but only with `--fsync always`.
    `METADATA`: all writes to `METADATA_FOLDER` before the effect was created, with any `--fsync`. It never waits for other files.
    """

    NOTHING = 0
    DATA = 1
    METADATA = 2


@attrs.frozen
class Peer:
    """The sender of a request: one connection to the broker.

    `connection` is unique while a broker runs. `host` is the client's address as Kafka reports it (`/127.0.0.1`). `principal` is
    the result of the login (`User:alice`). In a forwarded request, `host` and `principal` are those of the client, and `forwarder` is
    the node that has forwarded it.
    """

    connection: int
    host: str
    listener: str = "PLAINTEXT"
    principal: str = ANONYMOUS
    forwarder: Peer | None = None


ITSELF: Final = Peer(-1, "", CONTROLLERS)
"""The sender of a request that a node makes for itself. Another node sees the connection of this node as the sender."""


class Request:
    """One decoded request. It is a plain class with slots, because there are thousands in each second.

    Some handlers find topics that the request does not name, for example in a fetch session. They must ask `may_use` for each of these
    topics. It is None if the client needs no permission (see `tautolog.core.permissions`).

    Pipelined Produce requests for one topic come as one request with all their batches, and get one answer. Then `bundle` has the number
    of batches of each (see `tautolog.core.api._bundles`).
    """

    __slots__ = ("body", "bundle", "client_id", "key", "may_use", "size", "token", "version")

    def __init__(
        self, key: int, version: int, client_id: str | None, body: Message, token: Token, bundle: Sequence[int] = ()
    ) -> None:
        self.key = key
        self.version = version
        self.client_id = client_id
        self.body = body
        self.token = token
        self.bundle = bundle
        self.may_use: MayUse | None = None
        self.size = sys.maxsize
        """The size of the request's frame in bytes, if the caller knows it. A small request needs no check of its lists."""


class Reply:
    """The answer to the request with this `token`. With `message` None the client gets no answer (`acks=0`).

    An `ErrorCode` answers a forwarded request if this node is not the active controller.
    """

    __slots__ = ("after", "message", "token")

    def __init__(self, token: Token, message: Message | ErrorCode | None, after: Durable = Durable.DATA) -> None:
        self.token = token
        self.message = message
        self.after = after


@attrs.frozen
class FirstReplies:
    """The first `count` requests of the bundle with this `token` have their answers in `message`. Its `Reply` follows later."""

    token: Token
    count: int
    message: Message
    after: Durable = Durable.DATA


@attrs.define  # not frozen, because a frozen object takes much longer to create
class Send:
    """A message from a client node to a broker, by its address."""

    to: Any
    message: Any


@attrs.frozen
class Report:
    """One line for the operator's log. `level` is `info`, `warning`, `error`, or `audit` (`tautolog.core.security.audit`)."""

    level: str
    text: str
    after: Durable = Durable.NOTHING


@attrs.frozen
class Contained:
    """A bug has raised `error` in `what`, and the node continues. A server logs and counts it. A test or a simulation fails."""

    what: str
    error: Exception
    after: Durable = Durable.NOTHING


@attrs.frozen
class Disconnect:
    """Close the connection of this peer, because it violated the protocol. The log gets `reason`, unless it is empty."""

    peer: Peer
    reason: str
    after: Durable = Durable.DATA


@attrs.frozen
class Mute:
    """Serve no more requests of this peer for some time, because it has exceeded a quota (KIP-219)."""

    peer: Peer
    milliseconds: int
    after: Durable = Durable.NOTHING


@attrs.define  # not frozen, as `Send`
class Synced:
    """The caller calls `durable(now, mark)` when the data named in `after` is durable.

    With `Durable.DATA` the caller syncs the data for this, even if the data policy needs no sync. If it is not
    `forced`, the data policy decides, as for other effects. A `patient` one causes no sync, and waits until others have covered its data.
    With a `folder`, the data in other top-level folders need not be durable.
    """

    mark: Any
    after: Durable = Durable.METADATA
    forced: bool = True
    patient: bool = False
    folder: str | None = None


@attrs.define  # not frozen, as `Send`
class Call:
    """A request to another node.

    `to` is a host and a port. Calls with the same address and the same `channel` use one connection and get their
    answers in order. A request that may wait for a long time, such as a fetch, has its own channel. `versions` are
    the lowest and the highest version that this node can send. The caller chooses the highest version that both
    nodes know. The node chooses `number` to recognize the outcome.

    With `client`, this node forwards the request of a client (Kafka's Envelope). The other node then sees that
    client as the sender.

    The call fails after `timeout_ms` in which no byte of it has left and no byte has arrived, so a large message succeeds on a slow
    link. While an answer arrives in parts, the caller calls `durable(now, progress)` from time to time, unless `progress` is None.
    """

    number: int
    to: Address
    channel: str
    key: int
    versions: tuple[int, int]
    body: Message
    timeout_ms: int
    after: Durable = Durable.DATA
    client: Peer | None = None
    progress: Any = None
    founding_id: str = ""

    def client_id(self, name: str) -> str:
        """The client id of the request: this name, and the founding of the sender if it has one."""
        return f"{name}{FOUNDING_MARK}{self.founding_id}" if self.founding_id else name


@attrs.frozen
class StoreCall:
    """A request to the object store. The caller passes its one outcome to `store_answered`, after `timeout_ms` at the latest."""

    number: int
    request: StoreRequest
    timeout_ms: int
    after: Durable = Durable.NOTHING


OWN_WORK: Final = 0
"""Stands in place of a connection for the reads that a node does for itself. Lower numbers stand for the node's followers."""


@attrs.frozen
class DiskRead:
    """Let a thread read `extent` for the storage. The caller passes its one outcome to `disk_answered`, after a time limit at the latest.

    A node has at most one open for each extent. `again` says that its reader has already waited for another one. The reads of each
    `connection` wait in a line of their own.
    """

    extent: Extent
    again: bool
    connection: int = OWN_WORK
    after: Durable = Durable.NOTHING


class Answer:
    """The answer of the other node, in this `version`.

    It is an `ErrorCode` if the node did not accept a forwarded request.
    """

    __slots__ = ("message", "version")

    def __init__(self, version: int, message: Message | ErrorCode) -> None:
        self.version = version
        self.message = message


class FailureKind(Enum):
    """The reason why a call has no answer.

    After `REFUSED`, `UNREACHABLE`, `UNSUPPORTED` and `TOO_LARGE`, the other node did not execute the request. After the last two,
    another attempt would fail, too.
    """

    REFUSED = "refused"
    UNREACHABLE = "unreachable"
    UNSUPPORTED = "unsupported"
    TOO_LARGE = "too large"
    RESET = "reset"
    TIMED_OUT = "timed out"


@attrs.frozen
class Failure:
    """The call has no answer. `text` is for the operator."""

    kind: FailureKind
    text: str = ""


class Ready:
    """This node can serve clients from now on. Before that, only other nodes can connect."""

    after = Durable.NOTHING


class Left:
    """The node has prepared for its stop: other brokers lead its partitions."""

    after = Durable.DATA


Effect: TypeAlias = (
    Reply | FirstReplies | Report | Contained | Disconnect | Mute | Synced | Call | StoreCall | DiskRead | Ready | Left
)
Outcome: TypeAlias = Answer | Failure
