"""Names, creates and checks the wait topic and the due topic of a subscription, and deletes their finished records.

They have no retention, because a message may wait for years and the workers may be stopped for weeks. The workers delete the records.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.client.inheritance import CLEANUP, DEFAULT_BYTES, FOR_EVER, SIZE, Source, inherited
from tautolog.client.protocol import Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.cluster import ASK_SECONDS, KnownCluster
from tautolog.worker.connections.creation import Wanted, provide, size_with_headers
from tautolog.worker.connections.refusals import AnswerError, topic_error
from tautolog.worker.connections.retries import backoff_seconds
from tautolog.worker.connections.sources import described, source_of
from tautolog.worker.delay.schedule import LEVELS
from tautolog.worker.errors import UsageError

DELETE_RECORDS = Api(api_keys.DELETE_RECORDS, 0, 2)
NEEDED = {CLEANUP: "delete", **FOR_EVER}
SEGMENT_BYTES = 50 * 2**20
"""A broker frees only whole segments, and Kafka's default is a gigabyte. Confluent Cloud allows no less than this."""
TRIM_SECONDS = 30.0
"""The time between two deletions of finished records."""
LONGEST_NAME = 249
LOOK_SECONDS = 10.0
"""The brokers know a new topic within this time."""


class Names(NamedTuple):
    """A topic with `delayed=True`, and the two topics that one group has for it."""

    source: str
    wait: str
    due: str


def names_of(group: str, topic: str) -> Names:
    """Each group has its own topics. A hash keeps the names apart if the group cannot be a part of them as it is.

    >>> names_of("shop", "orders").wait, names_of("my shop", "orders").due
    ('orders.wait.shop', 'orders.due.my-shop-9a7d6cf6')
    """
    if (
        _plain(group) == group
        and not {"wait", "due"} & {*group.split(".")}
        and len(f"{topic}.wait.{group}") <= LONGEST_NAME
    ):
        return Names(topic, f"{topic}.wait.{group}", f"{topic}.due.{group}")
    return hashed_names(group, topic)


async def names_in_use(group: str, topic: str, new_cluster: Callable[[Iterable[str]], KnownCluster]) -> Names:
    """Like `names_of`, but a topic that was created with its hashed name keeps it, even if the usual one has become free.

    This happens to the second of the groups `a.b` and `a_b`, because Kafka refuses names that differ only in `.` and `_`.
    """
    usual, hashed = names_of(group, topic), hashed_names(group, topic)
    missing = (await _looked_up([usual], new_cluster)).missing
    if not missing or usual == hashed:
        return usual
    existing = (await _looked_up([hashed], new_cluster)).topics
    both = zip(usual[1:], hashed[1:], strict=True)
    return Names(topic, *(other if name in missing and other in existing else name for name, other in both))


async def left_over(
    group: str, sources: Collection[str], new_cluster: Callable[[Iterable[str]], KnownCluster]
) -> list[Names]:
    """The wait topics and due topics that an earlier `delayed=True` has created for any of these topics."""
    if not sources:
        return []
    choices = [(names_of(group, topic), hashed_names(group, topic)) for topic in sources]
    existing = (await _looked_up([names for both in choices for names in both], new_cluster)).topics
    left = []
    for usual, hashed in choices:
        wait = usual.wait if usual.wait in existing else hashed.wait
        due = usual.due if usual.due in existing else hashed.due
        if wait in existing and due in existing:
            left.append(Names(usual.source, wait, due))
    return left


async def _looked_up(candidates: Iterable[Names], new_cluster: Callable[[Iterable[str]], KnownCluster]) -> KnownCluster:
    """Raise `KafkaError` if it stays open whether a topic exists. Later steps explain a missing permission and a wrong name."""
    topics = dict.fromkeys(topic for names in candidates for topic in (names.wait, names.due))
    with contextlib.closing(new_cluster(topics)) as cluster:
        await cluster.refresh()
    for name, code in cluster.errors.items():
        if code not in {ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.INVALID_TOPIC_EXCEPTION}:
            raise topic_error(code, name)
    return cluster


def _plain(group: str) -> str:
    return re.sub(r"[^a-zA-Z0-9._-]", "-", group)


def hashed_names(group: str, topic: str) -> Names:
    """The names with a hash, which collide with no others."""
    digest = hashlib.sha256(f"{topic} {group}".encode(errors="surrogatepass")).hexdigest()[:8]
    return Names(topic, *(f"{topic[:180]}.{kind}.{_plain(group)[:50]}-{digest}" for kind in ("wait", "due")))


async def prepare(names: Names, cluster: KnownCluster, admin: Admin) -> int:
    """Create the missing topics, and check both. Return the size of the largest batch that both accept."""
    await cluster.refresh()
    _check_permissions(names, cluster)
    await provide(admin, await missing(names, cluster))
    now = asyncio.get_running_loop().time
    until = now() + LOOK_SECONDS
    for failures in itertools.count(1):
        wait, due = [await described(cluster, name) if name in cluster.topics else None for name in names[1:]]
        if wait and due:
            break
        if now() >= until:
            raise AnswerError(f"the brokers do not know the topics {names.wait} and {names.due} yet")
        await asyncio.sleep(backoff_seconds(cluster.settings, failures))
        cluster.ask_another_broker_next()
        await cluster.refresh()
    assert wait is not None
    assert due is not None
    if (count := len(cluster.topics[names.wait].leaders)) < LEVELS.stop:
        raise UsageError(
            f"the wait topic {names.wait} needs {LEVELS.stop} partitions, and has {count}: "
            "delete it if it is empty, and the worker creates it"
        )
    return min(_check_configs(names.wait, wait), _check_configs(names.due, due))


def _check_permissions(names: Names, cluster: KnownCluster) -> None:
    for name in (names.wait, names.due):
        if cluster.errors.get(name) == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise UsageError(
                f"permission denied for the topic {name}: delayed=True needs Read, Write, Delete and DescribeConfigs "
                f"on {names.wait} and {names.due}, and Create unless they exist"
            )


async def missing(names: Names, cluster: KnownCluster) -> list[Wanted]:
    """Return the wait topic and the due topic, as far as the cluster lacks them."""
    if not cluster.missing & {names.wait, names.due}:
        return []
    safety = inherited([await source_of(cluster, names.source)])
    size = size_with_headers(safety)
    wished = {"segment.bytes": str(max(SEGMENT_BYTES, size)), SIZE: str(size)}
    wished["message.timestamp.type"] = "LogAppendTime"  # a broker refuses the time of a clock that is far ahead
    wished |= {name: value for name, value in safety.assumed.items() if name not in NEEDED}
    source = cluster.topics.get(names.source)
    both = ("wait topic", names.wait, LEVELS.stop), ("due topic", names.due, len(source.leaders) if source else 1)
    return [
        Wanted(kind, name, count, safety.needed | NEEDED, wished, safety.replicas)
        for kind, name, count in both
        if name in cluster.missing
    ]


def _check_configs(name: str, topic: Source) -> int:
    configs = topic.configs
    needed = ", ".join(f"{config}={value}" for config, value in NEEDED.items())
    if not configs:
        raise UsageError(
            f"the worker cannot check that topic {name} keeps delayed messages ({needed}), "
            f"because {topic.why_unknown}: grant it DescribeConfigs"
        )
    for config, value in NEEDED.items():
        if configs.get(config, value) != value:
            raise UsageError(
                f"topic {name} has {config}={configs[config]}, so Kafka may delete delayed messages: set {needed}"
            )
    return int(configs.get(SIZE, DEFAULT_BYTES))


async def trim(cluster: KnownCluster, offsets: Mapping[TopicPartition, int], done: dict[TopicPartition, int]) -> None:
    """Delete the records below these offsets. `done` has those of earlier calls. A later call repeats what fails."""
    for partition, offset in offsets.items():
        if offset <= done.get(partition, 0):
            continue
        topic = DeleteRecordsTopic(partition.topic, [DeleteRecordsPartition(partition.partition, offset)])
        request = DeleteRecordsRequest([topic], int(ASK_SECONDS * 500))
        try:
            _, answer = await cluster.ask(cluster.leader(partition).node, DELETE_RECORDS, request)
        except KafkaError as error:
            cluster.report(error)
            continue
        for code in (one.error_code for result in answer.topics for one in result.partitions):
            if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                cluster.warn(f"topic {partition.topic} grows without a limit: grant the worker Delete permission on it")
            elif code:
                cluster.report(topic_error(code, partition.topic))
                cluster.stale.set()
            else:
                done[partition] = offset
