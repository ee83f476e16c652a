"""Sends requests to single brokers of any Kafka. The commands and the console send all their own requests this way.

The admin client of kafka-python is not enough: it cannot ask a follower, it knows only classic groups, it lacks some APIs and drops
the error messages of others, and one broker that is down fails a whole call. So the messages are those of `tautolog.protocol`.

| a request that | uses |
|---|---|
| is optional, or goes to many brokers | `maybe` |
| must succeed, and may be repeated | `ask` inside `retrying`, or `ask_controller` |
| fails if it is repeated, such as the creation of a topic | `change_once` |
| changes several independent things | `outcomes.Outcomes` around one of these |
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import Any, Final, TypeVar

from tautolog.client.cluster import BROKEN, Cluster, is_temporary
from tautolog.client.connection import Connection
from tautolog.client.errors import Failed, Unconfirmed
from tautolog.client.hedging import AllFailed, first_response_in_threads
from tautolog.client.protocol import FIND_COORDINATOR, METADATA, Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse

ANSWER_MS: Final = 5000
CHANGE_MS: Final = 30_000
"""The timeout for a request that may wait for the controller."""
FIRST: Final = -2
"""In place of a node id: the broker that answered at a bootstrap address."""
MOST_THREADS: Final = 32

Result = TypeVar("Result")


class Unanswered(Failed):
    """A broker did not answer a request."""


class ResponseLost(Unanswered, Unconfirmed):
    """A request was sent, and no response came."""


class Unsupported(Unanswered):
    """A broker does not know a request."""


class NotYet(Failed):
    """The cluster has refused a request for a reason that may pass, such as an election."""


@contextmanager
def _after_a_send(*, may_have_arrived: bool) -> Iterator[None]:
    """A retry that cannot be sent must not hide that an earlier attempt may have had an effect."""
    try:
        yield
    except Unanswered as error:
        if may_have_arrived and type(error) is Unanswered:
            raise ResponseLost(error.message) from None
        raise


@contextmanager
def connect(cluster: Cluster, answer_ms: int = ANSWER_MS) -> Iterator[Link]:
    """Open a link, and close it at the end. `answer_ms` is the timeout for each answer."""
    with closing(Link(cluster, answer_ms)) as link:
        yield link


def ask_any(cluster: Cluster, api: Api, body: Message) -> Any:
    """Send one request to any broker, and return its answer."""
    with connect(cluster, CHANGE_MS) as link:
        return link.ask(FIRST, api, body)


class Link:
    """The connections to the brokers of a cluster, for one thread. The first call of `metadata` finds their addresses.

    `silent` has the brokers that did not answer since the last `metadata`. They are not asked again, so a broker that hangs costs
    one timeout.
    """

    def __init__(self, cluster: Cluster, answer_ms: int) -> None:
        self.cluster = cluster
        self.silent: set[int] = set()
        self.refused_certificates: dict[int, ssl.SSLCertVerificationError] = {}
        """The brokers that are silent only because this client does not accept their certificates."""
        self._were_silent: set[int] = set()
        """The brokers that were silent and have not answered since. They come last when any broker would do."""
        self._answer_ms = answer_ms
        address, connection = cluster.first_connection(answer_ms)
        self._addresses = {FIRST: address}
        self._connections = {FIRST: connection}
        self._given_up: list[tuple[str, int]] = []
        """The bootstrap addresses that have failed before the first metadata."""
        self._brokers: list[int] = []
        """The brokers in the last metadata. The one that it calls the controller comes first."""
        self._forwards = True
        """Whether each broker forwards requests to the controller. Those of a cluster with ZooKeeper answer NOT_CONTROLLER."""

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()

    def metadata(self, topics: list[str] | None = None) -> MetadataResponse:
        """Return the brokers, and these topics or all. Raises `Unanswered` if no broker answers."""
        nodes = self._nearest_first()
        self._were_silent |= self.silent
        self.silent = set()
        self.refused_certificates = {}
        wanted = None if topics is None else [MetadataRequestTopic(name=name) for name in topics]
        with suppress(AllFailed):
            _, found = self._first_metadata(nodes, wanted)
            self._learn({broker.node_id: (broker.host, broker.port) for broker in found.brokers})
            self._brokers = [broker.node_id for broker in found.brokers]
            if found.controller_id in self._brokers:
                self._brokers.insert(0, found.controller_id)
            return found
        if not self._brokers and FIRST in self._addresses and self._bootstrap_again():
            return self.metadata(topics)
        raise Unanswered(f"no broker of {self.cluster} is responding" if self._brokers else self.cluster.why_silent())

    def _first_metadata(
        self, nodes: list[int], topics: list[MetadataRequestTopic] | None
    ) -> tuple[int, MetadataResponse]:
        """Send a hedged request. Each call has its connection to itself, because it may outlast this method. Raises `AllFailed`."""
        body = MetadataRequest(topics, allow_auto_topic_creation=False)
        failed: list[int] = []

        def ask(node_id: int) -> tuple[Connection, MetadataResponse]:
            own = {node_id: connection} if (connection := self._connections.pop(node_id, None)) else {}
            try:
                answer = self._ask(own, node_id, METADATA, body)
            except Exception:
                failed.append(node_id)
                if own:
                    own[node_id].close()
                raise
            return own[node_id], answer

        def discard(late: tuple[Connection, MetadataResponse]) -> None:
            late[0].close()

        try:
            node_id, response = first_response_in_threads(nodes, ask, (Unanswered,), discard)
        finally:
            self.silent.update(failed)
        connection, metadata = response
        self._were_silent = self._were_silent.union(nodes[: nodes.index(node_id)]) - {node_id}
        self._connections = {node_id: connection} | self._connections
        return node_id, metadata

    def _bootstrap_again(self) -> bool:
        """Connect to another bootstrap address, because the other brokers are not known yet. Return whether one answers."""
        self._given_up.append(self._addresses[FIRST])
        try:
            address, connection = self.cluster.first_connection(self._answer_ms, self._given_up)
        except Failed:
            return False
        self._drop(FIRST)
        self._addresses[FIRST], self._connections[FIRST] = address, connection
        return True

    def any_broker(self) -> int:
        """Return a broker for a request that each of them answers."""
        return self._nearest_first()[0]

    def coordinator(self, group: str) -> int:
        """Return the coordinator of a group. Raises `Failed`."""
        if not self._brokers:
            self.metadata([])
        found = self.ask(self.any_broker(), FIND_COORDINATOR, FindCoordinatorRequest(group))
        self.expect(f"group {group}", found.error_code)
        self._learn({found.node_id: (found.host, found.port)})
        return int(found.node_id)

    def _nearest_first(self) -> list[int]:
        """A broker with a connection has answered before, so it is less likely to hang than another one."""
        return sorted(dict.fromkeys([*self._connections, *self._addresses]), key=self.silent.__contains__)

    def _learn(self, addresses: dict[int, tuple[str, int]]) -> None:
        for node_id, address in addresses.items():
            if self._addresses.get(node_id) != address:
                self._drop(node_id)
                self._addresses[node_id] = address
            if self._addresses.get(FIRST) == address:  # one broker needs one connection, and costs one timeout
                del self._addresses[FIRST]
                self._drop(node_id)
                if FIRST in self._connections:
                    self._connections[node_id] = self._connections.pop(FIRST)

    def each(self, nodes: Collection[int], ask: Callable[[int], Result]) -> dict[int, Result]:
        """Call `ask` for all these brokers at once, so that hanging brokers cost one timeout together.

        Each call of `ask` may use only the broker that it gets.
        """
        with ThreadPoolExecutor(MOST_THREADS, "link") as pool:
            return dict(zip(nodes, pool.map(ask, nodes), strict=True))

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

    def ask(self, node_id: int, api: Api, body: Message, *, once: bool = False) -> Any:
        """Return the answer of a broker. Raises `Unanswered`. `FIRST` can be asked only before `metadata`.

        A stale connection is replaced first. If the broker closes one at that very moment, the request is sent again on
        a new one. This is never done with `once`, nor for `FIRST`, which gets requests that change a cluster.
        """
        answer = self._ask(self._connections, node_id, api, body, once=once)
        self._were_silent.discard(node_id)
        return answer

    def drop_if_stale(self, node_id: int) -> bool:
        """Close the connection to a broker if the next request would replace it. Return whether that was so."""
        is_stale = node_id in self._connections and self._connections[node_id].is_stale()
        if is_stale:
            self._drop(node_id)
        return is_stale

    def version_used(self, node_id: int, api: Api) -> int:
        """Return the version of the response that `ask` has just returned from this broker."""
        version = self._connections[node_id].version(api)
        assert version is not None
        return version

    def _ask(
        self, connections: dict[int, Connection], node_id: int, api: Api, body: Message, *, once: bool = False
    ) -> Any:
        broker = str(self.cluster) if node_id == FIRST else f"broker {node_id} of {self.cluster}"
        if node_id not in self._addresses:
            raise Unanswered(f"{broker} has no known address, so it may be down; see tautolog cluster health")
        if node_id in connections and connections[node_id].is_stale():
            connections.pop(node_id).close()
        reused = node_id in connections
        failure = Unanswered
        try:
            if not reused:
                connections[node_id] = self.cluster.connection(self._addresses[node_id], self._answer_ms)
            version = connections[node_id].version(api)
            if version is None:
                raise Unsupported(
                    f"{broker} is too old for {type(body).__name__}, which this command needs: upgrade the broker"
                )
            failure = ResponseLost
            return connections[node_id].ask(api.key, version, body)
        except BROKEN as error:
            if isinstance(error, ssl.SSLCertVerificationError):
                self.refused_certificates[node_id] = error
            if node_id in connections:
                connections.pop(node_id).close()
            if reused and not once and node_id != FIRST and not isinstance(error, TimeoutError):
                with _after_a_send(may_have_arrived=True):
                    return self._ask(connections, node_id, api, body)
            raise failure(f"{broker} is not responding: {error}") from None

    def to_controller(self) -> int:
        """Return a broker that is the controller or forwards requests to it. Raises `Unanswered`."""
        if not self._brokers:
            self.metadata([])
        nodes = [node_id for node_id in dict.fromkeys(self._brokers) if node_id not in self.silent]
        nodes.sort(key=self._were_silent.__contains__)
        if nodes and (nodes[0] in self._connections or not self._forwards):
            return nodes[0]
        try:
            return self._first_metadata(nodes, [])[0]
        except AllFailed:
            raise Unanswered(f"no broker of {self.cluster} is responding") from None

    def _note_not_controller(self) -> None:
        """Ask the named controller next, even if another broker responds sooner."""
        if self._forwards:
            self._forwards, self._were_silent = False, set()

    def ask_controller(self, api: Api, body: Message, *, retry: bool = True) -> Any:
        """Return the answer of the controller. With `retry` also across an election, so the controller may get the request twice."""
        deadline, is_lost = None, False
        while True:
            try:
                answer = self.ask(self.to_controller(), api, body)
            except Unsupported:
                raise
            except Unanswered as error:
                failure = error
                is_lost |= isinstance(error, ResponseLost)
            else:
                if getattr(answer, "error_code", 0) != ErrorCode.NOT_CONTROLLER:
                    return answer
                self._note_not_controller()
                failure = Unanswered(f"{self.cluster} has no active controller; see tautolog cluster health")
            deadline = deadline or time.monotonic() + self.cluster.retry_seconds
            with _after_a_send(may_have_arrived=is_lost):
                if not retry or time.monotonic() > deadline:
                    raise failure
                time.sleep(self.cluster.backoff_seconds)
                self.metadata([])

    @property
    def change_ms(self) -> int:
        """The `timeout_ms` of a request. It ends before that of the connection, so that the broker can say why."""
        return max(1, self.cluster.timeout_ms(self._answer_ms) * 9 // 10)

    def change_once(self, api: Api, body: Message, results: Callable[[Any], Iterable[Any]]) -> list[Any]:
        """Return the `results` of the controller's answer. The request is sent again only if it has certainly had no effect."""

        def attempt() -> list[Any] | Unanswered:
            node_id = self.to_controller()
            if self.maybe(node_id, METADATA, MetadataRequest([], allow_auto_topic_creation=False)) is None:
                raise Unanswered(f"broker {node_id} of {self.cluster} is not responding")
            try:
                found = list(results(self.ask(node_id, api, body, once=True)))
            except Unanswered as error:  # the change may have happened
                return error
            if found and all(one.error_code == ErrorCode.NOT_CONTROLLER for one in found):
                self._note_not_controller()
                raise NotYet(f"{self.cluster} has no active controller; see tautolog cluster health")
            return found

        outcome = self.retrying(attempt)
        if isinstance(outcome, Unanswered):
            raise outcome
        return outcome

    def retrying(self, call: Callable[[], Result]) -> Result:
        """Repeat a call for `Cluster.retry_seconds` while it raises `NotYet` or `Unanswered`. The brokers are looked up again each time."""
        deadline = time.monotonic() + self.cluster.retry_seconds
        is_lost = False
        while True:
            try:
                with _after_a_send(may_have_arrived=is_lost):
                    return call()
            except Unsupported:
                raise
            except (NotYet, Unanswered) as error:
                is_lost |= isinstance(error, ResponseLost)
                # If no broker has ever answered, the cause is a config, such as a missing login.
                if time.monotonic() > deadline or not self._brokers:
                    raise
            time.sleep(self.cluster.backoff_seconds)
            with suppress(Unanswered):
                self.metadata([])

    def expect(self, what: str, code: int) -> None:
        """Raise `NotYet` or `Failed` for an error code. `what` is the subject, such as "topic orders"."""
        if code:
            raise (NotYet if is_temporary(code) else Failed)(self.cluster.refusal(what, code, None))

    def _drop(self, node_id: int) -> None:
        if node_id in self._connections:
            self._connections.pop(node_id).close()
