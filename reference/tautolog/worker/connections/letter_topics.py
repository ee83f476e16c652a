"""Describes a missing dead-letter topic, and refuses an existing one that would drop letters.

A worker commits a message as soon as its dead letter is written. If an administrator has copied the configs of a
compacted source, compaction then keeps only the last letter of each key, and nothing shows that others are gone:

>>> corrections({"cleanup.policy": "compact,delete", "retention.ms": "60000", "retention.bytes": "1000000000"})
{'cleanup.policy': 'delete', 'retention.ms': '604800000'}

Any retention ends a letter at last, and managed clusters allow no unlimited one. So it is the operator's choice, unless
it leaves nobody the time to act.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tautolog.client.inheritance import CLEANUP, SIZE, WEEK_MS, inherited
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.connection import UnsupportedError
from tautolog.worker.connections.creation import Wanted, size_with_headers
from tautolog.worker.connections.sources import DESCRIBE_CONFIGS, TOPIC_RESOURCE, source_of
from tautolog.worker.errors import UsageError

OWN_DEAD_LETTERS = "choose a topic of your own with @worker.on(…, dead_letter=TOPIC)"
"""A team that reads the topic of another team usually has no rights on TOPIC.dead."""
MIN_RETENTION_MS = 3_600_000
"""The shortest retention of Event Hubs."""


def corrections(configs: Mapping[str, str]) -> dict[str, str]:
    """Return a safe value for each of these configs that drops letters."""
    safe = {}
    if "compact" in configs.get(CLEANUP, ""):
        safe[CLEANUP] = "delete"
    if 0 <= int(configs.get("retention.ms", -1)) < MIN_RETENTION_MS:
        safe["retention.ms"] = str(WEEK_MS)
    return safe


async def missing_dead_letter_topic(name: str, sources: Sequence[str], cluster: KnownCluster) -> Wanted:
    """Describe a new dead-letter topic, which several handlers may share."""
    described = [await source_of(cluster, source) for source in sources]
    safety = inherited(described)
    counts = [len(cluster.topics[source].leaders) for source in sources if source in cluster.topics]
    # The new topic would take the cluster's defaults. A source shows them, unless it has a value of its own.
    defaults = {CLEANUP: "compact"}
    for source in described:
        defaults |= {config: value for config, value in (source.configs or {}).items() if config not in source.own}
    wished = {config: value for config, value in corrections(defaults).items() if config not in safety.needed}
    wished |= safety.assumed | {SIZE: str(size_with_headers(safety))}
    return Wanted(
        "dead-letter topic",
        name,
        max(counts, default=1),
        safety.needed,
        wished,
        safety.replicas,
        alternative=OWN_DEAD_LETTERS,
    )


async def check_dead_letter_topics(names: Sequence[str], cluster: KnownCluster) -> None:
    """Raise `UsageError` if one of these topics drops letters. One whose configs the cluster does not show passes.

    Any broker may respond, because a leader that is down must not prevent the start.
    """
    if not names:
        return
    request = DescribeConfigsRequest([DescribeConfigsResource(TOPIC_RESOURCE, name, None) for name in names])
    try:
        address, (_, response) = await cluster.ask_any(cluster.answering, DESCRIBE_CONFIGS, request)
    except UnsupportedError:  # some managed services have no such request
        return
    for result in response.results:
        configs = {config.name: config.value for config in result.configs if config.value is not None}
        if safe := corrections(configs):
            name = result.resource_name
            unsafe = " and ".join(f"{config}={configs[config]}" for config in safe)
            options = " ".join(f"--config {config}={value}" for config, value in safe.items())
            raise UsageError(
                f"the dead-letter topic {name} would drop letters, because it has {unsafe}: "
                f"run tautolog topic alter {name} {options} --bootstrap {address}; or {OWN_DEAD_LETTERS}"
            )
