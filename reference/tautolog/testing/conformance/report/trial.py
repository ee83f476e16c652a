"""A `Cluster` for a run that goes on after a finding. It saves nothing, so its caller decides which failures get files."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from tautolog.sim.plan import Plan
from tautolog.testing.stateful.brokers.real.transcript import Transcript
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.brokers.unusable import MalformedResponseError, MissingApiError
from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.findings.failures import Findings
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.results import CallResult

Target: TypeAlias = SimulatedKafka | ExternalKafka


class Stopped(BaseException):
    """Ends a trial without a verdict. The trial still ends its faults, and deletes its topics and groups."""


class TrialCluster(Cluster):
    """After its end, `findings` has the result. The known flaw is a finding here, and so is a response that the clients cannot use.

    On real brokers, it calls `on_turn` several times a second, at moments at which that function can safely raise `Stopped`.
    It goes on behind the `deviations` that consumers ignore, unless it is `strict`.
    """

    findings: Findings | None = None
    on_left: Callable[[Sequence[str]], None] | None = None
    """Replaces the warning about the topics and groups that the run has not deleted."""
    ends_early = False
    """Whether the run leaves out its last read, because it has its finding."""

    def __init__(
        self,
        target: Target,
        seed: int,
        on_turn: Callable[[], None] | None,
        *,
        known_flaw: bool = True,
        strict: bool = False,
        repeats: Plan | None = None,
    ) -> None:
        if repeats is not None:
            self._repeated_plan = repeats
        super().__init__(target, seed=seed, fail_on_known_flaws=known_flaw)
        self.session = self._session
        self.deviations: list[Violation] = []
        if isinstance(transport := self._session.transport, SocketTransport):
            transport.on_turn = on_turn or transport.on_turn
            transport.transcript = Transcript(transport.prefix)
            transport.deviations = None if strict else self.deviations

    def steps_so_far(self) -> Findings:
        """The steps and the history of a run that has no verdict."""
        return Findings(self._session, self._steps, None, self._simulated, None, fail_on_known_flaws=True)

    @property
    def has_finding(self) -> bool:
        """Whether further steps are of no use."""
        return self._session.has_failed() or bool(self._fail_on_known_flaws and self._session.model.violations)

    def abandon(self) -> None:
        """End without a verdict."""
        self._close()

    def _last_read(self) -> CallResult | None:
        try:
            return None if self.ends_early else super()._last_read()
        except Stopped:
            if not self._session.model.blame().of_brokers:
                raise
            return None  # otherwise the guarantee that it has seen broken could hold
        except (MalformedResponseError, MissingApiError) as error:
            self._session.model.violations.append(Violation("wrong-response", str(error)))
            return None

    def _finish(self, own_failure: str | None) -> Findings:
        self.findings = super()._finish(own_failure)
        return self.findings

    def _report(self, findings: Findings) -> str:
        return findings.verdict.reason

    def _warn_of_left(self, left: Sequence[str], *, keep: bool) -> None:
        if self.on_left is None:
            super()._warn_of_left(left, keep=keep)
        else:
            self.on_left(left)

    def _close(self, *, keep: bool = False) -> None:
        if isinstance(transport := self._session.transport, SocketTransport):
            transport.on_turn = lambda: None
        super()._close(keep=keep)
