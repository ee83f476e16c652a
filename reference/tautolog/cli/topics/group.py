"""`tautolog group`: list, describe, reset and delete the groups of a Kafka cluster."""

from __future__ import annotations

from typing import Any

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client import positions
from tautolog.client.admin import groups, intents
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.protocol.topic_partition import TopicPartition


@click.group()
def group() -> None:
    """List, describe, reset and delete groups: classic, consumer, share and streams groups."""


@group.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(*, cluster: Cluster, as_json: bool) -> None:
    """List groups: name, state, type, protocol."""
    with connect(cluster, CHANGE_MS) as link:
        is_incomplete = groups.lacks_coordinator(link)
        rows = groups.list_groups(link)
    keys = ("group", "state", "type", "protocol")
    printing.show(keys, rows, as_json=as_json)
    if is_incomplete:
        raise Failed("the list may be incomplete, because a group coordinator is offline; see tautolog cluster health")
    if not rows and not as_json:
        printing.say(f"no groups on {cluster}")


@group.command()
@click.argument("names", nargs=-1, required=True, metavar="GROUP…")
@click.option("--members", "with_members", is_flag=True, help="Show the members and their partitions instead.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def describe(names: tuple[str, ...], *, cluster: Cluster, with_members: bool, as_json: bool) -> None:
    """Show the committed offset, end offset and lag of each partition.

    The lag counts the offsets that the log still has, and that the group has not committed. That includes all
    partitions of each topic in which the group has a commit. A share group has a start offset instead, and its lag
    counts the unfinished records. If a lag is unknown, the command prints the other ones and exits with code 1.
    """
    with connect(cluster, CHANGE_MS) as link:
        documents = [groups.describe(link, name) for name in names]
    if as_json:
        printing.show_json(documents)
    else:
        _show(documents, with_members=with_members)
    unknown = [row for document in documents for row in document["partitions"] if row["lag"] is None]
    if unknown and not with_members:
        where = f"{printing.count(len(unknown), 'partition')}, such as {unknown[0]['topic']}:{unknown[0]['partition']}"
        raise Failed(f"the lag is unknown in {where}; see tautolog cluster health")


def _show(documents: list[dict[str, Any]], *, with_members: bool) -> None:
    for document in documents:
        name, state = document["group"], document["state"]
        title = f"{name}  {state}, {printing.count(len(document['members']), 'member')}"
        if with_members:
            keys: tuple[str, ...] = ("member", "client", "host", "partitions")
            rows = [(name, *(member[key] for key in keys)) for member in document["members"]]
        else:
            keys = ("topic", "partition", "committed", "end", "lag", "member")
            rows = [(name, *(partition[key] for key in keys)) for partition in document["partitions"]]
            if document["type"] == "share":  # it commits nothing, and later records may be finished too
                keys = tuple("start" if key == "committed" else key for key in keys)
        printing.show(("group", *keys), rows, title=title)


@group.command()
@click.argument("name", metavar="GROUP")
@click.option(
    "--topic",
    "topics",
    metavar="T[:P]",
    multiple=True,
    required=True,
    help="A topic, or one partition of it. Repeatable.",
)
@click.option(
    "--to",
    "target",
    metavar="WHERE",
    required=True,
    help="New position: earliest, latest, current, an offset, -N for N records before the end, a time, or an age such as 2h.",
)
@click.option("--keep", is_flag=True, help="Workers do not repeat the later messages that they have finished.")
@click.option("--again", is_flag=True, help="Workers repeat the later messages. A reset backwards means this.")
@click.option(
    "--ids",
    type=click.Choice(["old", "new"]),
    help="For a replaced topic: workers skip a message whose id the earlier topic had (old), or run it (new).",
)
@click.option("--same-ids", is_flag=True, help="Accept that receivers skip the unchanged records that a replay sends.")
@click.option("--dry-run", is_flag=True, help="Print the change without making it.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def reset(
    name: str,
    *,
    cluster: Cluster,
    topics: tuple[str, ...],
    target: str,
    keep: bool,
    again: bool,
    ids: str | None,
    same_ids: bool,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Change the committed offsets of a group that has no members. For a share group, change its start offsets.

    A share group gets all records from the new start offset on, also those that it has finished.

    For a group of workers, a reset that goes neither backwards nor to the end needs --keep or --again.
    """
    if keep + again + bool(ids) > 1:
        raise Usage("--keep, --again and --ids exclude each other")
    choices = intents.Choices(again if keep or again or ids else None, same_ids, ids)
    position = groups.parse_target(target, "--to")
    with connect(cluster, CHANGE_MS) as link:
        partitions = [partition for text in topics for partition in _partitions(link, text)]
        changes, _, outcomes, warning = groups.reset(link, name, partitions, position, dry_run=dry_run, choices=choices)
    if warning:
        printing.say(f"warning: {warning}")
    if not changes:
        outcomes.check()
    rows = [(*at, changes[at].before, changes[at].after) for at in partitions if at in changes]
    keys = ("topic", "partition", "before", "after")
    if as_json:
        offsets = [dict(zip(keys, row, strict=True)) for row in rows]
        printing.show_json({"group": name, "dry_run": dry_run, "offsets": offsets})
    else:
        printing.show(
            keys, rows, title=f"{name}  dry run, nothing was changed" if dry_run else f"{name}  offsets were reset"
        )
    outcomes.check()


@group.command()
@click.argument("names", nargs=-1, required=True, metavar="GROUP…")
@cluster_options
def delete(names: tuple[str, ...], *, cluster: Cluster) -> None:
    """Delete empty groups and their committed offsets."""
    with connect(cluster, CHANGE_MS) as link:
        outcomes = groups.delete(link, names)
    for name in outcomes.done:
        printing.line(f"deleted group {name}")
    outcomes.check()


def _partitions(link: Link, text: str) -> list[TopicPartition]:
    topic, colon, partition = text.partition(":")
    if colon and not partition.isdecimal():
        raise Usage(f"--topic {text!r} is not TOPIC or TOPIC:PARTITION")
    wanted = (int(partition),) if colon else ()
    return positions.partitions_of(link, topic, wanted)
