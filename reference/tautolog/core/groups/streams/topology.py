"""The topology of a Kafka Streams application, and the topics and tasks that it needs (KIP-1071).

A topology consists of subtopologies. Each reads source topics of the user, or repartition topics that other subtopologies write. It
stores its state in changelog topics. Repartition topics and changelog topics are internal: the broker creates them.

`problem` checks a topology from a client. The other functions need a topology without a problem. All functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from tautolog.core.groups.streams.tasks import task
from tautolog.core.metadata import names
from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from tautolog.protocol.messages.streams_group_heartbeat import Subtopology, TopicInfo, Topology
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class StatusCode(IntEnum):
    """The conditions that the answer to a heartbeat reports, with Kafka's numbers."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


class Configured(NamedTuple):
    """A topology together with the current topics. It has tasks only if it has no `status`."""

    readers: Mapping[bytes, str] = {}
    """The subtopology that reads each topic, by topic id."""
    status: tuple[StatusCode, str] | None = None
    missing: Sequence[CreatableTopic] = ()
    sizes: Mapping[str, int] = {}
    """The number of partitions of each topic."""
    stateful: Sequence[TopicIdPartition] = ()
    stateless: Sequence[TopicIdPartition] = ()


def inputs(part: Subtopology) -> list[str]:
    """Return the topics that a subtopology reads."""
    return [*part.source_topics, *(topic.name for topic in part.repartition_source_topics)]


def required(topology: Topology) -> Iterator[str]:
    """Yield the topics that must exist."""
    for part in topology.subtopologies:
        yield from inputs(part)
        yield from (topic.name for topic in part.state_changelog_topics)


def problem(topology: Topology) -> str | None:
    """Return a sentence if the topology cannot run with any topics."""
    parts = topology.subtopologies
    for name in (*required(topology), *(name for part in parts for name in part.repartition_sink_topics)):
        if name in names.INTERNAL or names.problem(name) is not None:
            return f"A topology cannot use a topic with the name {name[: names.MAX_LENGTH]!r}."
    read = [name for part in parts for name in inputs(part)]
    if len(set(read)) < len(read) or len({part.subtopology_id for part in parts}) < len(parts):
        return "Two subtopologies have the same id or read the same topic."
    for part in parts:
        if not inputs(part) or len(part.subtopology_id) > names.MAX_LENGTH:
            return "A subtopology reads no topic, or its id is too long."
        if any(topic.partitions for topic in part.state_changelog_topics):
            return "A changelog topic cannot have a fixed number of partitions."
        for group in part.copartition_groups:
            known = all(0 <= index < len(part.source_topics) for index in group.source_topics) and all(
                0 <= index < len(part.repartition_source_topics) for index in group.repartition_source_topics
            )
            if not known:
                return "A copartition group names a topic that its subtopology does not read."
    sizes = _with_repartition_topics(parts, {name: 1 for part in parts for name in part.source_topics})
    unknown = [name for name in read if sizes.get(name, 0) < 1]
    return f"The number of partitions cannot be computed for {_some(unknown)}." if unknown else None


def configure(topology: Topology, topics: Mapping[str, Topic]) -> Configured:
    """Decide the numbers of partitions, and compare them with the topics of the cluster."""
    parts = topology.subtopologies
    readers = {topics[name].topic_id: part.subtopology_id for part in parts for name in inputs(part) if name in topics}
    sources = [name for part in parts for name in part.source_topics]
    if absent := [name for name in sources if name not in topics]:
        return Configured(readers, (StatusCode.MISSING_SOURCE_TOPICS, f"Source topics are missing: {_some(absent)}."))
    sizes = _with_repartition_topics(parts, {name: len(topics[name].partitions) for name in sources})
    wrong = [text for part in parts for text in _copartition(part, sizes)]
    counts = [max(sizes[name] for name in inputs(part)) for part in parts]
    internal: dict[str, TopicInfo] = {}
    for part, count in zip(parts, counts, strict=True):
        sizes |= {topic.name: count for topic in part.state_changelog_topics if topic.name not in sizes}
        internal |= {topic.name: topic for topic in (*part.repartition_source_topics, *part.state_changelog_topics)}
    wrong += [
        f"The topic {name} has {len(topics[name].partitions)} partitions, but the topology needs {sizes[name]}."
        for name in internal
        if name in topics and len(topics[name].partitions) != sizes[name]
    ]
    if wrong:
        return Configured(readers, (StatusCode.INCORRECTLY_PARTITIONED_TOPICS, wrong[0]))
    if absent := [name for name in internal if name not in topics]:
        status = StatusCode.MISSING_INTERNAL_TOPICS, f"Internal topics are missing: {_some(absent)}."
        return Configured(readers, status, [_creatable(internal[name], sizes[name]) for name in absent])
    stateful: list[TopicIdPartition] = []
    stateless: list[TopicIdPartition] = []
    for part, count in zip(parts, counts, strict=True):
        tasks = stateful if part.state_changelog_topics else stateless
        tasks += [task(part.subtopology_id, index) for index in range(count)]
    return Configured(readers, sizes=sizes, stateful=stateful, stateless=stateless)


def _with_repartition_topics(parts: Sequence[Subtopology], sources: dict[str, int]) -> dict[str, int]:
    """A repartition topic has a fixed size, or the size of the largest topic from which its records come."""
    sizes = sources | {t.name: t.partitions for part in parts for t in part.repartition_source_topics if t.partitions}
    readers = {name: part.subtopology_id for part in parts for name in inputs(part)}
    sinks = {part.subtopology_id: part.repartition_sink_topics for part in parts}
    stack = sorted(sizes, key=sizes.__getitem__)  # the largest topic reaches a subtopology first
    while stack:
        name = stack.pop()
        for sink in sinks.pop(readers[name], ()):
            if sink in readers and sink not in sizes:
                sizes[sink] = sizes[name]
                stack.append(sink)
    return sizes


def _copartition(part: Subtopology, sizes: dict[str, int]) -> Iterator[str]:
    """Give joined topics the same size. Yield a sentence if this is not possible."""
    for group in part.copartition_groups:
        internal = [part.repartition_source_topics[index] for index in group.repartition_source_topics]
        fixed = [part.source_topics[index] for index in group.source_topics]
        fixed += [topic.name for topic in internal if topic.partitions]
        flexible = [topic.name for topic in internal if not topic.partitions]
        if len({sizes[name] for name in fixed}) > 1:
            yield f"These topics must have the same number of partitions: {_some(fixed)}."
        elif flexible:
            sizes.update(dict.fromkeys(flexible, max(sizes[name] for name in fixed or flexible)))


def _creatable(topic: TopicInfo, size: int) -> CreatableTopic:
    configs = [CreatableTopicConfig(config.key, config.value) for config in topic.topic_configs]
    return CreatableTopic(topic.name, size, topic.replication_factor or -1, [], configs)


def _some(topics: Sequence[str]) -> str:
    return ", ".join(topics[:5]) + (f" and {len(topics) - 5} more" if len(topics) > 5 else "")
