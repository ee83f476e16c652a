"""A `Cluster` for a run that goes on after a finding. It saves nothing, so its caller decides which failures get files."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.failures import Findings
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.real.transport import SocketTransport
from tautolog.testing.stateful.results import CallResult
from tautolog.testing.stateful.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.unusable import MalformedResponseError, MissingApiError

Target: TypeAlias = SimulatedKafka | ExternalKafka


class Stopped(BaseException):
    """Ends a trial without a verdict. The trial still ends its faults, and deletes its topics and groups."""


class TrialCluster(Cluster):
    """After its end, `findings` has the result. The known flaw is a finding here, and so is a response that the clients cannot use.

    On real brokers, it calls `on_turn` several times a second, at moments at which that function can safely raise `Stopped`.
    """

    findings: Findings | None = None

    def __init__(
        self, target: Target, seed: int, on_turn: Callable[[], None] | None, *, known_flaw: bool = True
    ) -> None:
        super().__init__(target, seed=seed, fail_on_known_flaws=known_flaw)
        if on_turn is not None and isinstance(transport := self._session.transport, SocketTransport):
            transport.on_turn = on_turn

    @property
    def has_finding(self) -> bool:
        """Whether further steps are of no use."""
        return self._session.has_failed() or bool(self._fail_on_known_flaws and self._session.model.violations)

    def abandon(self) -> None:
        """End without a verdict."""
        self._close()

    def _last_read(self) -> CallResult | None:
        try:
            return super()._last_read()
        except (MalformedResponseError, MissingApiError) as error:
            self._session.model.violations.append(Violation("wrong-response", str(error)))
            return None

    def _finish(self, own_failure: str | None) -> Findings:
        self.findings = super()._finish(own_failure)
        return self.findings

    def _report(self, findings: Findings) -> str:
        return findings.verdict.reason

    def _close(self, *, keep: bool = False) -> None:
        if isinstance(transport := self._session.transport, SocketTransport):
            transport.on_turn = lambda: None
        super()._close(keep=keep)
