"""Decides how a missing target is created: it must take and keep what its sources do."""

from __future__ import annotations

from collections.abc import Mapping

from tautolog.client.inheritance import CLEANUP, FOR_EVER, inherited
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.creation import Wanted
from tautolog.worker.connections.sources import source_of
from tautolog.worker.errors import UsageError
from tautolog.worker.subscription.subscription import Subscription


async def missing_target(target: str, subscriptions: Mapping[str, Subscription], cluster: KnownCluster) -> Wanted:
    """Describe a new target. A source that is a missing target, too, stands for its own sources.

    A target gets all records, so an unlimited retention is no harmless guess here: it would fill the disks.
    """
    reached = [target]
    for name in reached:  # it grows
        if name not in cluster.topics:
            reached += [one.topic for one in subscriptions.values() if name in one.targets and one.topic not in reached]
    existing = [name for name in reached if name in cluster.topics]
    partitions = max((len(cluster.topics[name].leaders) for name in existing), default=1)
    sources = {name: await source_of(cluster, name) for name in existing or [target]}
    for name in existing:
        if sources[name].configs is None:
            raise UsageError(
                f"the target {target} must keep records as long as {name}, whose configs the worker may not read "
                f"({sources[name].why_unknown}): grant it DescribeConfigs on {name}, or create {target}"
            )
    safety = inherited(list(sources.values()))
    needed = safety.needed
    if all((source.configs or {}).get(CLEANUP) == "compact" for source in sources.values()):
        needed = needed | {CLEANUP: "compact"}
    wished = {name: value for name, value in safety.assumed.items() if name not in FOR_EVER}
    return Wanted("target", target, partitions, needed, wished, safety.replicas)
