"""`tautolog topic`: create, list, describe, alter and delete the topics of a Kafka cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import Cluster, Failed, cluster_options, error_in, pairs, with_retries
from tautolog.client import positions
from tautolog.core.errors import ErrorCode

if TYPE_CHECKING:
    from kafka import KafkaAdminClient

HELP = {"help_option_names": ["-h", "--help"]}


@click.group(context_settings=HELP)
def topic() -> None:
    """Create, list, describe, alter and delete topics."""


@topic.command()
@click.argument("name")
@click.option(
    "--partitions", type=click.IntRange(1), help="Number of partitions.  [default: num.partitions of the broker]"
)
@click.option(
    "--replication-factor", type=click.IntRange(1), help="Replicas of each partition.  [default: the broker's default]"
)
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def create(
    name: str,
    *,
    cluster: Cluster,
    partitions: int | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    as_json: bool,
) -> None:
    """Create the topic NAME."""
    wanted = pairs(configs, "--config")
    with cluster.admin() as admin:
        made = create_topic(admin, cluster, name, partitions, replication_factor, wanted)
        (found,) = admin.describe_topics([name])
    copies = len(found["partitions"][0]["replica_nodes"]) if found["partitions"] else made.get("replication_factor", -1)
    number = len(found["partitions"]) or made.get("num_partitions", -1)
    if as_json:
        identity = str(found["topic_id"]) if found.get("topic_id") else None
        printing.show_json({"topic": name, "id": identity, "partitions": number, "replication_factor": copies})
    elif found["error_code"] == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        printing.line(f"created topic {name}, but this user may not describe it")
    else:
        printing.line(f"created topic {name} with {printing.count(number, 'partition')}, replication factor {copies}")


@topic.command("list")
@click.option("--internal", is_flag=True, help="Also list internal topics.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(*, cluster: Cluster, internal: bool, as_json: bool) -> None:
    """List topics: name, partitions, replication factor, internal."""
    with cluster.admin() as admin:
        found = with_retries(lambda: admin.describe_topics(None))
    rows = []
    for entry in sorted(found, key=lambda entry: str(entry["name"])):
        if internal or not entry["is_internal"]:
            copies = len(entry["partitions"][0]["replica_nodes"]) if entry["partitions"] else None
            rows.append((entry["name"], len(entry["partitions"]), copies, entry["is_internal"]))
    if as_json:
        keys = ("topic", "partitions", "replication_factor", "internal")
        printing.show_json([dict(zip(keys, row, strict=True)) for row in rows])
    else:
        printing.show(("topic", "partitions", "replicas", "internal"), rows)
        if not rows:
            printing.say(f"no topics on {cluster}")


@topic.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@click.option("--configs", "with_configs", is_flag=True, help="Show all configs instead of the partitions.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def describe(names: tuple[str, ...], *, cluster: Cluster, with_configs: bool, as_json: bool) -> None:
    """Show the leader, replicas and offsets of each partition.

    With --configs, show the configs of the topic instead.
    """
    with cluster.admin() as admin:
        documents = [describe_topic(admin, cluster, name) for name in names]
    if as_json:
        printing.show_json(documents)
        return
    for document in documents:
        name, configs = document["topic"], document["configs"]
        if with_configs:
            rows = [(name, config, entry["value"], entry["source"]) for config, entry in sorted(configs.items())]
            printing.show(("topic", "config", "value", "source"), rows)
            continue
        own = [f"{config}={e['value']}" for config, e in configs.items() if e["source"] == "DYNAMIC_TOPIC_CONFIG"]
        keys = ("partition", "leader", "leader_epoch", "replicas", "isr", "eligible", "start", "end")
        lines = [(name, *(partition[key] for key in keys)) for partition in document["partitions"]]
        title = f"{name}  id {document['id']}  {' '.join(own) or 'no topic configs'}"
        printing.show(("topic", *(key.replace("_", " ") for key in keys)), lines, title=title)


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


def _eligible(admin: KafkaAdminClient, name: str) -> dict[int, list[int]]:
    """The eligible leader replicas of each partition (since Kafka 4.0). They are not in sync, but have all committed records."""
    from kafka.errors import KafkaError

    try:
        (found,) = admin.describe_topic_partitions([name])["topics"]
    except KafkaError:
        return {}
    return {each["partition_index"]: list(each["eligible_leader_replicas"] or []) for each in found["partitions"]}


@topic.command()
@click.argument("name")
@click.option("--partitions", type=click.IntRange(1), help="New number of partitions. It can only increase.")
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--delete-config", "dropped", metavar="NAME", multiple=True, help="Remove a topic config. Repeatable.")
@cluster_options
def alter(
    name: str, *, cluster: Cluster, partitions: int | None, configs: tuple[str, ...], dropped: tuple[str, ...]
) -> None:
    """Change the configs or the number of partitions of NAME."""
    changes = pairs(configs, "--config")
    if not changes and not dropped and partitions is None:
        raise Usage("topic alter changes nothing: give --partitions, --config or --delete-config")
    with cluster.admin() as admin:
        positions.partitions_of(admin, cluster, name)
        change_configs(admin, cluster, name, changes | dict.fromkeys(dropped))
        if partitions is not None:
            result = admin.create_partitions({name: partitions}, raise_errors=False).results[0]
            if result.error_code:
                raise Failed(cluster.refusal(f"topic {name}", result.error_code, result.error_message))
    done = [*configs, *(f"{config} removed" for config in dropped)]
    printing.line(f"altered topic {name}: {', '.join(done + [f'{partitions} partitions'] * bool(partitions))}")


@topic.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@cluster_options
def delete(names: tuple[str, ...], *, cluster: Cluster) -> None:
    """Delete topics and all their records."""
    with cluster.admin() as admin:
        answer = admin.delete_topics(list(names), raise_errors=False)
    failures = []
    for entry in answer["topics"]:
        if entry["error_code"]:
            message = entry.get("error_message")
            failures.append(cluster.refusal(f"topic {entry['name']}", entry["error_code"], message))
        else:
            printing.line(f"deleted topic {entry['name']}")
    if failures:
        raise Failed("; ".join(failures))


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
        raise Usage(f"topic {name}: choose at most {2**31 - 1} partitions, and at most {2**15 - 1} replicas")
    wanted = {"num_partitions": partitions or -1, "replication_factor": replication_factor or -1, "configs": configs}
    made: dict[str, Any]
    (made,) = admin.create_topics({name: wanted}, validate_only=validate_only, raise_errors=False)["topics"]
    if made["error_code"] != ErrorCode.NONE:
        raise Failed(cluster.refusal(f"topic {name}", made["error_code"], made.get("error_message")))
    if not validate_only:
        _wait(admin, name)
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


def _wait(admin: KafkaAdminClient, name: str) -> None:
    """Wait until all brokers know the topic, so that the next command can write to it."""
    from kafka.errors import KafkaTimeoutError

    if admin.describe_topics([name])[0]["error_code"] == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return
    try:
        admin.wait_for_topics([name], timeout_ms=5000)
    except KafkaTimeoutError:
        printing.problem(f"topic {name} is created, but some partitions have no leader yet")
