"""The answers that one connection waits for, in the order of its requests.

The node may answer in any order; answers leave in the order of the requests. A request whose answer cannot leave yet holds back the
requests behind it, as in Kafka. Only Produce requests may follow each other, because their answers are small. This limits the memory for
one peer.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final, Protocol

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.net.monitor.meter import Timing
from tautolog.protocol.bundles import Bundle, encode_answer, encode_answers
from tautolog.protocol.codec import encode_response
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.api_keys import API_VERSIONS, FETCH, PRODUCE, SHARE_FETCH
from tautolog.protocol.messages.produce import ProduceResponse

FETCHES: Final = frozenset({FETCH, SHARE_FETCH})
"""The requests whose answers have records."""


class Asker(Protocol):
    """The connection on which a request came."""

    @property
    def muted_ms(self) -> int:
        """How long the client must still wait because of a quota."""

    def decided(self, record_bytes: int) -> None:
        """An answer with so many bytes of records waits for a sync. A request that was held back may be served now."""

    def split(self, first: OpenRequest, rest: OpenRequest) -> None:
        """The first requests of a bundle have their answers before the rest."""

    def answered(self) -> None:
        """An answer is ready."""

    def refuse(self, reason: str) -> None:
        """End the connection, because an answer cannot be encoded."""

    def abandon(self) -> None:
        """End the connection after a bug."""


class OpenRequest:
    """A request without an answer, or with an answer that cannot be sent yet. It is the token of the request in the core."""

    __slots__ = ("answer_bytes", "connection", "correlation_id", "decided", "key", "size", "timing", "version")

    def __init__(self, connection: Asker, key: int, version: int, correlation_id: int) -> None:
        self.connection = connection
        self.key = key
        self.version = version
        self.correlation_id = correlation_id
        self.decided = False
        self.size = 0
        """The bytes that this request counts in the queue of requests."""
        self.answer_bytes: list[Buffer] | None = None
        self.timing: Timing | None = None

    def decide(self, message: Any = None) -> None:
        """The node has created the answer, which waits for a sync."""
        self.decided = True
        if self.timing is not None:
            self.timing.decide()
        topics = getattr(message, "responses", ()) if self.key in FETCHES else ()
        self.connection.decided(sum([len(part.records or b"") for topic in topics for part in topic.partitions]))

    def answer(self, message: Any) -> None:
        """Send the answer after the answers to earlier requests. None means that the request gets no answer.

        One client can store a text that is too long for the version of another client. This ends only the connection of that client.
        """
        if type(message) is ErrorCode:
            # A tool has sent a controller's request to a node that is no longer active. Only an envelope could carry this error, but
            # a closed connection also makes the tool look for the active controller.
            self.connection.refuse("")
            return
        try:
            chunks = [] if message is None else self.encode(message)
        except ProtocolError as error:
            self.connection.refuse(str(error))
            return
        self.send(chunks)

    def send(self, chunks: list[Buffer]) -> None:
        """Send an answer that is encoded."""
        self.answer_bytes = chunks
        if self.timing is not None:
            self.timing.answer(sum(map(len, chunks)))
        self.connection.answered()

    def abandon(self) -> None:
        """A bug has interrupted the answer."""
        self.connection.abandon()

    def encode(self, message: Any) -> list[Buffer]:
        if self.key == PRODUCE:
            return encode_answer(self.version, self.correlation_id, message)
        return encode_response(self.key, self.version, self.correlation_id, message)


class UnknownVersion(OpenRequest):
    """An ApiVersions request in an unsupported version. The answer is in version 0, and lists only the versions of ApiVersions."""

    __slots__ = ()

    def encode(self, message: Any) -> list[Buffer]:
        """Encode the answer with error 35 (UNSUPPORTED_VERSION)."""
        message.error_code = ErrorCode.UNSUPPORTED_VERSION
        message.api_keys = [served for served in message.api_keys if served.api_key == API_VERSIONS]
        return super().encode(message)


class Throttled(OpenRequest):
    """A request of a client that has exceeded its quota of request time. The answer says how long the client still has to wait."""

    __slots__ = ()

    def encode(self, message: Any) -> list[Buffer]:
        """Encode the answer with this time."""
        if hasattr(message, "throttle_time_ms"):
            message.throttle_time_ms = max(message.throttle_time_ms, self.connection.muted_ms)
        return super().encode(message)


class OpenBundle(OpenRequest):
    """Pipelined Produce requests that the node handles as one (`tautolog.protocol.bundles`)."""

    __slots__ = ("_answered", "_correlation_ids", "_counts")

    def __init__(self, connection: Asker, version: int, bundle: Bundle) -> None:
        super().__init__(connection, PRODUCE, version, bundle.correlation_ids[0])
        self._correlation_ids, self._counts = (
            bundle.correlation_ids,
            bundle.counts,
        )  # `bundle` has views of the receive buffer
        self._answered = 0

    def answer_first(self, count: int, message: ProduceResponse) -> None:
        """Send the answers to the first `count` requests, as far as they were not sent before. The others still wait."""
        first = OpenRequest(self.connection, PRODUCE, self.version, self._correlation_ids[self._answered])
        wanted = range(self._answered, count)
        data = b"".join(encode_answers(self.version, self._correlation_ids, self._counts, message, wanted))
        first.decided, first.answer_bytes, self._answered = True, [data], count
        if self.timing is not None:
            self.timing.client.bytes_out += self.timing.weight * len(data)
        self.connection.split(first, self)

    def encode(self, message: Any) -> list[Buffer]:
        """Encode the answers to all of them that have none yet."""
        wanted = range(self._answered, len(self._counts)) if self._answered else None
        return [b"".join(encode_answers(self.version, self._correlation_ids, self._counts, message, wanted))]


class Answers:
    """The open requests of one connection, and the encoded answers that can be sent: `ready`, with `size` bytes in total."""

    __slots__ = ("_most_open", "open", "ready", "size")

    def __init__(self, limits: NodeLimits = SHIPPED) -> None:
        self._most_open = limits.open_requests
        self.open: deque[OpenRequest] = deque()
        self.ready: list[Buffer] = []
        self.size = 0

    def hold_back(self, key: int) -> bool:
        """Whether a request with this API key has to wait for the answers to earlier requests."""
        waiting = self.open
        if not waiting:
            return False
        if waiting[-1].key != PRODUCE or len(waiting) >= self._most_open:
            return True
        return key != PRODUCE and any(not request.decided for request in waiting)

    def collect(self) -> None:
        """Move the answers that do not wait for earlier requests to `ready`."""
        waiting = self.open
        while waiting and (chunks := waiting[0].answer_bytes) is not None:
            waiting.popleft()
            for chunk in chunks:
                self.ready.append(chunk)
                self.size += len(chunk)
