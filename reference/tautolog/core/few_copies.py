"""Warns of topics that keep fewer copies than the defaults would give them today, although nobody has chosen that.

These problems concern the whole cluster, so only the active broker with the lowest id reports them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.core.configs import min_insync
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.min_insync import AUTO, MIN_INSYNC
from tautolog.core.controller.creation import DEFAULT_FACTOR, MAX_FACTOR, USUAL_FACTOR
from tautolog.core.metadata import names
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.problems import OwnProblem
from tautolog.protocol.topic_partition import TopicPartition

NAMED: Final = 5
"""The text of a problem names so many topics."""
CONFIRMED: Final = "old.single.replicas.confirmed"
"""With this config, an operator says that the topics of earlier releases may keep their one replica."""


def problems(metadata: Metadata, config: BrokerConfig, node_id: int) -> Iterator[OwnProblem]:
    """Yield the problems that this node reports."""
    if not metadata.loaded:  # until then, `config` lacks the values that the cluster has stored
        return
    image = metadata.image
    active = [broker.node_id for broker in image.brokers.values() if broker.active]
    if len(active) > 1 and node_id == min(active):
        yield from _created_early(image, config, min(USUAL_FACTOR, len(active)))
        if len(active) >= USUAL_FACTOR:
            yield from _of_earlier_release(image, config)
        yield from _old_min_insync(image, config)


def _created_early(image: Image, config: BrokerConfig, factor: int) -> Iterator[OwnProblem]:
    """A cluster cannot know that more brokers will come, so its first topics may have one replica."""
    if config.is_set(DEFAULT_FACTOR):
        factor = min(factor, config.get_int(DEFAULT_FACTOR))
    partitions = [
        (topic.name, index)
        for topic in image.topics.values()
        if 0 < topic.early_factor < factor
        for index, partition in enumerate(topic.partitions)
        if len(partition.replicas) == topic.early_factor
    ]
    if partitions:
        text = f"reports topics that were created while the cluster was smaller, and have fewer than {factor} replicas"
        advice = f"for each of them, run: tautolog topic alter {min(partitions)[0]} --replication-factor {factor}"
        yield OwnProblem("few-replicas", f"{text}: {_topics(partitions)}", advice, partitions)


def _of_earlier_release(image: Image, config: BrokerConfig) -> Iterator[OwnProblem]:
    """One replica was the default up to 0.13, and no release before 0.15 has noted whether somebody chose it.

    Health has another problem for the internal topics.
    """
    is_default = config.is_set(DEFAULT_FACTOR) and config.get_int(DEFAULT_FACTOR) == 1
    if is_default or config.get_int(MAX_FACTOR) == 1 or config.get_bool(CONFIRMED):
        return
    partitions = [
        (topic.name, index)
        for topic in image.topics.values()
        if topic.early_factor == 0 and topic.name not in names.INTERNAL
        for index, partition in enumerate(topic.partitions)
        if len(partition.replicas) == 1
    ]
    if partitions:
        text = "reports topics of an earlier release with one replica, which was the default up to 0.13"
        advice = f"to give all topics {USUAL_FACTOR} replicas, run: tautolog cluster replicate {USUAL_FACTOR}; "
        advice += f"to keep one, so that a lost disk loses records, run: tautolog cluster config {CONFIRMED}=true"
        yield OwnProblem("few-replicas", f"{text}: {_topics(partitions)}", advice, partitions)


def _topics(partitions: list[TopicPartition]) -> str:
    topics = sorted({name for name, _ in partitions})
    more = f" and {len(topics) - NAMED} more" if len(topics) > NAMED else ""
    return ", ".join(topics[:NAMED]) + more


def _old_min_insync(image: Image, config: BrokerConfig) -> Iterator[OwnProblem]:
    """An upgrade keeps the stored value, because a higher one refuses writes that have succeeded until now."""
    if AUTO in min_insync.stored(config) or config.get_int(MIN_INSYNC) > 1:
        return
    inheriting = (topic for topic in image.topics.values() if MIN_INSYNC not in topic.configs)
    partitions = (partition for topic in inheriting for partition in topic.partitions)
    if any(min_insync.by_replicas(partition.replicas, partition.adding) > 1 for partition in partitions):
        text = f"reports that the cluster has the former default {MIN_INSYNC}=1, so one replica can acknowledge alone"
        advice = f"to keep that, set {MIN_INSYNC}=1 for the cluster; to require 2 of three or more replicas, "
        yield OwnProblem("old-min-insync", text, f"{advice}run: tautolog cluster config {AUTO}=true")
