"""What a fixed test works with: a `Cluster`, a client for single requests, and the checks of their responses.

An error excuses a test only if its code names a missing feature, a permission, a policy or a limit. An error after
which clients retry is a violation when it has lasted for `LIMIT_MS`, and any other error at once. All times are those
of the run, so `time_scale` stretches them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple, NoReturn, TypeAlias

from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.sim.clients.link import ClientNode, Destination, Failure, Outcome
from tautolog.sim.clients.scripts import key_of
from tautolog.testing.stateful.brokers.features import API_KEYS, api_name
from tautolog.testing.stateful.brokers.real.connection import wants_response
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.unusable import RefusedError, SlowBrokerError, UnusableKafkaError
from tautolog.testing.stateful.checks.deadlines import BrokerDeadline
from tautolog.testing.stateful.clients.entries import entries
from tautolog.testing.stateful.clients.error_log import BrokerError, errors_in
from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.model.violations import Sighting, Violation
from tautolog.testing.stateful.results import CallResult, error_name
from tautolog.testing.stateful.session import RECOVERY_MS, Session

NAME: Final = "probe"
LIMIT_MS: Final = 30_000
SETTLING_MS: Final = 30_000
"""How long a broker may go on responding as if an acknowledged change had not happened."""
ANY_ERROR: Final = range(-(2**15), 2**15)
Address: TypeAlias = Callable[[], Destination]
"""Finds the receiver of a request. Each retry calls it again."""
_NOT_READY: Final = {
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.OFFSET_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.THROTTLING_QUOTA_EXCEEDED,
}
_STALE_METADATA: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.INCONSISTENT_TOPIC_ID,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.NOT_CONTROLLER,
}
_UNFINISHED: Final = {
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NETWORK_EXCEPTION,
}
"""After these errors, the request may have had its effect."""
_RETRIED: Final = _NOT_READY | _STALE_METADATA | _UNFINISHED
OF_LIMITS: Final = {
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    ErrorCode.OFFSET_METADATA_TOO_LARGE,
    ErrorCode.INVALID_CONFIG,
    ErrorCode.THROTTLING_QUOTA_EXCEEDED,
}
"""A correct broker can refuse a valid request with these errors, because of limits that the test does not know."""
_OF_TIMEOUTS: Final = {ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS}
"""The errors that the end of a session explains."""
_REPEATABLE: Final = {
    *(keys.METADATA, keys.FIND_COORDINATOR, keys.OFFSET_FETCH, keys.OFFSET_FOR_LEADER_EPOCH, keys.HEARTBEAT),
    *(key for name, key in API_KEYS.items() if "Describe" in name or name.startswith("List")),
}
_NEVER_MS: Final = 10 * RECOVERY_MS
"""The timeout of the client. The probe itself decides when it gives up."""


class Violated(Exception):  # noqa: N818  # not an error of the test
    """The test ends, because the model has a finding."""


class NotReached(Exception):  # noqa: N818  # same
    """The test has not reached its situation. The checks at the end of the run may find the cause.

    Otherwise the `violation` counts, if the test has waited so long that only a stuck broker explains it.
    """

    def __init__(self, problem: str, violation: Violation | None = None) -> None:
        super().__init__(problem)
        self.violation = violation


class Late(RefusedError):  # noqa: N818  # same
    """The broker has not yet done something for which it has no deadline, such as a compaction."""


class Timeout(NamedTuple):
    """The earliest time at which a broker may end a session or a transaction, and the call that postpones it."""

    end_ms: int
    renew: Callable[[], None] | None = None


class BrokerProbe:
    """One run of a fixed test.

    Attributes:
        versions: the version in which the next request of each API is sent. A test may lower it.
        timeouts: those that are running, by their owners. A response that comes after one has run out is no finding.
        is_preparing: whether the test is in a step that most tests have, and that is not its subject.
        query: what the request of `querying` is about. After a failure it stays.
        at_end: what must be done before the run can delete its groups. It must not wait.

    """

    def __init__(self, cluster: Cluster, session: Session) -> None:
        self.cluster, self.session, self.model = cluster, session, session.model
        self.prefix, self.time_scale = session.transport.prefix, session.transport.time_scale
        self.versions = {key: highest for key, (_, highest) in session.admin.offer.versions.items()}
        self.timeouts: dict[str, Timeout] = {}
        self.is_preparing = False
        self.query = ""
        self._queried_api: int | None = None
        self.at_end: list[Callable[[], object]] = []
        self.last_api = ""
        self._responded_ms = 0
        assert isinstance(session.transport, SocketTransport)
        self._transport = session.transport
        self._node = ClientNode(session.around.choices.stream(NAME), client_id=NAME, request_timeout_ms=LIMIT_MS)
        session.refusals.watch(NAME, self._node, self._refused)
        self._host = session.transport.start_client(NAME, self._node)

    def _refused(self, error: BrokerError) -> None:
        if error.api != self._queried_api:
            self.session.refusals.end_run(NAME, error)

    # requests

    def any_broker(self) -> Destination:
        return self.session.admin.brokers[self.session.admin.any_broker]

    def controller(self) -> Destination:
        """The broker that Metadata names for changes."""
        return self.session.admin.brokers.get(self.ask(MetadataRequest([])).controller_id) or self.any_broker()

    def send(self, body: Message, to: Destination) -> list[Outcome]:
        """Send a request without waiting. The returned list gets its outcome."""
        key = key_of(type(body))
        options: dict[str, Any] = {"highest": self.versions[key], "answered": wants_response(body)}
        outcomes: list[Outcome] = []

        def call(now: Instant) -> None:
            self._node.now = now
            self._node.call(to, key, lambda _: body, outcomes.append, timeout_ms=_NEVER_MS, **options)

        self._host.act(call)
        return outcomes

    def ask(
        self,
        body: Message,
        to: Address | None = None,
        *,
        errors: Collection[int] = (),
        sent: list[Outcome] | None = None,
    ) -> Any:
        """Return the response, which may have only these `errors`. `sent` is a first attempt that `send` has made.

        It retries as a client does while a broker is not ready, or has stale metadata.
        """
        key, attempts = key_of(type(body)), [] if sent is None else [sent]
        responses: list[Any] = []
        doubts: list[BrokerError] = []
        is_in_order = key != keys.PRODUCE or not (sent or len(entries(body, "topic_data.partition_data")) > 1)

        def unexpected() -> dict[int, BrokerError]:
            every = errors_in(key, responses[-1])
            return {error.code: error for error in every if error.code not in errors or error.code in _UNFINISHED}

        def is_final() -> bool:
            address = to or self.any_broker
            responses.append(response := self._response(body, address, attempts.pop() if attempts else None))
            is_full_fetch = isinstance(body, FetchRequest) and body.session_epoch <= 0
            if is_full_fetch and response.throttle_time_ms and not response.responses:
                return False
            if not unexpected() or not unexpected().keys() <= _RETRIED:
                return True
            if not is_in_order or (unexpected().keys() & _UNFINISHED and key not in {*_REPEATABLE, keys.FETCH}):
                doubts.extend(unexpected().values())
            return False

        if (is_final() or self.session.repeat(is_final, LIMIT_MS)) and doubts:
            # The retries have shown only that the error does not last. They may have repeated or reordered the request.
            raise UnusableKafkaError(f"{doubts[0]} for a short time, so the effect of the request is unknown")
        for error in unexpected().values():
            if unexpected().keys() <= OF_LIMITS:
                self.skip(str(error))
            self.require_live_brokers()
            report = self.fail if error.code in _OF_TIMEOUTS else self.violate
            report("unconverged", f"a valid request fails: {error}")
        return responses[-1]

    def _response(self, body: Message, to: Address, sent: list[Outcome] | None) -> Any:
        """After a lost connection it asks again, so that the transport can diagnose a dead broker or a missing API."""
        key = key_of(type(body))
        outcomes: list[Outcome] = []

        def has_ended() -> bool:
            pending = self.send(body, to()) if sent is None or outcomes else sent
            self.last_api = api_name(key)
            outcomes.append(outcome := self._outcome(pending))
            return not isinstance(outcome, Failure) or outcome.reason == "timed out"

        self.session.repeat(has_ended)
        self._responded_ms = self.session.now_ms()
        if isinstance(outcomes[-1], Failure):
            self.require_live_brokers()
            self.too_slow(f"{self.last_api} gets no response")
        if key not in _REPEATABLE and any(isinstance(outcome, Failure) and outcome.sent for outcome in outcomes):
            raise UnusableKafkaError(f"the broker has closed a connection, so the effect of {self.last_api} is unknown")
        return outcomes[-1]

    def _outcome(self, pending: list[Outcome]) -> Outcome:
        """A request is stuck if it waits for `LIMIT_MS` more after the brokers have shown that they serve others."""
        for _ in range(2):
            deadline = BrokerDeadline(LIMIT_MS, self.session.now_ms, self.session.refusals)
            while not pending and deadline.left_ms() > 0:
                self.session.wait(deadline.left_ms(), lambda: bool(pending))
            if not pending:
                self.require_live_brokers()
        if not pending:
            self._transport.give_up(NAME)
            self.violate("unconverged", f"{self.last_api} gets no response, although the broker serves other requests")
        return pending[0]

    def require_live_brokers(self) -> None:
        """Raise `DeadBrokerError` if a broker has died, because that explains the errors and delays of the others."""
        self.session.admin.await_brokers(RECOVERY_MS)

    def only(self, response: Message, path: str) -> Any:
        """The one result in a response to a request with one entry."""
        self.expect("wrong-response", f"the number of entries in {path}", len(found := entries(response, path)), 1)
        return found[0]

    # checks

    def check(self, guarantee: str, holds: object, finding: str) -> None:
        """End the test with this finding about the last response, unless the condition `holds`."""
        self.end_if_violated()
        if not holds:
            self.fail(guarantee, finding)
        self.model.violations.tested(guarantee, "checks of fixed tests")

    def expect(self, guarantee: str, what: str, found: object, wanted: object) -> None:
        """Require a value in the last response."""
        self.check(guarantee, found == wanted, f"{what} is {found!r:.300}, and must be {wanted!r:.300}")

    def expect_error(self, guarantee: str, request: str, code: int, *wanted: ErrorCode) -> None:
        """Require one of these errors."""
        names = " or ".join(error_name(error) or "no error" for error in wanted)
        self.check(guarantee, code in wanted, f"{request} gets {error_name(code) or 'no error'}, and must get {names}")

    def settled(self, ask: Callable[[], Any], wanted: object) -> Any:
        """Ask until a change has spread, but at most for `SETTLING_MS`. Return the last value."""

        def value() -> Any:
            self.renew_sessions()
            return ask()

        return wanted if self.session.repeat(lambda: value() == wanted, SETTLING_MS) else value()

    def renew_sessions(self) -> None:
        """Send the heartbeats that are due, so that the test does not wait past its own sessions."""
        for end_ms, renew in list(self.timeouts.values()):
            if renew is not None and end_ms - self.session.now_ms() < LIMIT_MS:
                renew()

    def eventually(self, guarantee: str, what: str, ask: Callable[[], object], wanted: object) -> None:
        """`expect` for a value that may need some time."""
        self.expect(guarantee, what, self.settled(ask, wanted), wanted)

    def fail(self, guarantee: str, finding: str) -> NoReturn:
        """End the test with a finding about the last response, unless a timeout had run out when that came."""
        self.end_if_violated()
        for owner, timeout in self.timeouts.items():
            if (late_ms := self._responded_ms - timeout.end_ms) >= 0:
                self.too_slow(f"{owner} may have timed out {late_ms * self.time_scale} ms earlier ({finding})")
        self.violate(guarantee, finding)

    def violate(self, guarantee: str, finding: str, client: str = NAME, api: str | None = None) -> NoReturn:
        """End the test with a finding that no timeout explains."""
        self.end_if_violated()
        with self.model.violations.seen_by(client, api or self.last_api):
            self.model.violations.append(Violation(guarantee, finding))
        raise Violated

    def end_if_violated(self) -> None:
        if self.model.violations:
            raise Violated

    # the situation of a test

    @contextmanager
    def preparing(self) -> Iterator[None]:
        """Mark a step that most tests have. After a failure in it, `is_preparing` stays true."""
        was_preparing = self.is_preparing
        self.is_preparing = True
        yield
        self.is_preparing = was_preparing

    @contextmanager
    def querying(self, key: int, what: str) -> Iterator[None]:
        """In this block, a refusal of the API is a response like any other. Otherwise it ends the test."""
        self._queried_api, self.query = key, f"{api_name(key)} for {what}"
        yield
        self._queried_api, self.query = None, ""

    def do(self, call: Callable[..., CallResult], *arguments: object, **options: object) -> Any:
        """Make a call of the cluster that must succeed, and return its value."""
        result = call(*arguments, **options, timeout_ms=LIMIT_MS)
        self.reach(f"the end of {call.__name__}", lambda: result.status != "unknown" or result.error)
        self.reached(f"the success of {call.__name__} ({result})", result.ok)
        return result.value

    def reach(self, situation: str, is_reached: Callable[[], object]) -> None:
        """Wait for a situation without which the test could not fail. The brokers get as much time as in the search."""
        began_ms = self.session.now_ms()
        transcript = self._transport.transcript
        assert transcript is not None

        def is_over() -> bool:
            return bool(self.model.violations or is_reached() or transcript.lasting_error(LIMIT_MS))

        self.session.repeat(is_over, RECOVERY_MS)
        self.end_if_violated()
        if is_reached():
            return
        self.require_live_brokers()
        if lasting := transcript.lasting_error(LIMIT_MS):
            last, error = lasting
            finding = f"a valid request fails: {error}"
            sighting = Sighting(last.at_ms, last.client, last.api)
        else:
            self._transport.health.require_speed(began_ms, LIMIT_MS // 2)
            finding = f"the test does not reach {situation}, although the broker responds in time"
            sighting = Sighting(self.session.now_ms())
        raise NotReached(f"it has not reached {situation}", Violation("unconverged", finding, sighting=sighting))

    def reached(self, situation: str, is_reached: object) -> None:
        """Assert such a situation."""
        self.end_if_violated()
        if not is_reached:
            raise NotReached(f"it has not reached {situation}")

    def has_tested(self, guarantee: str) -> bool:
        """Whether the model has met a case in which it could have found this guarantee broken."""
        return any(name == guarantee for name, _ in self.model.violations.work)

    def skip(self, reason: str) -> NoReturn:
        """End the test as not tested, because the configuration of the brokers rules its situation out."""
        raise RefusedError(reason)

    def too_slow(self, problem: str) -> NoReturn:
        """End the test without a verdict."""
        advice = f". ExternalKafka(..., time_scale={2 * self.time_scale}) gives the broker more time"
        raise SlowBrokerError(self.session.refusals.errors.explain(problem, NAME) + advice)
