"""Decides how a missing target is created: it must take what its sources take."""

from __future__ import annotations

from collections.abc import Mapping

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.delay.topics import DEFAULT_BYTES, SIZE, configs_of
from tautolog.worker.subscription import Subscription


async def shape_of(
    target: str, subscriptions: Mapping[str, Subscription], cluster: KnownCluster
) -> tuple[int, dict[str, str]]:
    """The partitions and the configs for a target. A source that is a missing target, too, stands for its own sources."""
    reached = [target]
    for name in reached:  # it grows
        if name not in cluster.topics:
            reached += [one.topic for one in subscriptions.values() if name in one.targets and one.topic not in reached]
    sources = [name for name in reached if name in cluster.topics]
    partitions = max((len(cluster.topics[name].leaders) for name in sources), default=1)
    size = max([int((await configs_of(cluster, name) or {}).get(SIZE, 0)) for name in sources], default=0)
    return partitions, {SIZE: str(size)} if size > DEFAULT_BYTES else {}
