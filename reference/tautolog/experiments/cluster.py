"""The cluster of an experiment: three simulated brokers, and a controller on a separate machine.

Only brokers fail in the experiments. The documentation of Kafka also recommends separate controllers for production.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from tautolog.core.broker import Broker
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded, Stream
from tautolog.sim.cluster import Cluster
from tautolog.sim.disk import SimDisk
from tautolog.sim.network import Link
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND
from tautolog.sim.world import World

BROKERS: Final = 3
DEFAULTS: Final = {
    "offsets.topic.num.partitions": "1",
    "offsets.topic.replication.factor": str(BROKERS),
    "default.replication.factor": str(BROKERS),
}


@contextmanager
def three_brokers(seed: int, settings: Mapping[str, str] | None = None) -> Iterator[Cluster]:
    """A cluster that is not started. The kernel decides when data is synced to the disk, as with Kafka's defaults."""
    with World(Seeded(seed)) as world:
        world.network.prepare(_distance)
        yield Cluster(world, BROKERS, {**DEFAULTS, **(settings or {})}, Fsync.NEVER, _broker, controller="controller")


def _broker(disk: SimDisk, chance: Stream, **options: Any) -> Broker:
    """Each broker has its own rack. The ids are a part of each run, so other ids would change the figures of a seed."""
    options["settings"] = {**options["settings"], "broker.rack": options["endpoint"][0]}
    del options["directory_id"]
    return Broker(disk, chance, **options | {"cluster_id": "experiment"})


def _distance(link: Link) -> None:
    """The delay is 5 ms between brokers, and short between clients and brokers."""
    between_brokers = link.source.startswith("broker") and link.target.startswith("broker")
    link.latency_ns = 5 * MILLISECOND if between_brokers else 200 * MICROSECOND
