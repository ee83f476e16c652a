"""What the rules of one example may draw: what the target offers, without what a subclass has removed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple, TypeAlias

import attrs
from hypothesis import strategies as st

from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful.background.swarm import FEATURES
from tautolog.testing.stateful.background.workload import APPLICATIONS
from tautolog.testing.stateful.brokers.real.transport import faults_of
from tautolog.testing.stateful.brokers.simulator import SLOW_DISK, faults_in
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.checks import progress
from tautolog.testing.stateful.clients.admin import ClusterAdmin
from tautolog.testing.stateful.examples import strategies
from tautolog.testing.stateful.examples.scenarios import BUSY, MISBEHAVING, NARROW, QUIET, SubsystemScenario
from tautolog.testing.stateful.examples.strategies import Workload
from tautolog.testing.stateful.examples.subclassing import Overrides
from tautolog.testing.stateful.examples.subsystems import SUBSYSTEMS

AnyKafka: TypeAlias = SimulatedKafka | Kafka | ExternalKafka
FAILOVERS: Final = ("kill", "stop", "power-off", "isolate", "pause")
DELAYS_US: Final = (0, 300, 1500, 5000)
"""After a request: before its write is replicated, before it is synced, and around its response."""
REAL_EVERY_MS: Final = 200
"""Real brokers cost time and not CPU, so no example draws a low rate there. They get no churn, which mostly waits."""
LATE_PERCENTS: Final = (0, 0, 3, 10)
REAL_LATE_PERCENTS: Final = (0, 5, 10, 20)
"""A late request blocks its application for seconds. But a Kafka that has only an address offers few other faults."""
_WEIGHTED_KINDS: Final = (BUSY, *[NARROW] * 16, *[QUIET] * 3)
"""A busy example costs about as much as ten narrow ones, or four quiet ones."""
_WITH_MISBEHAVING: Final = (*[BUSY] * 2, *[NARROW] * 10, *[QUIET] * 4, *[MISBEHAVING] * 14)
"""A misbehaving example has all that a narrow one has, so it mostly takes the place of one."""
_OF_SCENARIOS: Final = (
    *FAILOVERS,
    *FAILOVERS,
    "isolate-one-way",
    "cut-off",
    "lose-responses",
    "slow-down",
    "fill-disk",
)
"""There is no fault of a clock, because it would excuse each short expiry. Only a narrow example has a rule for one."""


class RuleOptions(NamedTuple):
    """`admin` connects to real brokers. An example has a `workload` if it is busy, and otherwise a `scenario`."""

    target: AnyKafka
    overrides: Overrides
    left_out: Collection[str]
    admin: Callable[[], ClusterAdmin]
    workload: Workload | None
    scenario: SubsystemScenario | None

    # the target

    @property
    def is_simulated(self) -> bool:
        return isinstance(self.target, SimulatedKafka)

    @property
    def _has_stock_settings(self) -> bool:
        """Misbehaving clients expect errors that depend on the configs, and a single replica must not lose writes."""
        return isinstance(self.target, SimulatedKafka) and not self.target.config and self.target.fsync == "always"

    @property
    def lacks(self) -> Collection[str]:
        return self.left_out if self.is_simulated else self.admin().lacks

    def brokers(self) -> Sequence[int]:
        target = self.target
        return range(1, target.brokers + 1) if isinstance(target, SimulatedKafka) else tuple(self.admin().brokers)

    def features(self) -> Sequence[str]:
        drawn = self.scenario or self.workload
        return (drawn.features if drawn else None) or ()

    def target_of_example(self) -> AnyKafka:
        """A scenario and two features need settings of simulated brokers. Those of the test come first."""
        target, features = self.target, self.features()
        if not isinstance(target, SimulatedKafka):
            return target
        config: dict[str, object] = {} if self.scenario is None else dict(self.scenario.broker_config)
        if "follower fetching" in features:
            config["replica.selector.class"] = BY_RACK
        small_limits = target.small_limits or "small limits" in features
        return attrs.evolve(target, config={**config, **target.config}, small_limits=small_limits)

    # faults

    def offered_faults(self) -> Collection[str]:
        return faults_in(self.target) if isinstance(self.target, SimulatedKafka) else faults_of(self.target)

    def _allowed(self, faults: Sequence[str]) -> list[str]:
        """A subclass that removes or replaces the rule of a fault gets that fault from no other rule."""
        offered, rules = self.offered_faults(), self.overrides.faults
        return [fault for fault in faults if rules.get(fault.replace("-", "_")) == fault and fault in offered]

    def failovers(self) -> list[str]:
        return self._allowed(FAILOVERS)

    def faults_of_scenarios(self) -> list[str]:
        return self._allowed(_OF_SCENARIOS)

    def writes_of_coordinators(self) -> Sequence[tuple[str, str]]:
        """The aims for a step of a clock. A subclass that wants no clock to be behind gets none."""
        if self.scenario is None or not self._allowed(["clock-behind"]):
            return ()
        return self.scenario.writes_of_coordinators

    def lasting_faults(self) -> list[str]:
        target, kept = self.target, self.overrides.kept
        if not (isinstance(target, SimulatedKafka) and target.check_invariants and "heal" in kept):
            return []
        faults = self._allowed(progress.OUTAGES) if target.brokers >= 3 else []
        # With `always`, each send needs a sync of all its replicas, so only a third broker can have no part in it.
        if "slow_down" in kept and (target.brokers >= 3 or target.fsync != "always"):
            faults += [SLOW_DISK, SLOW_DISK]
        return faults

    def aims(self) -> Sequence[tuple[str, str]]:
        if self.scenario is not None:
            return self.scenario.aims
        if not self.is_simulated:
            return strategies.AFTER_REQUESTS
        of_features = (aim for feature in self.features() for aim in FEATURES[feature].aims)
        return (*strategies.AFTER_REQUESTS, *strategies.AFTER_EVENTS, *of_features)

    def delays_us(self) -> Sequence[int]:
        return DELAYS_US if self.is_simulated else (0,)

    def held_requests(self) -> Sequence[tuple[str, str | None]]:
        between_brokers = len(self.brokers()) > 1 and self._allowed(["isolate"])
        if (scenario := self.scenario) is not None:
            return [*scenario.held, *(scenario.held_of_brokers if between_brokers else ())]
        of_clients = [held for held in strategies.HELD_OF_CLIENTS if held[1] in self.applications()]
        return [*of_clients, *(strategies.HELD_OF_BROKERS if between_brokers else ())]

    # work

    def operations(self) -> Sequence[str]:
        return () if self.scenario is None else self.scenario.operations

    def applications(self) -> list[str]:
        return [name for name, kind in APPLICATIONS.items() if kind.needs not in self.lacks]

    def peers(self) -> list[tuple[str, str]]:
        return [peers for peers in strategies.PEERS if peers[0] in self.applications()]

    def open_features(self, chosen: Workload) -> list[str]:
        """The features that a busy example may draw. None of them undoes what a subclass has pinned or removed."""
        undoes = {
            "reassignments": chosen.replicas is not None,
            "delete records": chosen.retention_ms == -1 or "set_retention" not in self.overrides.kept,
            "small limits": not self.is_simulated,
            "high sequence numbers": not self.is_simulated,
            "static members": "groups" in self.lacks,
            "commit metadata": "groups" in self.lacks,
        }
        return [feature for feature in FEATURES if not undoes.get(feature) and feature not in self.lacks]

    def examples(
        self, kinds: Collection[str], chosen: Workload | None, protocol: str
    ) -> st.SearchStrategy[Workload | str | None]:
        """The workload of a busy example, or the name of a scenario."""

        def of_kind(kind: str) -> st.SearchStrategy[Workload | str | None]:
            if kind != BUSY:
                return st.sampled_from([f"{kind} {subsystem}" for subsystem in SUBSYSTEMS])
            return st.none() if chosen is None else self.workloads(chosen, protocol)

        weights = _WITH_MISBEHAVING if MISBEHAVING in kinds and self._has_stock_settings else _WEIGHTED_KINDS
        weighted = [kind for kind in weights if kind in kinds and (kind == BUSY or self.is_simulated)]
        if not weighted and self.is_simulated:
            raise ValueError(f"example_kinds={kinds!r}: these examples need fsync='always', and no own config")
        if not weighted:
            raise ValueError(f"example_kinds={kinds!r}: real brokers have only busy examples")
        return of_kind(BUSY) if weighted == [BUSY] else st.sampled_from(weighted).flatmap(of_kind)

    def workloads(self, chosen: Workload, protocol: str) -> st.SearchStrategy[Workload]:
        """A subclass also chooses with its `group_protocol`, and by removing rules."""
        features, brokers, kept = self.open_features(chosen), len(self.brokers()), self.overrides.kept
        if not self.is_simulated:
            chosen = attrs.evolve(chosen, every_ms=chosen.every_ms or REAL_EVERY_MS)
            if chosen.retention_ms is None:  # the clocks may differ, so a short retention would excuse any loss
                chosen = attrs.evolve(chosen, retention_ms=-1)
        if "disturb_application" not in kept or not self.is_simulated:
            chosen = attrs.evolve(chosen, churn_percent=chosen.churn_percent or 0)
        if "deliver_late" not in kept:
            chosen = attrs.evolve(chosen, late_percent=chosen.late_percent or 0)
        if self.overrides.pins_group_protocol or "consumer protocol" in self.lacks:
            chosen = attrs.evolve(chosen, group_protocol=chosen.group_protocol or protocol)
        if "set_min_insync_replicas" not in kept:
            least = chosen.min_insync_replicas or min(2, chosen.replicas or brokers)
            chosen = attrs.evolve(chosen, min_insync_replicas=least)
        if self.is_simulated:
            return strategies.workloads(chosen, brokers, 2, LATE_PERCENTS, features)
        return strategies.workloads(chosen, brokers, self.admin().transaction_version, REAL_LATE_PERCENTS, features)
