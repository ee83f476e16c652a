"""Sends requests to single brokers, over the connections of an admin client.

kafka-python does the connections, TLS and the login. Its public methods are not enough: they cannot ask a follower, they know only
classic groups, and one broker that is down fails a whole call. So the messages are those of `tautolog.wire`. This is the only
module of this package that uses private parts of kafka-python.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace
from typing import Any, Final

from tautolog.cli.remote import Cluster, Failed
from tautolog.core.errors import ProtocolError
from tautolog.core.messages._base import Message
from tautolog.core.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from tautolog.wire.codec import decode_response, encode_request

Api = tuple[int, int, int]
"""An API key, and the lowest and the highest version that the caller can use."""

METADATA: Final = 3, 4, 12
ANSWER_MS: Final = 5000
BACKOFF_MS: Final = 200


class Unanswered(Failed):
    """A broker did not answer a request."""


class Unsupported(Unanswered):
    """A broker does not know a request."""


@contextmanager
def connect(cluster: Cluster, answer_ms: int = ANSWER_MS) -> Iterator[Link]:
    """Open a link, and close it at the end. `answer_ms` is the timeout for each answer."""
    with ExitStack() as stack:

        def network(**config: Any) -> Any:
            """An admin client that cannot connect does not end its thread and its sockets, so they are closed here."""
            from kafka.net.compat import KafkaNetClient

            return stack.enter_context(closing(KafkaNetClient(**config)))

        with cluster.admin(request_timeout_ms=answer_ms, kafka_client=network) as admin:
            stack.pop_all()
            yield Link(cluster, admin)


class Link:
    """The connections to the brokers of a cluster, for one thread.

    `silent` has the brokers that did not answer since the last `metadata`. They are not asked again, so a broker that hangs costs
    one timeout.
    """

    def __init__(self, cluster: Cluster, admin: Any) -> None:
        self.cluster = cluster
        self.silent: set[int] = set()
        self._manager = admin._manager  # noqa: SLF001  # see the docstring of the module
        self._manager.config["reconnect_backoff_max_ms"] = BACKOFF_MS
        for name in ("socket_connection_setup_timeout_ms", "socket_connection_setup_timeout_max_ms"):
            self._manager.config[name] = admin.config["request_timeout_ms"]

    def metadata(self, topics: list[str] | None = None) -> MetadataResponse:
        """Return the brokers, and these topics or all. Raises `Unanswered` if no broker answers."""
        known = self._manager.cluster._brokers  # noqa: SLF001  # see the docstring of the module
        nodes = sorted(known, key=lambda node_id: node_id in self.silent)
        self.silent = set()
        wanted = None if topics is None else [MetadataRequestTopic(name=name) for name in topics]
        for node_id in nodes:
            body = MetadataRequest(wanted, allow_auto_topic_creation=False)
            found: MetadataResponse | None = self.maybe(node_id, METADATA, body)
            if found is not None:
                self._manager.cluster._brokers = known | {one.node_id: one for one in found.brokers}  # noqa: SLF001  # same
                return found
        raise Unanswered(f"no broker of {self.cluster} answers")

    def maybe(self, node_id: int, api: Api, body: Message) -> Any:
        """Return the answer of a broker, or None."""
        if node_id in self.silent:
            return None
        try:
            return self.ask(node_id, api, body)
        except Unsupported:
            return None
        except Unanswered:
            self.silent.add(node_id)
            return None

    def ask(self, node_id: int, api: Api, body: Message) -> Any:
        """Return the answer of a broker. Raises `Unanswered`."""
        from kafka.errors import IncompatibleBrokerVersion, KafkaError

        request = _Request(api, body)

        async def send() -> Any:
            return await self._manager.send(request, node_id=node_id)

        if self._manager.connection_delay(node_id) > 0:  # the library refuses requests for a moment after a failure
            threading.Event().wait(1.5 * BACKOFF_MS / 1000)
        try:
            frame = self._manager.run(send)
            return decode_response(request.API_KEY, request.API_VERSION, frame)[1]
        except IncompatibleBrokerVersion:
            raise Unsupported(f"broker {node_id} of {self.cluster} is too old for {request.name}") from None
        except (KafkaError, OSError, ProtocolError) as error:
            raise Unanswered(f"broker {node_id} of {self.cluster} does not answer: {error}") from None


class _Request:
    """A message in the form that a connection of kafka-python expects. The connection chooses the version.

    The object is also its own header, and the type of its answer. The answer is the undecoded frame.
    """

    _min_version = _max_version = None

    def __init__(self, api: Api, body: Message) -> None:
        self.API_KEY, self.min_version, self.max_version = api
        self.API_VERSION: Any = None
        self.name = type(body).__name__
        self._body = body

    @property
    def header(self) -> _Request:
        return self

    def with_header(self, correlation_id: int, client_id: str) -> None:
        self.correlation_id, self._client_id = correlation_id, client_id

    def encode(self, **_: Any) -> bytes:
        return b"".join(
            encode_request(self.API_KEY, self.API_VERSION, self.correlation_id, self._client_id, self._body)
        )

    def expect_response(self) -> bool:
        return True

    def get_response_class(self) -> _Request:
        return self

    def parse_header(self, frame: bytearray) -> SimpleNamespace:
        return SimpleNamespace(correlation_id=int.from_bytes(frame[:4], "big", signed=True))

    def decode(self, frame: bytearray) -> bytes:
        return bytes(frame)
