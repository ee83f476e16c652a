"""Measures the simulator: `python -m benchmarks.simulator [--seeds N] [--seconds N]`.

The figures are per second of CPU time.

* **idle**: virtual seconds of a broker and a group of three members that poll once a second;
* **idle cluster**: virtual seconds of three brokers with Kafka's timeouts, three replicated partitions, and no client;
* **small**, **small-cluster**: runs of these profiles. A run takes about 60 virtual seconds.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from functools import partial

from tests.support.sim_lab import Lab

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
    began = time.process_time()
    for seed in range(count):
        result = run_seed(seed, PROFILES[profile])
        assert result.outcome is Outcome.HOLDS, f"seed {seed}: {result.verdict.reason}"
    return count / (time.process_time() - began)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.simulator", description=__doc__)
    parser.add_argument("--seeds", type=int, default=100, help="seeds of each profile (default 100)")
    parser.add_argument("--seconds", type=int, default=3000, help="virtual seconds of the idle rows (default 3000)")
    options = parser.parse_args()
    print(f"idle           {idle(options.seconds):8.0f} virtual seconds a second   (target 1000)")
    print(f"idle cluster   {idle_cluster(options.seconds):8.0f} virtual seconds a second   (target 1000)")
    gc.collect()
    print(f"small          {seeds('small', options.seeds):8.1f} seeds a second             (target 20)")
    print(f"small-cluster  {seeds('small-cluster', options.seeds):8.1f} seeds a second             (target 8)")
    return 0


if __name__ == "__main__":
    sys.exit(main())
