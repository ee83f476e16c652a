"""Many brokers and a separate controller in the simulator: the controller's work for each broker and partition.

The table has the controller's CPU time, including its simulated sockets and files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.growth_scenarios.meter import Cost, Meter, Stopwatch
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

SIZES = (3, 300), (30, 300), (30, 3000)
"""Brokers and partitions."""
IDLE_MS = 10_000
TOPIC = "wide"
TITLES = {
    "join": "all brokers join",
    "create": "create the topic",
    "idle": f"{IDLE_MS // 1000} idle seconds",
    "crash": "a broker is killed, and its partitions get other leaders",
    "return": "it restarts and rejoins the ISR",
    "stop": "a broker stops cleanly",
}


def rows(_folder: Path, scale: float) -> Iterator[list[str]]:
    sizes = [(max(3, round(brokers * scale)), max(3, round(partitions * scale))) for brokers, partitions in SIZES]
    yield ["", *(f"{brokers} brokers, {partitions:,} partitions" for brokers, partitions in sizes)]
    columns = [run(*size, Stopwatch()) for size in sizes]
    for phase, title in TITLES.items():
        yield [title, *(f"{costs[phase].total:,.0f} ms" for costs in columns)]
    idle_s = IDLE_MS / 1000
    pairs = list(zip(sizes, columns, strict=True))
    yield [
        "an idle second, for each broker",
        *(f"{costs['idle'].total / idle_s / brokers:.2f} ms" for (brokers, _), costs in pairs),
    ]
    yield [
        "creation, for each partition",
        *(f"{costs['create'].total / partitions:.2f} ms" for (_, partitions), costs in pairs),
    ]


def run(brokers: int, partitions: int, meter: Meter) -> dict[str, Cost]:
    """Return what each phase costs the process of the controller, with its codec and its simulated sockets and files."""
    settings = {"default.replication.factor": "3", "min.insync.replicas": "2"}
    with World(Seeded(0)) as world:
        cluster = Cluster(world, brokers, settings, Fsync.INTERVAL, controller="controller")
        (controller,), last = cluster.controllers, cluster.brokers[-1]
        world.node_observers.append(lambda process, _: _meter(process, meter) if process is controller else None)

        def settle(what: str, *, without: ServerProcess | None = None) -> None:
            for _ in range(600):
                world.run_for(100)
                if _settled(cluster, without):
                    return
            raise TimeoutError(f"not after a simulated minute: {what}")

        meter.begin("join")
        cluster.start()
        meter.begin("create")
        cluster.create([Topic(TOPIC, partitions)])
        settle("the topic is created")
        world.run_for(1000)
        meter.begin("idle")
        world.run_for(IDLE_MS)
        meter.begin("crash")
        last.kill()
        settle("the partitions have other leaders", without=last)
        meter.begin("return")
        last.start()
        settle("the broker is in sync")
        meter.begin("stop")
        cluster.brokers[0].stop()
        settle("the broker has stopped", without=cluster.brokers[0])
    return meter.costs


def _meter(process: ServerProcess, meter: Meter) -> None:
    """Everything that a simulated process does begins in one of two methods of its loop."""

    def metered(method: Callable[..., None]) -> Callable[..., None]:
        return lambda *arguments: meter.step(method.__name__, partial(method, *arguments))

    loop = process.loop
    vars(loop).update(turn=metered(loop.turn), call_now=metered(loop.call_now))


def _settled(cluster: Cluster, without: ServerProcess | None) -> bool:
    """Whether exactly the running brokers are in sync, and all of them know it."""
    controller: Any = cluster.controllers[0].node
    running = {number: process for number, process in enumerate(cluster.brokers, 1) if process is not without}
    return (
        (without is None or not without.is_alive)
        and all(
            process.is_serving
            and process.node.metadata.end_offset == controller.metadata.end_offset
            and not process.node.replicas.opening
            for process in running.values()
        )
        and all(
            state.leader in running and set(state.isr) == running.keys() & state.replicas
            for state in controller.image.topics[TOPIC].partitions
        )
    )
