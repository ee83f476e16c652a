"""Creates, lists, describes, changes and deletes topics. A refusal of the cluster raises `Failed`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from tautolog.client import positions
from tautolog.client.cluster import Cluster, error_in, with_retries
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import connect
from tautolog.client.reading.partitions import remote_sizes, sizes
from tautolog.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from kafka import KafkaAdminClient

SIZES: Final = ("local_bytes", "remote_bytes")


def describe_topic(admin: KafkaAdminClient, cluster: Cluster, name: str) -> dict[str, Any]:
    """Return the partitions and the configs of a topic."""
    from kafka import TopicPartition
    from kafka.admin import ConfigResource
    from kafka.errors import KafkaError

    (found,) = with_retries(lambda: admin.describe_topics([name]))
    if found["error_code"]:
        raise Failed(cluster.refusal(f"topic {name}", found["error_code"], None))
    described = admin.describe_configs([ConfigResource("TOPIC", name)], config_filter="all")
    configs = described["topic"].get(name, {})
    indexes = sorted(partition["partition_index"] for partition in found["partitions"])
    try:
        starts, ends = positions.bounds(admin, [TopicPartition(name, index) for index in indexes])
    except KafkaError:  # a partition without a leader has no known offsets
        starts, ends = {}, {}
    eligible = _eligible(admin, name)
    partitions = []
    for partition in sorted(found["partitions"], key=lambda p: int(p["partition_index"])):
        topic_partition = TopicPartition(name, partition["partition_index"])
        partitions.append(
            {
                "partition": partition["partition_index"],
                "leader": partition["leader_id"],
                "leader_epoch": partition.get("leader_epoch"),
                "replicas": list(partition["replica_nodes"]),
                "isr": list(partition["isr_nodes"]),
                "eligible": eligible.get(partition["partition_index"]),
                "start": starts.get(topic_partition),
                "end": ends.get(topic_partition),
            }
        )
    return {
        "topic": name,
        "id": str(found["topic_id"]) if found.get("topic_id") else None,
        "internal": found["is_internal"],
        "partitions": partitions,
        "configs": {
            config: {"value": entry["value"], "source": entry["config_source"]} for config, entry in configs.items()
        },
    }


def is_tiered(document: dict[str, Any]) -> bool:
    """Whether the topic in a result of `describe_topic` has remote storage."""
    return bool(document["configs"].get("remote.storage.enable", {}).get("value") == "true")


def add_sizes(cluster: Cluster, documents: Iterable[dict[str, Any]]) -> None:
    """Add `SIZES` to the partitions of the tiered topics among these results of `describe_topic`. An unknown size is None."""
    rows = [(one["topic"], row) for one in documents if is_tiered(one) for row in one["partitions"]]
    if not rows:
        return
    with connect(cluster) as link:
        running = [broker.node_id for broker in link.metadata([]).brokers]
        local, remote = (
            sizes(link, {row["leader"] for _, row in rows}.intersection(running)),
            remote_sizes(link, running),
        )
    for topic, row in rows:
        row["local_bytes"] = local.get(row["leader"], {}).get((topic, row["partition"]))
        row["remote_bytes"] = remote.get((topic, row["partition"]))


def _eligible(admin: KafkaAdminClient, name: str) -> dict[int, list[int]]:
    """The eligible leader replicas of each partition (since Kafka 4.0). They are not in sync, but have all committed records."""
    from kafka.errors import KafkaError

    try:
        (found,) = admin.describe_topic_partitions([name])["topics"]
    except KafkaError:
        return {}
    return {each["partition_index"]: list(each["eligible_leader_replicas"] or []) for each in found["partitions"]}


def create_topic(
    admin: KafkaAdminClient,
    cluster: Cluster,
    name: str,
    partitions: int | None,
    replication_factor: int | None,
    configs: dict[str, str],
    *,
    validate_only: bool = False,
) -> dict[str, Any]:
    """Create a topic and return the answer of the cluster. None means the default of the cluster."""
    if (partitions or 0) >= 2**31 or (replication_factor or 0) >= 2**15:
        raise InvalidInput(f"topic {name}: choose at most {2**31 - 1} partitions, and at most {2**15 - 1} replicas")
    wanted = {"num_partitions": partitions or -1, "replication_factor": replication_factor or -1, "configs": configs}
    made: dict[str, Any]
    (made,) = admin.create_topics({name: wanted}, validate_only=validate_only, raise_errors=False)["topics"]
    if made["error_code"] != ErrorCode.NONE:
        raise Failed(cluster.refusal(f"topic {name}", made["error_code"], made.get("error_message")))
    if not validate_only:
        _wait(admin, cluster, name)
    return made


def change_configs(admin: KafkaAdminClient, cluster: Cluster, name: str, configs: dict[str, str | None]) -> None:
    """Set configs of a topic. None removes a config."""
    from kafka.admin import AlterConfigOp, ConfigResource

    if configs:
        changes = {key: (AlterConfigOp.DELETE, None) if value is None else value for key, value in configs.items()}
        answer = admin.alter_configs([ConfigResource("TOPIC", name, changes)], raise_on_unknown=False)
        failure = error_in(answer["topic"][name])
        if failure is not None:
            raise Failed(cluster.refusal(f"the configs of topic {name}", *failure))


def _wait(admin: KafkaAdminClient, cluster: Cluster, name: str) -> None:
    """Wait until all brokers know the topic, so that the next command can write to it."""
    from kafka.errors import KafkaTimeoutError

    if admin.describe_topics([name])[0]["error_code"] == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return
    try:
        admin.wait_for_topics([name], timeout_ms=5000)
    except KafkaTimeoutError:
        cluster.warn(f"topic {name} is created, but some partitions have no leader yet")


def list_topics(admin: KafkaAdminClient) -> list[tuple[str, int, int | None, bool]]:
    """Return the name of each topic, its number of partitions, its replication factor, and whether it is internal."""
    rows = []
    for entry in sorted(with_retries(lambda: admin.describe_topics(None)), key=lambda entry: str(entry["name"])):
        copies = len(entry["partitions"][0]["replica_nodes"]) if entry["partitions"] else None
        rows.append((entry["name"], len(entry["partitions"]), copies, entry["is_internal"]))
    return rows


def add_partitions(admin: KafkaAdminClient, cluster: Cluster, name: str, total: int) -> None:
    """Increase the number of partitions to `total`."""
    cluster.check(f"topic {name}", admin.create_partitions({name: total}, raise_errors=False).results[0])


def delete_topics(admin: KafkaAdminClient, cluster: Cluster, names: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the deleted topics, and a message for each other one."""
    deleted, refusals = [], []
    for entry in admin.delete_topics(list(names), raise_errors=False)["topics"]:
        if entry["error_code"]:
            refusals.append(cluster.refusal(f"topic {entry['name']}", entry["error_code"], entry.get("error_message")))
        else:
            deleted.append(entry["name"])
    return deleted, refusals


def describe_new(admin: KafkaAdminClient, name: str, made: dict[str, Any]) -> tuple[dict[str, Any], bool]:
    """Complete the answer of `create_topic`, which lacks the numbers on an old cluster. Also return whether the user may see the topic."""
    (found,) = admin.describe_topics([name])
    copies = len(found["partitions"][0]["replica_nodes"]) if found["partitions"] else made.get("replication_factor", -1)
    document = {
        "topic": name,
        "id": str(found["topic_id"]) if found.get("topic_id") else None,
        "partitions": len(found["partitions"]) or made.get("num_partitions", -1),
        "replication_factor": copies,
    }
    return document, found["error_code"] != ErrorCode.TOPIC_AUTHORIZATION_FAILED
