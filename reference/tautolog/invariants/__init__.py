"""Checks that look into the brokers while they run. They report the wrong step itself, long before a client could see its damage.

They see a broker through its effects, its public state, the names of its timers, and the table in `sim/probes.py`. They ask the simulated
disk, and not the broker, whether data is durable. A run makes limits tiny by giving its nodes other `NodeLimits`.

| folder | checks |
|---|---|
| `log`, `replicas` | what a log stores and removes, and that the replicas of a partition agree |
| `cluster`, `coordinators` | the quorum and the controller; groups and transactions |
| `requests` | authorization, connections, and that a client which follows the protocol gets no fatal error without a reason |
| `loading` | that a restart would load the state that the broker has in its memory |
| `refinement` | translates a run into steps of the models, which `models.py` checks |

* An unclean election may lose committed records. After it, the replicas are compared only from the end of the new leader's log on. It
  must not lose a record that is published in the object store.
* A check excuses only what a fault has destroyed (`sim/losses.py`). In a damaged log, it reads the intact batches.
* A fault may begin and end between two looks. So a check learns of it from a record, such as
  `SimDisk.capacity_changes`, `Clock.steps` or `Node.running_ms`, and not from the present state of a disk or a clock.
* An exception of a check is no finding (`sim/blame.py`). A check reports a broker with `fail`, and never with `assert`.
* A run ends only when the cluster is healthy, because the protections against data loss must not stop it after faults that its guarantees
  cover. Only records that are set aside after an unclean election or behind damaged bytes may wait for an operator, and those
  of which no broker can know that they were uncommitted (`campaign/swarm/interruptions.py`).
* With tiered storage, a run ends only when the store has each complete segment, one description of each partition, and no other object.

All profiles have these checks, and `swarm` keeps them with `--without`. Only a fixed workload with a mistake on purpose has those of
`basic.py` instead: a control, a run with `--without`, and `power-cut` without `--fsync always`.

To add a check, write a `Rule` (`observer.py`) and list it in `steps.py`, also in `NEED_ALL_HISTORY` if a lost record makes it untrue.
State what a client or a disk would show, because a second copy of the broker's computation shares its errors. Choose its guarantee from
`sim/guarantees.py`, and add a bug that only this check finds to `benchmarks/bug_sets/steps.toml`. If it needs a method or a private field
of the broker, add a line to `sim/probes.py`.

A rule about the inner state of a broker is worth its place only if it finds an injected bug that the other checks miss, such as a lost
wake-up that the next request hides. Work that stops for good needs no such rule, because the run then ends as `unconverged`.
"""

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

    def watch(self, broker: Broker, disk: SimDisk, /) -> None:
        """Observe a new process of a broker. It has not started yet."""

    def look(self, running: Running) -> None:
        """Look at the cluster. Called between steps, every 100 simulated milliseconds."""

    def heard(self, heard: Heard) -> None:
        """Look at an answer, before its client does."""

    def before_restart(self, running: Running) -> None:
        """Look at the cluster before all brokers start again at the end of a run, while they still have the state of the workload."""

    def finish(self, running: Running) -> None:
        """Look at the cluster at the end of a run, when all brokers run and no work is left."""
