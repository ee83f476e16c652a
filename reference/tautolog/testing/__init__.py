"""Test a Kafka broker, or an application that uses one, over TCP or in a deterministic simulator.

The broker is Tautolog, which is written in Python, or any other one (`ExternalKafka`). Each name is loaded when it is
used first, so importing the package costs nothing.

The fixtures ask their brokers without `Link`, because it blocks, and the process that forks the brokers must have no threads. The code
that runs seeds in other processes is here, because these are processes of pytest.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tautolog.testing.conforms import assert_conforms
    from tautolog.testing.fixtures.brokers import Kafka
    from tautolog.testing.holds import assert_holds
    from tautolog.testing.scenarios.drawn_plans import assert_plan_holds, plans
    from tautolog.testing.scenarios.scenario import Scenario
    from tautolog.testing.simulation.decorator import simulated
    from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka
    from tautolog.testing.stateful.cluster import Cluster
    from tautolog.testing.stateful.examples.strategies import Workload
    from tautolog.testing.stateful.machine import KafkaMachine

__all__ = [
    "Cluster",
    "ExternalKafka",
    "Kafka",
    "KafkaMachine",
    "Scenario",
    "SimulatedKafka",
    "Workload",
    "assert_conforms",
    "assert_holds",
    "assert_plan_holds",
    "plans",
    "simulated",
]

_MODULES = {
    "Cluster": "tautolog.testing.stateful.cluster",
    "ExternalKafka": "tautolog.testing.stateful.brokers.targets",
    "KafkaMachine": "tautolog.testing.stateful.machine",
    "SimulatedKafka": "tautolog.testing.stateful.brokers.targets",
    "Workload": "tautolog.testing.stateful.examples.strategies",
    "Kafka": "tautolog.testing.fixtures.brokers",
    "Scenario": "tautolog.testing.scenarios.scenario",
    "assert_conforms": "tautolog.testing.conforms",
    "assert_holds": "tautolog.testing.holds",
    "assert_plan_holds": "tautolog.testing.scenarios.drawn_plans",
    "plans": "tautolog.testing.scenarios.drawn_plans",
    "simulated": "tautolog.testing.simulation.decorator",
}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES[name]), name)
