"""Decides the replicas and configs of a new topic that takes over the messages of other topics, its sources.

A worker commits a message as soon as it is in a dead-letter topic, a wait topic or a target. From then on only that
topic has it, so it must be as safe as the source in each respect:

>>> own = {"min.insync.replicas": "3", "retention.ms": "-1", "segment.ms": "60000"}
>>> safety = inherited([Source(replicas=5, configs=own, own=own.keys())])
>>> safety.replicas, safety.needed
(5, {'min.insync.replicas': '3', 'retention.ms': '-1'})

A config that the source takes from the cluster is left out, because the new topic takes the same value from there.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

SIZE = "max.message.bytes"
DEFAULT_BYTES = 1_048_588
"""Kafka's default for `SIZE`."""
MIN_INSYNC = "min.insync.replicas"
UNCLEAN = "unclean.leader.election.enable"
CLEANUP = "cleanup.policy"
FOR_EVER = {"retention.ms": "-1", "retention.bytes": "-1"}
WEEK_MS = 7 * 86_400_000
"""Kafka's default retention. A source that is read within an hour does not make its dead letters expire so soon."""
USUAL_REPLICAS = 3


class Source(NamedTuple):
    """A topic whose messages the new one takes over.

    Attributes:
        replicas: Its replication factor.
        configs: Its effective configs, or None if they are unknown, because it may not be described or is missing.
        own: The names of the configs that are set on the topic itself.
        why_unknown: The reason for which a broker has not given the configs, for an error message.

    """

    replicas: int
    configs: Mapping[str, str] | None
    own: Collection[str] = ()
    why_unknown: str = "the broker returned no configs"


class Safety(NamedTuple):
    """The replicas and configs of a new topic.

    Attributes:
        replicas: The replication factor, or None for the cluster's default.
        needed: Without one of these configs, the topic is less safe than a source.
        assumed: The safe values for a source whose configs are unknown. A cluster's policy may refuse them.
        max_bytes: The size of the largest batch that a source accepts, and at least Kafka's default.

    """

    replicas: int | None
    needed: dict[str, str]
    assumed: dict[str, str]
    max_bytes: int


def inherited(sources: Sequence[Source]) -> Safety:
    """Return the safest of each setting among one or more sources. The new topic is never compacted."""
    replicas = max(source.replicas for source in sources)
    known = [source.configs for source in sources if source.configs]
    own = [{name: source.configs[name] for name in source.own} for source in sources if source.configs]
    needed = {}
    for name, safest in _SAFEST.items():
        values = [configs[name] for configs in own if name in configs]
        if values and (value := safest(values)) is not None:
            needed[name] = value
    policies = [configs.get(CLEANUP, "delete") for configs in known]
    if any("compact" in policy for policy in policies):
        needed[CLEANUP] = "delete"  # a later dead letter with the same key must not replace an earlier one
    if any("delete" not in policy for policy in policies):  # such a source ignores its retention
        needed |= FOR_EVER
    assumed = {}
    if len(known) < len(sources):
        assumed = {UNCLEAN: "false", **FOR_EVER}
        if replicas >= USUAL_REPLICAS and MIN_INSYNC not in needed:
            assumed[MIN_INSYNC] = str(replicas // 2 + 1)
    max_bytes = max([DEFAULT_BYTES, *(int(configs.get(SIZE, 0)) for configs in known)])
    return Safety(replicas if replicas > 1 else None, needed, assumed, max_bytes)


def _min_insync(values: list[str]) -> str | None:
    highest = max(map(int, values))
    return str(highest) if highest > 1 else None


def _unclean(values: list[str]) -> str | None:
    return "false" if "false" in map(str.lower, values) else None


def _limit(value: str) -> float:
    return math.inf if int(value) < 0 else int(value)


def _retention_ms(values: list[str]) -> str:
    return max(*values, str(WEEK_MS), key=_limit)


def _retention_bytes(values: list[str]) -> str:
    return max(values, key=_limit)


def _size(values: list[str]) -> str:
    return str(max(DEFAULT_BYTES, *map(int, values)))


def _lowest(values: list[str]) -> str:
    return min(values, key=int)


_SAFEST: dict[str, Callable[[list[str]], str | None]] = {
    MIN_INSYNC: _min_insync,
    UNCLEAN: _unclean,
    "retention.ms": _retention_ms,
    "retention.bytes": _retention_bytes,
    SIZE: _size,
    "flush.messages": _lowest,
    "flush.ms": _lowest,
}
"""For each config, the value for the new topic from the sources' own values, or None if no default is less safe."""
