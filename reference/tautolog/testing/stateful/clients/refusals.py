"""What a broker refuses on purpose, because of a permission, a policy, a limit or a quota. A refusal breaks no guarantee.

Each response of each client passes through `Refusals`. A refusal has one of three consequences:

1. The test adapts: it asks for a longer session, leaves out a topic config, or waits while the broker throttles it.
2. It skips the feature. This applies to the requests of the admin client, and to clients that start within `Session.optional`.
3. Otherwise the run ends with `RefusedError`. So a broker that refuses each write or each read does not pass.

The first two weaken the test, so `skipped` names them with the broker's error.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import ceil
from typing import Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.clients.link import ClientNode, Failure, Outcome
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.brokers.transport import Transport
from tautolog.testing.stateful.brokers.unusable import RefusedError
from tautolog.testing.stateful.clients.error_log import BrokerError, ErrorLog

REFUSALS: Final = frozenset(
    {
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.TOPIC_DELETION_DISABLED,
        ErrorCode.INVALID_SESSION_TIMEOUT,
        ErrorCode.INVALID_TRANSACTION_TIMEOUT,
        ErrorCode.GROUP_MAX_SIZE_REACHED,
    }
)
"""The errors that follow from the configuration of a broker, so that neither a retry nor the end of a fault helps."""
LONGEST_THROTTLE_MS: Final = 90_000
"""How long a quota may hold up one wait of the test."""


class Refusals:
    """The refusals of one run.

    Attributes:
        errors: all error codes of the run, also those that are no refusal.
        lacks: the features that the run must not use, each with its reason.
        fatal: the refusal that ends the run at its next wait.
        cause: the error behind `fatal`, unless that is about a quota.
        is_optional: whether the run is within `Session.optional`.

    """

    def __init__(self, transport: Transport) -> None:
        self._now_ms: Callable[[], int] = lambda: transport.now_ns() // 1_000_000
        self._time_scale = transport.time_scale
        self.errors = ErrorLog(self._now_ms)
        self.lacks: dict[str, str] = {}
        self.fatal: RefusedError | None = None
        self.cause: BrokerError | None = None
        self.is_optional = False
        self._weakened: dict[str, str] = {}
        self._throttled_ms = self._throttled_until_ms = 0
        self._last_throttle = ""

    @property
    def skipped(self) -> dict[str, str]:
        """All that the run does not test, each with its reason."""
        return self._weakened | self.lacks

    @property
    def summary(self) -> str:
        """What the brokers have refused, or an empty text."""
        return "".join(f"\n  {name}: {reason}" for name, reason in self._weakened.items())

    def skip(self, name: str, reason: object) -> None:
        """Record that the run does not test something. The first reason is kept."""
        self._weakened.setdefault(name, str(reason))

    def end_run(self, client: str, error: BrokerError) -> None:
        """The run cannot go on without the refused request."""
        self.fatal = self.fatal or RefusedError(f"this Kafka refuses the client {client}: {error}")
        self.cause = self.cause or error

    def go_on(self) -> None:
        """Forget the fatal refusal, because the refused clients have ended."""
        self.fatal = self.cause = None

    def watch(self, client: str, node: ClientNode, on_refusal: Callable[[BrokerError], None]) -> None:
        """Record the errors and the throttle times that a client gets, and pass each refusal on."""
        node.throttle_scale = self._time_scale
        node.after_response.append(partial(self._inspect, client, on_refusal))

    def _inspect(
        self, client: str, on_refusal: Callable[[BrokerError], None], request: Request, outcome: Outcome
    ) -> None:
        if isinstance(outcome, Failure):
            return
        if (throttle_ms := getattr(outcome, "throttle_time_ms", 0)) > 0:
            self._throttle(f"{api_name(request.key)} of {client}", throttle_ms)
        for error in self.errors.note(client, request.key, outcome):
            if error.code in REFUSALS:
                on_refusal(error)

    # quotas

    def _throttle(self, request: str, real_ms: int) -> None:
        now_ms, throttle_ms = self._now_ms(), ceil(real_ms / self._time_scale)
        self._last_throttle = f"{request} gets throttle_time_ms={real_ms}"
        self._throttled_ms += max(0, now_ms + throttle_ms - max(now_ms, self._throttled_until_ms))
        self._throttled_until_ms = max(self._throttled_until_ms, now_ms + throttle_ms)
        self.skip("full speed", self._last_throttle)
        self.limit_throttle(throttle_ms)

    @property
    def throttled_ms(self) -> int:
        """For how long at least one client has been throttled until now."""
        return self._throttled_ms - max(0, self._throttled_until_ms - self._now_ms())

    def limit_throttle(self, throttled_ms: int) -> None:
        """End the run if a quota has held up one wait for too long."""
        if throttled_ms > LONGEST_THROTTLE_MS:
            self.fatal = self.fatal or RefusedError(
                f"a quota of this Kafka is too low for the test: {self._last_throttle}"
            )
