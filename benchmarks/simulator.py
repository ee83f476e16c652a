"""Measures the simulator: `python -m benchmarks.simulator [--seeds N] [--seconds N]`.

The figures are per second of CPU time.

* **idle**: virtual seconds of a broker and a group of three members that poll once a second;
* **idle cluster**: virtual seconds of three brokers with Kafka's timeouts, three replicated partitions, and no client;
* **small**, **small-cluster**: runs of these profiles. A run takes about 60 virtual seconds.

A single process is hard to speed up, because each request passes through the real codec, server and log, and no module dominates. Longer
timeouts would save requests, but then few faults would cause an election. The clients pause for up to 3 seconds, because with shorter
pauses the `small` profile finds fewer bugs in the same time. PyPy 7.3.19 is slower than CPython.
"""

from __future__ import annotations

import gc
import time
from functools import partial

from tests.support.clusters.sim_lab import Lab

from benchmarks.framework import OURS, CommandLine, Row, Table, positive
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.world import World
from tautolog_checkers import Outcome


def idle(seconds: int) -> float:
    """Return the virtual seconds per second of CPU time while no client sends records."""
    lab = Lab(partitions=3)
    members = [lab.consumer(f"member-{number}", group_id="group", max_wait_ms=500) for number in range(3)]

    def poll(member: Consumer) -> None:
        member.poll(member.now)
        member.take_events()
        member.after(1000, partial(poll, member))

    for member in members:
        member.act(lambda now, node=member.node: (node.subscribe(now, ["orders"]), poll(node)))
    lab.run(15_000)
    assert sum(len(member.node.positions) for member in members) == 3
    began = time.process_time()
    lab.run(seconds * 1000)
    return seconds / (time.process_time() - began)


def idle_cluster(seconds: int) -> float:
    """Return the virtual seconds per second of CPU time while three brokers only fetch from each other and send heartbeats."""
    world = World(Seeded(1))
    cluster = Cluster(world, 3, {"default.replication.factor": "3"})
    cluster.start([Topic("orders", 3)])
    world.run_for(15_000)
    assert [len(broker.node.replicas.partitions) for broker in cluster.brokers] == [3, 3, 3]
    began = time.process_time()
    world.run_for(seconds * 1000)
    return seconds / (time.process_time() - began)


def seeds(profile: str, count: int) -> float:
    """Return the seeds per second of CPU time, with the check of their histories."""
    gc.collect()  # the worlds of earlier rows
    began = time.process_time()
    for seed in range(count):
        result = run_seed(seed, PROFILES[profile])
        assert result.outcome is Outcome.HOLDS, f"seed {seed}: {result.verdict.reason}"
    return count / (time.process_time() - began)


def main() -> None:
    parser = CommandLine("benchmarks.simulator", __doc__, rounds=1)
    parser.add_argument("--seeds", type=positive(int), default=100, help="seeds of each profile (100)")
    parser.add_argument("--seconds", type=positive(int), default=3000, help="virtual seconds of the idle rows (3000)")
    options = parser.parse_args()
    rows = [
        Row({"idle": "idle, virtual seconds a second"}, partial(idle, options.seconds)),
        Row({"idle-cluster": "idle cluster, virtual seconds a second"}, partial(idle_cluster, options.seconds)),
        Row({"small": "small, seeds a second"}, partial(seeds, "small", options.seeds)),
        Row({"small-cluster": "small-cluster, seeds a second"}, partial(seeds, "small-cluster", options.seeds)),
    ]
    chosen = parser.choose(rows, options.only)
    Table(options, [OURS]).describe(chosen)


if __name__ == "__main__":
    main()
