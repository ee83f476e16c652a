"""A run whose profile fixes its brokers and its clients."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from tautolog.campaign.ending import Ending
from tautolog.campaign.profiles import POWER, Profile
from tautolog.campaign.runs.base import BaseRun, RunOptions
from tautolog.campaign.workload import Workload
from tautolog.core.runtime.limits import SHIPPED
from tautolog.invariants.choice import Checks
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices
from tautolog.sim.faults import Fault
from tautolog.sim.world import World

EVENT_WAIT_MS: Final = 2_000
"""How long a fixed workload goes on for a fault whose event has not happened yet."""


class FixedRun(BaseRun):
    """`members` has consumer options for members of groups.

    `blackouts` says whether the run has the power cuts and the checks of `blackouts.py`. By default, a seed that draws
    its faults decides.
    """

    def __init__(
        self,
        choices: Choices,
        profile: Profile,
        fsync: Fsync,
        options: RunOptions,
        *,
        members: Mapping[str, Mapping[str, Any]] | None = None,
        blackouts: bool | None = None,
    ) -> None:
        super().__init__(World(choices, SHIPPED), profile, fsync, options)
        self.participants = Workload(
            self.world, self.shared, profile, fsync, self._make_broker, options.configs, members
        )
        self._has_blackouts = self._draw_blackouts() if blackouts is None else blackouts
        self.checks = Checks.ALL if self._has_blackouts else options.checks or self._usual_checks()
        # A fixed workload is many times longer than a drawn one, and would spend most of its time in loads.
        self._attach_inner_checks(loads_every=max(profile.seconds // 5, 1))

    def _draw_blackouts(self) -> bool:
        """The models of whole protocols lose no committed record, so a run with their traces has none."""
        options = self._options
        has_traces = options.models or options.check_models or (options.traced and self.profile.traceable)
        is_usual = options.plan is None and options.checks in {None, Checks.ALL} and not has_traces
        is_possible = is_usual and self.fsync is Fsync.INTERVAL and bool(self.profile.durable_faults)
        return is_possible and self.world.choices.stream("mix/blackout").happens(500_000)

    def _usual_checks(self) -> Checks:
        """With a mistake on purpose, a fixed workload must reach the damage, which known bugs and controls show."""
        loses_data = self.fsync is not Fsync.ALWAYS and not set(POWER).isdisjoint(self.profile.faults)
        mistaken = self.without or self.profile.control or loses_data
        return Checks.DAMAGE if mistaken else Checks.ALL

    def _has_transactions(self) -> bool:
        return self.profile.transactions

    def _workload(self) -> dict[str, Any]:
        return {"blackouts": True} if self._has_blackouts else {}

    def _run_with(self, faults: Sequence[Fault]) -> None:
        last_ms = max((fault.at_ms + fault.for_ms for fault in faults), default=0)
        self.world.run_for(max(self.profile.seconds * 1000, last_ms - self.world.now_ms + 1))
        if any(fault.on for fault in faults):
            self._wait_for_tied_faults(faults)

    def _wait_for_tied_faults(self, plan: Sequence[Fault]) -> None:
        """A fault that waits for an event begins after its `at_ms`, and still gets its whole duration."""
        struck = self.nemesis.struck
        if len(struck) < len(plan):
            latest_ms = max(fault.at_ms + fault.delay_us // 1000 for fault in plan) + EVENT_WAIT_MS
            self.world.run_for(max(latest_ms - self.world.now_ms, 0), lambda: len(struck) >= len(plan))
        last_ms = max((fault.at_ms + fault.for_ms for fault in struck), default=0)
        self.world.run_for(max(last_ms + 1 - self.world.now_ms, 0))

    def _end(self) -> list[str]:
        return Ending(self.participants, self.nemesis, committed_only=self.profile.transactions).run()
