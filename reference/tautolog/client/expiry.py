"""Tells whether a topic would delete a record at once, because its retention counts from the record's own timestamp."""

from __future__ import annotations

import time
from collections.abc import Mapping

from tautolog.client.admin import configs as topic_configs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import Link, NotYet, connect


def retention_ms(configs: Mapping[str, str]) -> int | None:
    """Return the age at which a topic with these configs deletes a record, or None if it never does.

    >>> retention_ms({"retention.ms": "5"}), retention_ms({"retention.ms": "5", "cleanup.policy": "compact"})
    (5, None)
    """
    kept_ms = int(configs.get("retention.ms", -1))
    if kept_ms < 0 or "delete" not in configs.get("cleanup.policy", "delete"):
        return None
    return kept_ms


def retention_of_own_timestamps(cluster: Cluster, topic: str) -> int | None:
    """Return the `retention_ms` of a topic, or None if it replaces the timestamps, or its configs cannot be read."""
    try:
        with connect(cluster) as link:
            described = link.retrying(lambda: _described(link, topic))
    except Failed:
        return None
    configs = {name: config.value for name, config in described.items() if config.value}
    if configs.get("message.timestamp.type") == "LogAppendTime":
        return None
    return retention_ms(configs)


def _described(link: Link, topic: str) -> dict[str, topic_configs.Config]:
    described = topic_configs.of_topics(link, [topic], ["retention.ms", "cleanup.policy", "message.timestamp.type"])
    if topic not in described:
        raise NotYet(f"the broker has not learned of the new topic {topic}")
    return described[topic]


def has_expired(kept_ms: int | None, timestamp: int | None) -> bool:
    """Whether a record is older than a result of `retention_ms`. A negative timestamp is none."""
    return kept_ms is not None and timestamp is not None and 0 <= timestamp < 1000 * time.time() - kept_ms
