"""Tells a broker that cannot be tested from one that breaks a guarantee.

Clients retry, so a broker that is slow or dead looks like one that makes no progress, and only after minutes. The connections know
more. One failure proves nothing, because a broker may be collecting garbage; a diagnosis needs an unbroken series of them.

A run ends without a verdict if a broker needs a second for a round trip, lets one API time out for 20 s, throttles one
wait for 90 s, or is silent for 40 s without a fault (90 s after its start). It also does if work stays unfinished after
requests have timed out during 15 s of the last minute.
"""

from __future__ import annotations

from math import ceil
from typing import Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.clients.link import SPOKEN, WAIT_FOR_MEMBERS, Destination
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.brokers.real.connection import BrokerConnection, Exchange, wants_response
from tautolog.testing.stateful.brokers.unusable import (
    DeadBrokerError,
    MalformedResponseError,
    MissingApiError,
    SlowBrokerError,
    UnusableKafkaError,
)
from tautolog.testing.stateful.clients.base import REQUEST_MS
from tautolog.testing.stateful.clients.entries import entries

DEAD_MS: Final = 40_000
"""How long a broker may be silent."""
START_MS: Final = 90_000
"""How long it may be silent after a fault, because the function `start` need not wait for a JVM. A cluster has this time to heal."""
RECENT_MS: Final = 20_000
"""An older failure does not show that a broker is still silent."""
FAILING_MS: Final = 20_000
"""How long a broker that is alive may fail each request of one API and one client."""
LEAST_FAILURES: Final = 3
COMFORTABLE_MS: Final = 500
"""The latency at which the timeouts of the clients leave room for a new connection and a retry."""


def too_slow(broker: str, api: str, latency_ms: int, time_scale: int) -> SlowBrokerError:
    """The error for a latency, which is in the time of the test."""
    real_ms = latency_ms * time_scale
    advised = max(2 * time_scale, ceil(real_ms / COMFORTABLE_MS))
    return SlowBrokerError(
        f"{broker} is too slow for the timeouts of the clients: without a fault, {api} takes {real_ms / 1000:.1f} s or more. "
        f"ExternalKafka(..., time_scale={advised}) gives it more time"
    )


class Health:
    """Follows all connections of a run. `diagnosis` is the first reason why the run cannot go on."""

    def __init__(self, time_scale: int) -> None:
        self.diagnosis: UnusableKafkaError | None = None
        self.node_ids: dict[tuple[str, int], int] = {}
        self.last_failure = ""
        self._time_scale = time_scale
        self._served: set[tuple[int, int]] = set()
        """The API key and the version of each request that has got a well-formed response."""
        self._faultless_since_ms: int | None = 0
        self._start_deadline_ms = 0
        self._suspects: dict[tuple[str, int], tuple[Destination, int]] = {}
        """The brokers that have been silent for `DEAD_MS`, each with the time of its last failure."""
        self._silences: dict[tuple[str, int], list[int]] = {}
        self._failures: dict[tuple[str, Destination, int], list[int]] = {}
        """By client, address and API key: the times of the requests that have failed since the last success."""
        self._overdue: list[tuple[int, int, Destination, str]] = []
        """The beginning, end, receiver and API of each request that has outlasted its timeout without a fault."""

    def expect_responses(self, since_ms: int | None) -> None:
        """None means that a process has a fault. That excuses all brokers, because the others may wait for it."""
        self._faultless_since_ms = since_ms
        self._start_deadline_ms = 0 if since_ms is None else since_ms + START_MS
        self._suspects.clear()
        self._silences.clear()
        self._failures.clear()
        self._overdue.clear()

    def check_silences(self, now_ms: int) -> None:
        """Report a dead broker as soon as its time to start is over, or the run would blame the cluster for not healing."""
        while self._suspects and now_ms >= self._start_deadline_ms:
            endpoint, (address, failed_ms) = self._suspects.popitem()
            if now_ms - failed_ms <= RECENT_MS:
                seconds = (now_ms - min(self._silences[endpoint])) * self._time_scale // 1000
                problem = f"it has no fault, and has not responded for {seconds} s ({self.last_failure})"
                self.report(DeadBrokerError(f"{self.name(address)} is dead or unreachable: {problem}"))

    def require_speed(self, since_ms: int, allowed_ms: int) -> None:
        """Raise `SlowBrokerError` if, since that time, clients have waited too long for responses that came too late.

        A broker whose latency varies causes no unbroken series of failures, but its clients still make no progress.
        """
        waited_ms, counted_until_ms = 0, since_ms
        for sent_ms, ended_ms, address, api in sorted(self._overdue):
            waited_ms += max(0, ended_ms - max(sent_ms, counted_until_ms))
            counted_until_ms = max(counted_until_ms, ended_ms)
            if waited_ms > allowed_ms:
                raise too_slow(self.name(address), api, ended_ms - sent_ms, self._time_scale)

    def _note_overdue(self, connection: BrokerConnection, exchange: Exchange, now_ms: int) -> None:
        """A client that is killed also gives up its requests, but sooner."""
        if now_ms - exchange.sent_ms >= REQUEST_MS and not self._is_excused(connection, exchange, now_ms):
            self._overdue.append((exchange.sent_ms, now_ms, connection.address, _api(exchange.request)))

    def name(self, address: Destination) -> str:
        """How a message calls the broker at an address."""
        node_id = self.node_ids.get(address[:2])
        return ("the broker" if node_id is None else f"broker {node_id}") + f" at {address.host}:{address.port}"

    def report(self, diagnosis: UnusableKafkaError) -> None:
        self.diagnosis = self.diagnosis or diagnosis

    def malformation(self, address: Destination, request: Request | None, problem: object) -> str:
        """The finding about a response that does not follow the protocol."""
        asked = "" if request is None else f" to {_api(request)}"
        return f"{self.name(address)} has sent a malformed response{asked}: {problem}"

    def malformed(self, address: Destination, request: Request | None, problem: object) -> None:
        hint = self._advice(request) if self.node_ids else "; if it needs TLS, give ExternalKafka a client_config"
        self.report(MalformedResponseError(self.malformation(address, request, problem) + hint))

    def responded(self, connection: BrokerConnection, exchange: Exchange, now_ms: int, *, late: bool) -> None:
        """Note a response. It is `late` if its client has given up."""
        address, request, response = connection.address, exchange.request, exchange.response
        self._silences.pop(address[:2], None)
        self._suspects.pop(address[:2], None)
        if request.key == keys.METADATA:
            self.node_ids |= {(broker.host, broker.port): broker.node_id for broker in response.brokers}
        if request.key != keys.API_VERSIONS and getattr(response, "error_code", 0) == ErrorCode.UNSUPPORTED_VERSION:
            self._does_not_serve(address, request, "responds with UNSUPPORTED_VERSION")
            return
        self._served.add((request.key, request.version))
        if not late or _has_waited_for_others(exchange):
            self._failures.pop((connection.client, address, request.key), None)
        else:
            self._note_overdue(connection, exchange, now_ms)
            if self._keeps_failing(connection, exchange, now_ms):
                self.report(too_slow(self.name(address), _api(request), now_ms - exchange.sent_ms, self._time_scale))

    def failed(self, connection: BrokerConnection, error: Exception, now_ms: int) -> None:
        """Note a connection that was refused, that the broker has closed, or on which a response is long overdue."""
        address, exchange = connection.address, next(iter(connection.in_flight), None)
        self.last_failure = (getattr(error, "strerror", None) or str(error)).lower()
        if self._faultless_since_ms is None or address[:2] not in self.node_ids:
            return
        if exchange is None and connection.socket is not None:  # a broker may close an idle connection
            return
        silence = self._silences.setdefault(address[:2], [])
        silence.append(max(self._faultless_since_ms, now_ms if exchange is None else exchange.sent_ms))
        if len(silence) > 1 and now_ms - min(silence) >= DEAD_MS:
            self._suspects[address[:2]] = address, now_ms
            self.check_silences(now_ms)
        if exchange is not None and isinstance(error, TimeoutError) and exchange.request.key not in WAIT_FOR_MEMBERS:
            self._note_overdue(connection, exchange, now_ms)
        # Each connection begins with ApiVersions, so a broker that gets another request has been alive just before.
        if exchange is None or exchange.request.key == keys.API_VERSIONS:
            return
        if not self._keeps_failing(connection, exchange, now_ms):
            return
        if connection.incoming:
            self.malformed(address, exchange.request, "it is shorter than its size says")
        elif not isinstance(error, TimeoutError):
            self._does_not_serve(address, exchange.request, "closes the connection at each try")
        elif exchange.request.key not in WAIT_FOR_MEMBERS:
            self.report(
                too_slow(self.name(address), _api(exchange.request), now_ms - exchange.sent_ms, self._time_scale)
            )

    def _is_excused(self, connection: BrokerConnection, exchange: Exchange, now_ms: int) -> bool:
        if self._faultless_since_ms is None or exchange.sent_ms < self._faultless_since_ms or connection.is_disturbed:
            return True
        # It may wait for a broker that is still starting.
        return now_ms < self._start_deadline_ms and bool(self._silences.keys() - {connection.address[:2]})

    def _keeps_failing(self, connection: BrokerConnection, exchange: Exchange, now_ms: int) -> bool:
        if self._is_excused(connection, exchange, now_ms):
            return False
        failures = self._failures.setdefault((connection.client, connection.address, exchange.request.key), [])
        failures.append(exchange.sent_ms)
        return len(failures) >= LEAST_FAILURES and now_ms - failures[0] >= FAILING_MS

    def _does_not_serve(self, address: Destination, request: Request, evidence: str) -> None:
        """One request says nothing about the others of its version."""
        finding = f"{self.name(address)} does not serve this {_api(request)} request: it {evidence}"
        self.report(MissingApiError(finding + self._advice(request)))

    def _advice(self, request: Request | None) -> str:
        if request is None or not wants_response(request.body):
            return ""
        if (request.key, request.version) in self._served:
            return "; it has served other requests in this version"
        if request.version <= SPOKEN[request.key][0]:
            return ""
        option = f"ExternalKafka(..., max_versions={{'{api_name(request.key)}': {request.version - 1}}})"
        return f"; to find out whether an older version works, try {option}"


def _api(request: Request) -> str:
    return f"{api_name(request.key)} v{request.version}"


def _has_waited_for_others(exchange: Exchange) -> bool:
    """A rebalance or a replication that never ends is a lack of progress, which the end of the run reports."""
    if exchange.request.key != keys.PRODUCE:
        return exchange.request.key in WAIT_FOR_MEMBERS
    results = entries(exchange.response, "responses.partition_responses")
    return any(result.error_code == ErrorCode.REQUEST_TIMED_OUT for result in results)
