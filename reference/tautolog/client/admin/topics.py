"""Creates, lists, describes, changes and deletes topics. A refusal of the cluster raises `Failed`."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from tautolog.client import managed, positions
from tautolog.client.admin.configs import DESCRIBE_CONFIGS, TOPIC
from tautolog.client.errors import InvalidInput, RefusedConfig
from tautolog.client.link import Link, Unanswered
from tautolog.client.outcomes import Outcomes, of_partitions
from tautolog.client.protocol import CREATE_TOPICS, Api
from tautolog.client.reading.partitions import NOBODY, of_topic, remote_sizes, sizes
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreatableTopicResult,
    CreateTopicsRequest,
)
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from tautolog.protocol.messages.metadata import MetadataResponseTopic

DELETE_TOPICS: Final = Api(api_keys.DELETE_TOPICS, 1, 5)
CREATE_PARTITIONS: Final = Api(api_keys.CREATE_PARTITIONS, 0, 3)
DESCRIBE_PARTITIONS: Final = Api(api_keys.DESCRIBE_TOPIC_PARTITIONS, 0, 0)
LEADERS_SECONDS: Final = 5.0
"""How long the creation of a topic waits for its leaders."""
SIZES: Final = ("local_bytes", "remote_bytes")
SOURCES: Final = {
    1: "DYNAMIC_TOPIC_CONFIG",
    2: "DYNAMIC_BROKER_CONFIG",
    3: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    4: "STATIC_BROKER_CONFIG",
    5: "DEFAULT_CONFIG",
}
"""Where the value of a topic's config comes from, as Kafka's tools print it."""


def describe_topic(link: Link, name: str) -> dict[str, Any]:
    """Return the partitions and the configs of a topic. It has no configs for a user who may not see them."""
    found = of_topic(link, name)
    request = DescribeConfigsRequest([DescribeConfigsResource(TOPIC, name, None)])
    (described,) = link.ask(link.any_broker(), DESCRIBE_CONFIGS, request).results
    led = [(name, partition.partition_index) for partition in found.partitions if partition.leader_id != NOBODY]
    outcomes = of_partitions(link.cluster, led, "the offsets of")
    starts, ends = positions.available_bounds(link, outcomes)
    for partition in ends:
        outcomes.succeed(partition)
    for failure in outcomes.failures:
        link.cluster.warn(failure)
    eligible = _eligible(link, name)
    partitions = [
        {
            "partition": one.partition_index,
            "leader": one.leader_id,
            "leader_epoch": None if one.leader_epoch < 0 else one.leader_epoch,
            "replicas": list(one.replica_nodes),
            "isr": list(one.isr_nodes),
            "eligible": eligible.get(one.partition_index),
            "start": starts.get((name, one.partition_index)),
            "end": ends.get((name, one.partition_index)),
        }
        for one in sorted(found.partitions, key=lambda one: one.partition_index)
    ]
    configs = {
        one.name: {"value": one.value, "source": SOURCES.get(one.config_source, "UNKNOWN")} for one in described.configs
    }
    return {
        "topic": name,
        "id": id_of(found),
        "internal": found.is_internal,
        "partitions": partitions,
        "configs": configs,
    }


def is_tiered(document: dict[str, Any]) -> bool:
    """Whether the topic in a result of `describe_topic` has remote storage."""
    return bool(document["configs"].get("remote.storage.enable", {}).get("value") == "true")


def add_sizes(link: Link, documents: Iterable[dict[str, Any]]) -> None:
    """Add `SIZES` to the partitions of the tiered topics among these results of `describe_topic`. An unknown size is None."""
    rows = [(one["topic"], row) for one in documents if is_tiered(one) for row in one["partitions"]]
    if not rows:
        return
    running = [broker.node_id for broker in link.metadata([]).brokers]
    local = sizes(link, {row["leader"] for _, row in rows}.intersection(running))
    remote = remote_sizes(link, running)
    for topic, row in rows:
        row["local_bytes"] = local.get(row["leader"], {}).get((topic, row["partition"]))
        row["remote_bytes"] = remote.get((topic, row["partition"]))


def _eligible(link: Link, name: str) -> dict[int, list[int]]:
    """The eligible leader replicas of each partition (since Kafka 4.0). They are not in sync, but have all committed records."""
    answer = link.maybe(link.any_broker(), DESCRIBE_PARTITIONS, DescribeTopicPartitionsRequest([TopicRequest(name)]))
    partitions = [one for topic in (answer.topics if answer else ()) for one in topic.partitions]
    return {one.partition_index: list(one.eligible_leader_replicas or ()) for one in partitions}


def id_of(topic: MetadataResponseTopic) -> str | None:
    """Return the id of a topic, or None if its cluster has no ids."""
    return None if topic.topic_id == ZERO_UUID else str(UUID(bytes=bytes(topic.topic_id)))


def create_topic(
    link: Link,
    name: str,
    partitions: int | None,
    replication_factor: int | None,
    configs: dict[str, str],
    *,
    validate_only: bool = False,
) -> CreatableTopicResult:
    """Create a topic and return the answer of the cluster. None means the default of the cluster."""
    if (partitions or 0) >= 2**31 or (replication_factor or 0) >= 2**15:
        raise InvalidInput(f"topic {name}: choose at most {2**31 - 1} partitions, and at most {2**15 - 1} replicas")
    own = [CreatableTopicConfig(*config) for config in configs.items()]
    wanted = CreatableTopic(name, partitions or -1, replication_factor or -1, configs=own)
    results: list[CreatableTopicResult] = link.change_once(
        CREATE_TOPICS, CreateTopicsRequest([wanted], link.change_ms, validate_only), lambda answer: answer.topics
    )
    (made,) = results
    if made.error_code in managed.REFUSES_CONFIG:
        raise RefusedConfig(link.cluster.refusal(f"topic {name}", made.error_code, made.error_message))
    link.cluster.check(f"topic {name}", made)
    if not validate_only:
        _wait_for_leaders(link, name)
    return made


def _wait_for_leaders(link: Link, name: str) -> None:
    """Wait until the topic has its leaders, so that the next command can write to it."""
    deadline = time.monotonic() + LEADERS_SECONDS
    while time.monotonic() < deadline:
        with suppress(Unanswered):
            (found,) = link.metadata([name]).topics
            led = found.partitions and all(one.leader_id != NOBODY and not one.error_code for one in found.partitions)
            if led or found.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                return
        time.sleep(link.cluster.backoff_seconds)
    link.cluster.warn(f"topic {name} was created, but some partitions have no leader yet; see tautolog cluster health")


def list_topics(link: Link) -> list[tuple[str, int, int | None, bool]]:
    """Return the name of each topic, its number of partitions, its replication factor, and whether it is internal."""
    rows = []
    for one in sorted(link.retrying(link.metadata).topics, key=lambda one: str(one.name)):
        copies = len(one.partitions[0].replica_nodes) if one.partitions else None
        rows.append((str(one.name), len(one.partitions), copies, one.is_internal))
    return rows


def add_partitions(link: Link, name: str, total: int) -> None:
    """Increase the number of partitions to `total`."""
    request = CreatePartitionsRequest([CreatePartitionsTopic(name, total, None)], link.change_ms)
    link.cluster.check(f"topic {name}", *link.change_once(CREATE_PARTITIONS, request, lambda answer: answer.results))


def delete_topics(link: Link, names: Sequence[str]) -> Outcomes[str]:
    """Delete topics. Each is named once in the request, because a cluster refuses a repeated name."""
    outcomes = Outcomes(link.cluster, names, lambda name: f"topic {name}")
    request = DeleteTopicsRequest(topic_names=outcomes.open, timeout_ms=link.change_ms)
    link.to_controller()  # a cluster that does not respond is one failure, and not one for each topic
    with outcomes.sending(names):
        for result in link.change_once(DELETE_TOPICS, request, lambda response: response.responses):
            outcomes.respond(result.name, result.error_code, result.error_message)
    return outcomes


def describe_new(link: Link, made: CreatableTopicResult) -> tuple[dict[str, Any], bool]:
    """Complete the answer of `create_topic`, which lacks the numbers on an old cluster. Also return whether the user may see the topic."""
    (found,) = link.metadata([made.name]).topics
    document = {
        "topic": made.name,
        "id": id_of(found),
        "partitions": len(found.partitions) or made.num_partitions,
        "replication_factor": len(found.partitions[0].replica_nodes) if found.partitions else made.replication_factor,
    }
    return document, found.error_code != ErrorCode.TOPIC_AUTHORIZATION_FAILED
