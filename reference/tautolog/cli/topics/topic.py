"""`tautolog topic`: create, list, describe, alter and delete the topics of a Kafka cluster."""

from __future__ import annotations

import time

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.operating.moves import MoveOptions, move_options, reach
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client import positions
from tautolog.client.admin import moves, record_deletion, topics
from tautolog.client.admin.configs import change_topic
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.outcomes import Outcomes, of_partitions
from tautolog.client.reading.partitions import OLD_METADATA, has_controller


@click.group()
def topic() -> None:
    """Create, list, describe, alter and delete topics, or delete their oldest records."""


@topic.command()
@click.argument("name")
@click.option(
    "--partitions", type=click.IntRange(1), help="Number of partitions.  [default: num.partitions of the broker]"
)
@click.option(
    "--replication-factor", type=click.IntRange(1), help="Replicas per partition.  [default: the broker's default]"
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
    with connect(cluster, CHANGE_MS) as link:
        made = topics.create_topic(link, name, partitions, replication_factor, wanted)
        document, visible = topics.describe_new(link, made)
    if as_json:
        printing.show_json(document)
    elif visible:
        number = printing.count(document["partitions"], "partition")
        printing.line(f"created topic {name} with {number}, replication factor {document['replication_factor']}")
    else:
        printing.line(f"created topic {name}, but this user is not authorized to describe it")


@topic.command("list")
@click.option("--internal", is_flag=True, help="Also list internal topics.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(*, cluster: Cluster, internal: bool, as_json: bool) -> None:
    """List topics: name, partitions, replication factor, internal."""
    with connect(cluster, CHANGE_MS) as link:
        rows = [row for row in topics.list_topics(link) if internal or not row[-1]]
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

    For a topic with tiered storage, also show its size on the leader's disk and in the object store.
    """
    with connect(cluster, CHANGE_MS) as link:
        documents = [topics.describe_topic(link, name) for name in names]
        topics.add_sizes(link, documents)
    if not with_configs:
        with connect(cluster) as link:  # it has a shorter timeout, which a missing controller uses up
            if not has_controller(link):
                cluster.warn(OLD_METADATA)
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
        keys = ["partition", "leader", "leader_epoch", "replicas", "isr", "eligible", "start", "end"]
        keys += topics.SIZES if topics.is_tiered(document) else ()
        lines = [(name, *(partition[key] for key in keys)) for partition in document["partitions"]]
        title = f"{name}  id {document['id']}  {' '.join(own) or 'no topic configs'}"
        printing.show(("topic", *(key.replace("_", " ") for key in keys)), lines, title=title)


@topic.command()
@click.argument("name")
@click.option("--partitions", type=click.IntRange(1), help="New number of partitions. It can only increase.")
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--delete-config", "dropped", metavar="NAME", multiple=True, help="Remove a topic config. Repeatable.")
@click.option("--replication-factor", "factor", type=click.IntRange(1), help="New number of replicas per partition.")
@move_options
@cluster_options
def alter(
    name: str,
    *,
    cluster: Cluster,
    partitions: int | None,
    configs: tuple[str, ...],
    dropped: tuple[str, ...],
    factor: int | None,
    options: MoveOptions,
) -> None:
    """Change the configs, the partitions or the replicas of NAME.

    --replication-factor copies or deletes replicas, and waits for the reassignment to complete. --dry-run, --throttle, --at-once and
    --json require --replication-factor. After Ctrl-C, run the command again to resume.
    """
    changes = pairs(configs, "--config")
    others = bool(changes or dropped or partitions)
    if factor is not None:
        if others:  # an interrupted command could not be repeated, because --partitions works only once
            raise Usage("--replication-factor cannot be combined with other changes: run a separate command for it")
        with connect(cluster, CHANGE_MS) as link:
            reach(link, moves.Resize(name, factor), options, f"altered topic {name}: replication factor {factor}")
        return
    if not others:
        raise Usage("nothing to alter: give --partitions, --config, --delete-config or --replication-factor")
    if options != MoveOptions():
        raise Usage("--dry-run, --throttle, --at-once and --json need --replication-factor")
    with connect(cluster, CHANGE_MS) as link:
        positions.partitions_of(link, name)
        outcomes = Outcomes[str](cluster, [], lambda change: f"the change to {change}")
        if changes or dropped:
            texts = [*map("=".join, changes.items()), *(f"{config} removed" for config in dropped)]
            with outcomes.changing(", ".join(texts)):
                change_topic(link, name, changes | dict.fromkeys(dropped))
        if partitions is not None and outcomes.failed:  # new partitions cannot be removed again
            printing.problem("no partitions were added, because the change of the configs has not succeeded")
        elif partitions is not None:
            with outcomes.changing(printing.count(partitions, "partition")):
                topics.add_partitions(link, name, partitions)
    if outcomes.done:
        printing.line(f"altered topic {name}: {', '.join(outcomes.done)}")
    outcomes.check()


@topic.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@cluster_options
def delete(names: tuple[str, ...], *, cluster: Cluster) -> None:
    """Delete topics and all their records."""
    with connect(cluster, CHANGE_MS) as link:
        outcomes = topics.delete_topics(link, names)
    for name in outcomes.done:
        printing.line(f"deleted topic {name}")
    outcomes.check()


@topic.command("delete-records")
@click.argument("name")
@click.option(
    "--before",
    metavar="POSITION",
    required=True,
    help="The first record to keep: an offset, latest, -N for the last N offsets, a time, or an age such as 2h.",
)
@click.option(
    "--partition",
    "indexes",
    type=click.IntRange(0),
    multiple=True,
    help="Only this partition. Repeatable.  [default: all]",
)
@click.option("--dry-run", is_flag=True, help="Only print what would be deleted.")
@cluster_options
def delete_records(name: str, *, cluster: Cluster, before: str, indexes: tuple[int, ...], dry_run: bool) -> None:
    """Delete the oldest records of the topic NAME. This cannot be undone.

    Offsets differ between partitions, so an offset requires --partition unless the topic has a single partition.

    The command warns of a partition below min.insync.replicas, because its records can return: an absent replica still
    has them, and may be elected before it has caught up.
    """
    position = positions.parse(before, "--before")
    if position.kind == "time" and position.value > 1000 * time.time() + 1:  # an age is rounded to milliseconds
        raise Usage(f"--before {before} is in the future (a time without a zone is UTC); to delete all, write latest")
    with connect(cluster, CHANGE_MS) as link:
        partitions = positions.partitions_of(link, name, tuple({*indexes}))
        outcomes = of_partitions(cluster, partitions, "the deletion of records in")
        starts, ends = positions.available_bounds(link, outcomes)
        if position.kind == "offset":
            if len(partitions) > 1 and not indexes:
                raise Usage(f"--before {before}: {name} has {len(partitions)} partitions; give --partition")
            for partition, end in ends.items():
                if position.value > end:  # a typing error must not delete everything
                    raise Usage(f"--before {before}: {name}:{partition[1]} ends at offset {end}; nothing was deleted")
        resolved = positions.resolve(link, position, starts, ends)
        wanted = {partition: offset for partition, offset in resolved.items() if offset > starts[partition]}
        for partition in resolved if dry_run else resolved.keys() - wanted.keys():
            outcomes.succeed(partition)
        new_starts = {} if dry_run else record_deletion.delete(link, wanted, outcomes)
        for partition in outcomes.done:
            where, start = f"{name}:{partition[1]}", starts[partition]
            if partition not in wanted:
                printing.line(f"{where} begins at offset {start}, so nothing is deleted")
            elif dry_run:
                printing.line(f"{where} would lose offsets {start} to {wanted[partition] - 1}")
            else:
                printing.line(f"{where} begins at offset {new_starts[partition]} now")
        record_deletion.warn_of_absent_replicas(link, name, wanted.keys() & {*outcomes.done, *outcomes.unknown})
    outcomes.check()
