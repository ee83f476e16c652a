"""Checks that look into the brokers while they run. They report the wrong step itself, long before a client could see its damage."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

from tautolog.core.broker import Broker
from tautolog.core.runtime.node import Request
from tautolog.sim.disk import SimDisk

Running: TypeAlias = Sequence[tuple[Broker, SimDisk]]
"""The brokers that have a process, each with its disk."""


class Heard(NamedTuple):
    """An answer of the broker `node_id` that has reached a client of the workload."""

    client: str
    node_id: int
    request: Request
    answer: Any


class Check:
    """One check for the whole cluster of a run. Its methods raise `CheckFailed`, and never change the run."""

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        """Observe a new process of a broker. It has not started yet."""

    def look(self, running: Running) -> None:
        """Look at the cluster. Called between steps, every 100 simulated milliseconds."""

    def heard(self, heard: Heard) -> None:
        """Look at an answer, before its client does."""

    def before_restart(self, running: Running) -> None:
        """Look at the cluster before all brokers start again at the end of a run, while they still have the state of the workload."""

    def finish(self, running: Running) -> None:
        """Look at the cluster at the end of a run, when all brokers run and no work is left."""
