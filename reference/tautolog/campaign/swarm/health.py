"""Asks the brokers of a run for their problems, with the code that serves the metrics. `tautolog cluster health` has the same kinds."""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.net.monitor import health
from tautolog.sim.server_process import ServerProcess


def errors(brokers: Sequence[ServerProcess]) -> list[str]:
    """The kinds of problems that make the cluster unhealthy."""
    nodes = [one.node for one in brokers if one.node is not None]
    found = {kind for node in nodes for kind, count in health.problems(node).items() if count}
    if not any(map(health.quorum, nodes)):
        found.add("no-controller")
    return sorted(kind for kind in found if health.SEVERITIES[kind] == "error")
