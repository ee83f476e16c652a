"""`Scenario`: the rules of a Hypothesis state machine choose the faults of a simulated cluster, one after the other."""

from __future__ import annotations

from collections.abc import Sequence
from operator import index
from typing import Final

import attrs

from tautolog.sim.faults import FAULTS, NAMES, Fault
from tautolog.sim.plan import from_json
from tautolog.sim.roles import ROLES
from tautolog.testing.scenarios.drawn_plans import assert_plan_holds, empty_plan

START_MS: Final = 500
"""The time by which the topics exist and the clients work."""
_ROLES: Final = [role for role in ROLES if role not in {"@node", "@peer"}]
"""The roles that a scenario can name. `@node` and `@peer` are left out, because they are the machines of an event, and
the faults of a scenario wait for no event."""


class Scenario:
    """A schedule of faults to inject into simulated brokers while clients produce and consume.

    The rules of a Hypothesis state machine can choose the faults. The steps are collected into a plan, which runs only once it is
    complete, so `tautolog replay` reproduces a failure exactly with the same Tautolog version. For rules that also send, poll and
    commit, use `Cluster`. For rules that inspect the brokers between steps, use `tautolog.embedded`.

    Args:
        profile: the `tautolog simulate` profile that defines the brokers and the clients.
        brokers: the number of brokers, overriding the profile.
        seed: the seed of the run.
        without: broker protections to disable.

    """

    def __init__(
        self, profile: str = "cluster", *, brokers: int | None = None, seed: int = 0, without: Sequence[str] = ()
    ) -> None:
        self._plan = empty_plan(profile, seed, 1, without)
        if brokers is not None:
            self._plan = attrs.evolve(self._plan, workload={**self._plan.workload, "brokers": brokers})
        self._now_ms = START_MS

    def fault(self, kind: str, *machines: str, for_ms: int, amount: int | None = None) -> None:
        """Inject a fault now, such as `fault("kill", "broker-1", for_ms=100)`. A machine can also be a role, such as `@leader`.

        If no machine has the role at that time, nothing is injected. A fault that could never have an effect is rejected, because the
        test would pass vacuously.
        """
        key = NAMES.require(kind, "kind")
        if (amount is None) != (FAULTS[key].amounts == (0, 0)):
            raise ValueError(
                f"the fault {kind} {'needs an' if amount is None else 'has no'} amount: {FAULTS[key].text}"
            )
        if len(machines) != FAULTS[key].targets or len(set(machines)) < len(machines):
            needed = "one machine" if FAULTS[key].targets == 1 else "two different machines"
            raise ValueError(f"the fault {kind} needs {needed}, not {machines}")
        for role in machines:
            if str(role).startswith("@") and role not in _ROLES:
                raise ValueError(f"a scenario has no role {role}; choose one of {', '.join(_ROLES)}")
        faults = [*self._plan.faults, Fault(self._now_ms, key, machines, for_ms, amount or 0)]
        self._plan = from_json(attrs.evolve(self._plan, faults=faults).as_json())  # it refuses a wrong fault

    def wait(self, ms: int) -> None:
        """Let time pass before the next fault."""
        if index(ms) < 0:
            raise ValueError(f"wait({ms}): time cannot go back; give 0 or more milliseconds")
        self._now_ms += ms

    def assert_holds(self) -> None:
        """Run the steps, end all faults, and check the history, as `assert_plan_holds` does."""
        __tracebackhide__ = True
        end_ms = max([self._now_ms, *(fault.at_ms + fault.for_ms for fault in self._plan.faults)])
        assert_plan_holds(attrs.evolve(self._plan, workload={**self._plan.workload, "seconds": -(-end_ms // 1000)}))
