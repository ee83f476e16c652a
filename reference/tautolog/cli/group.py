"""`tautolog group`: list, describe, reset and delete the groups of a Kafka cluster."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client import positions
from tautolog.client.cluster import TIMEOUT_SECONDS, Cluster, is_temporary, with_retries
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.client.reading import groups, partitions
from tautolog.core.errors import ErrorCode
from tautolog.core.messages import alter_share_group_offsets as share

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, TopicPartition

ALTER_SHARE_OFFSETS: Final = 91, 0, 0


@click.group()
def group() -> None:
    """List, describe, reset and delete groups: classic, consumer, share and streams groups."""


@group.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(*, cluster: Cluster, as_json: bool) -> None:
    """List groups: name, state, type, protocol."""
    with cluster.admin() as admin:
        listed = _listed(admin)
    keys = ("group", "state", "type", "protocol")
    rows = [(name, e.get("group_state"), e.get("group_type"), e.get("protocol_type")) for name, e in listed.items()]
    if as_json:
        printing.show_json([dict(zip(keys, row, strict=True)) for row in rows])
    else:
        printing.show(keys, rows)
        if not rows:
            printing.say(f"no groups on {cluster}")


@group.command()
@click.argument("names", nargs=-1, required=True, metavar="GROUP…")
@click.option("--members", "with_members", is_flag=True, help="Show the members and their partitions instead.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def describe(names: tuple[str, ...], *, cluster: Cluster, with_members: bool, as_json: bool) -> None:
    """Show the committed offset, end and lag of each partition.

    With --members, show the members and their partitions instead.
    """
    with connect(cluster, CHANGE_MS) as link:
        documents = [_describe(link, name) for name in names]
    if as_json:
        printing.show_json(documents)
        return
    for document in documents:
        name, state = document["group"], document["state"]
        title = f"{name}  {state}, {printing.count(len(document['members']), 'member')}"
        if with_members:
            keys: tuple[str, ...] = ("member", "client", "host", "partitions")
            rows = [(name, *(member[key] for key in keys)) for member in document["members"]]
        else:
            keys = ("topic", "partition", "committed", "end", "lag", "member")
            rows = [(name, *(partition[key] for key in keys)) for partition in document["partitions"]]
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
    help="New position: earliest, latest, an offset, -N for N records before the end, or a time.",
)
@click.option("--dry-run", is_flag=True, help="Print the change without making it.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def reset(name: str, *, cluster: Cluster, topics: tuple[str, ...], target: str, dry_run: bool, as_json: bool) -> None:
    """Change the committed offsets of a group that has no members. For a share group, change its start offsets."""
    position = positions.parse(target, "--to")
    with cluster.admin() as admin, connect(cluster, CHANGE_MS) as link:
        partitions = [partition for text in topics for partition in _partitions(admin, cluster, text)]
        found = _read_empty(link, name)
        starts, ends = positions.bounds(admin, partitions)
        offsets = positions.resolve(admin, position, starts, ends)
        if not dry_run and found is not None and found.type == "share":
            _set_start_offsets(link, found, offsets)
        elif not dry_run:
            _commit(admin, cluster, name, offsets)
    before = {} if found is None else found.offsets
    rows = [
        (partition.topic, partition.partition, before.get(partition), offsets[partition]) for partition in partitions
    ]
    keys = ("topic", "partition", "before", "after")
    if as_json:
        changes = [dict(zip(keys, row, strict=True)) for row in rows]
        printing.show_json({"group": name, "dry_run": dry_run, "offsets": changes})
    else:
        printing.show(
            keys, rows, title=f"{name}  dry run, nothing was changed" if dry_run else f"{name}  offsets were reset"
        )


@group.command()
@click.argument("names", nargs=-1, required=True, metavar="GROUP…")
@cluster_options
def delete(names: tuple[str, ...], *, cluster: Cluster) -> None:
    """Delete groups without members, and their committed offsets."""
    with cluster.admin() as admin:
        from kafka import errors

        results = with_retries(lambda: admin.delete_groups(list(names)))
    failures = []
    for name in names:
        result = results.get(name, "OK")
        if result == "OK":
            printing.line(f"deleted group {name}")
        else:
            code = getattr(getattr(errors, result, None), "errno", int(ErrorCode.UNKNOWN_SERVER_ERROR))
            failures.append(cluster.refusal(f"group {name}", code, None))
    if failures:
        raise Failed("; ".join(failures))


def _listed(admin: KafkaAdminClient) -> dict[str, dict[str, Any]]:
    found = with_retries(admin.list_groups)
    return {entry["group_id"]: entry for entry in sorted(found, key=lambda entry: str(entry["group_id"]))}


def _read(link: Link, name: str) -> groups.Group | None:
    """Return a group with its members and offsets, or None if it does not exist."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        listed, error = groups.listed(link, [broker.node_id for broker in link.metadata([]).brokers])
        found = next((groups.read(link, one) for one in listed if one.name == name), None)
        error = error if found is None else found.error
        if not error:
            return found
        if not is_temporary(error) or time.monotonic() > deadline:
            raise Failed(link.cluster.refusal(f"group {name}", error, None))
        threading.Event().wait(0.1)


def _describe(link: Link, name: str) -> dict[str, Any]:
    found = _read(link, name)
    if found is None:
        raise Failed(link.cluster.refusal(f"group {name}", ErrorCode.GROUP_ID_NOT_FOUND, None))
    leaders = partitions.leaders(link.metadata(sorted({topic for topic, _ in found.offsets})))
    return found.document(partitions.offsets(link, leaders, partitions.LATEST))


def _partitions(admin: KafkaAdminClient, cluster: Cluster, text: str) -> list[TopicPartition]:
    from kafka import TopicPartition

    topic, colon, partition = text.partition(":")
    if colon and not partition.isdecimal():
        raise Usage(f"--topic {text!r} is not TOPIC or TOPIC:PARTITION")
    wanted = (int(partition),) if colon else ()
    return [TopicPartition(topic, index) for index in positions.partitions_of(admin, cluster, topic, wanted)]


def _read_empty(link: Link, name: str) -> groups.Group | None:
    """Like `_read`, but fail if the group has members."""
    found = _read(link, name)
    if found is not None and (found.members or found.state.lower() not in {"empty", "dead"}):
        number = printing.count(len(found.members), "active member") if found.members else "active members"
        raise Failed(f"group {name} on {link.cluster} has {number}: stop them before you reset its offsets")
    return found


def _commit(admin: KafkaAdminClient, cluster: Cluster, name: str, offsets: dict[TopicPartition, int]) -> None:
    from kafka import OffsetAndMetadata

    entries = {partition: OffsetAndMetadata(offset, "", None) for partition, offset in offsets.items()}
    for partition, error in with_retries(lambda: admin.alter_group_offsets(name, entries)).items():
        if error.errno:
            raise Failed(cluster.refusal(f"offset of {partition.topic}:{partition.partition}", error.errno, None))


def _set_start_offsets(link: Link, found: groups.Group, offsets: dict[TopicPartition, int]) -> None:
    topics: dict[str, list[share.AlterShareGroupOffsetsRequestPartition]] = {}
    for (topic, index), offset in offsets.items():
        topics.setdefault(topic, []).append(share.AlterShareGroupOffsetsRequestPartition(index, offset))
    wanted = [share.AlterShareGroupOffsetsRequestTopic(*item) for item in topics.items()]
    answer = link.ask(found.coordinator, ALTER_SHARE_OFFSETS, share.AlterShareGroupOffsetsRequest(found.name, wanted))
    for result in (answer, *(part for topic in answer.responses for part in topic.partitions)):
        if result.error_code:
            raise Failed(link.cluster.refusal(f"group {found.name}", result.error_code, result.error_message))
