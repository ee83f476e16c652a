"""The base of all operators: whom they ask, in which version, and how they complain."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any, ClassVar, Final, NamedTuple, NoReturn

from tautolog.campaign.swarm.features import Focus
from tautolog.core import api
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.sim.choices import Stream
from tautolog.sim.clients.link import Destination, Failure
from tautolog.sim.clients.logins import Login
from tautolog.sim.clients.scripts import Ask, Script, key_of
from tautolog.sim.cluster import PORT
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

GROUP, TRANSACTION = 0, 1
"""The key types of FindCoordinator."""

UNCERTAIN: Final = frozenset(
    {
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)
"""The errors that faults can cause for any request. They do not say whether the request had an effect."""

DENIED: Final = frozenset(code for code in ErrorCode if code.name.endswith("_AUTHORIZATION_FAILED"))


class ClusterUnderTest(NamedTuple):
    """The cluster of a run. `topics` are those of the workload, and `settings` the configs of the brokers."""

    world: World
    brokers: Sequence[ServerProcess]
    settings: Mapping[str, str]
    topics: Mapping[str, int]
    deletions: Collection[str] = ()
    """The topics that the test has asked to delete so far. `swarm` deletes none of the workload."""

    @property
    def ids(self) -> list[int]:
        """The node ids of all brokers."""
        return list(range(1, len(self.brokers) + 1))

    @property
    def has_logins(self) -> bool:
        """Whether clients log in, and need ACLs."""
        return "authorizer.class.name" in self.settings

    @property
    def offsets_expire(self) -> bool:
        """Whether the retention of offsets is so short that it can end in a run."""
        return self.settings.get("offsets.retention.minutes") == "1"

    def node(self, broker: int) -> Any:
        """The node of a broker, or None while it is down."""
        return self.brokers[broker - 1].node

    def serving(self, metadata_offset: int = 0) -> list[int]:
        """The brokers that serve clients, and have the metadata up to this offset."""
        return [
            broker
            for broker, process in enumerate(self.brokers, 1)
            if process.is_serving and process.node.metadata.end_offset >= metadata_offset
        ]

    def controllers(self) -> list[int]:
        """The brokers that serve, and take themselves for the active controller."""
        return [broker for broker in self.serving() if self.node(broker).quorum.leader is not None]

    def newest_metadata(self) -> int:
        """The end of the metadata that any broker has applied."""
        return max((int(one.node.metadata.end_offset) for one in self.brokers if one.node is not None), default=0)


def errors_in(message: Any) -> Iterator[int]:
    """The error codes of an answer and of its parts, without zeros."""
    for name in message.__slots__:
        value = getattr(message, name)
        if name.endswith("error_code") and value:
            yield value
        elif isinstance(value, list) and value and isinstance(value[0], Message):
            for part in value:
                yield from errors_in(part)


def error_of(answer: Any) -> int:
    """The first error of an answer, or 0. No answer counts as REQUEST_TIMED_OUT."""
    return ErrorCode.REQUEST_TIMED_OUT if isinstance(answer, Failure) else next(errors_in(answer), 0)


class Asker:
    """Sends requests, and checks their answers. It outlives the process that runs its scripts."""

    def __init__(self, cluster: ClusterUnderTest, stream: Stream) -> None:
        self.cluster = cluster
        self.stream = stream
        self._last: tuple[int, Any, int] = (1, None, 0)

    @property
    def now_ms(self) -> int:
        """The true time, which no fault changes."""
        return self.cluster.world.now_ns // 1_000_000

    def version(self, request: type[Message], since: int = 0, until: int = 99) -> int:
        """Choose one of the versions that the broker serves."""
        handler = api.handlers()[key_of(request)]
        return self.stream.between(max(since, handler.first), min(until, handler.last))

    def ask(
        self,
        broker: int,
        body: Message,
        since: int = 0,
        until: int = 99,
        *,
        login: Login | None = None,
        client_id: str | None = None,
        then: Callable[[Any], None] | None = None,
    ) -> Script[Any]:
        """Send a request in any version from `since` to `until`. Return its answer or a `Failure`, unless `then` gets it."""
        version = self.version(type(body), since, until)
        self._last = broker, body, version
        return (
            yield Ask(
                Destination(self.cluster.brokers[broker - 1].host, PORT, login=login), body, version, client_id, then
            )
        )

    def ask_as_node(self, broker: int, body: Message, version: int) -> Script[Any]:
        """Send a request to the listener for nodes. It has no logins, so this works only in a run without them."""
        process = self.cluster.brokers[broker - 1]
        self._last = broker, body, version
        return (yield Ask(Destination(process.host, process.listeners[CONTROLLERS]), body, version))

    def any_broker(self) -> int:
        """Choose a broker, if possible one that serves."""
        return self.stream.pick(self.cluster.serving() or self.cluster.ids)

    def coordinator(self, key: str, key_type: int = GROUP) -> Script[int | None]:
        """Ask any broker for the coordinator of a group or a transactional id."""
        answer = yield from self.ask(self.any_broker(), FindCoordinatorRequest(key, key_type, [key]), key_type)
        return None if error_of(answer) else int((answer.coordinators or [answer])[0].node_id)

    def complain(self, text: str, guarantee: Guarantee = Guarantee.ADMIN_CHANGES) -> NoReturn:
        """End the run, because the answer to the last request is wrong."""
        broker, body, version = self._last
        raise CheckFailed(broker, f"{text}; the last request was version {version} of {body!r:.600}", guarantee)

    def expect(self, what: str, found: object, expected: object, guarantee: Guarantee = Guarantee.DESCRIPTIONS) -> None:
        """Complain unless a value is the expected one."""
        if found != expected:
            self.complain(f"{what} is {found!r:.500}, but must be {expected!r:.500}", guarantee)

    def _names_a_deleted_topic(self) -> bool:
        """Whether the last request is about a topic of the workload that a broker may not have."""
        _, body, _ = self._last
        return any(repr(topic) in repr(body) for topic in self.cluster.deletions)

    def expect_error(self, answer: Any, *codes: int, guarantee: Guarantee = Guarantee.ADMIN_CHANGES) -> None:
        """Complain unless the answer has one of these errors, or one that a fault can cause."""
        error = error_of(answer)
        if error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and self._names_a_deleted_topic():
            return
        if error not in codes and error not in UNCERTAIN:
            expected = " or ".join(ErrorCode(code).name for code in sorted(codes))
            self.complain(f"the response is {ErrorCode(error).name}, but must be {expected}", guarantee)

    def insist(self, body: Message, what: str) -> Script[None]:
        """Repeat a request until it succeeds."""
        for pause_ms in self.retry_pauses(what):
            yield pause_ms
            if not error_of((yield from self.ask(self.any_broker(), body))):
                return

    def retry_pauses(self, what: str, limit_ms: int = 30_000) -> Iterator[int]:
        """Yield the pauses between attempts that must succeed in the end. Complain when their time is over."""
        limit_ms = max(limit_ms, 2 * int(self.cluster.settings.get("group.consumer.session.timeout.ms", 0)))
        deadline_ms, pause_ms = self.now_ms + limit_ms, 0
        while self.now_ms <= deadline_ms:
            yield pause_ms
            pause_ms = min(2 * pause_ms + 20, 500)
        self.complain(f"not within {limit_ms} ms, although the cluster is at rest: {what}", Guarantee.PROGRESS)


class Operator(Asker, ABC):
    """One kind of operator."""

    name: ClassVar[str]
    focus: ClassVar[Focus | None] = None
    """Each seed with this focus has the operator, also without its feature."""

    @abstractmethod
    def step(self) -> Script[None]:
        """Do one thing, while there are faults."""

    def audit(self) -> Script[None]:
        """Check all that this operator has done, when the cluster is at rest."""
        yield from ()
