"""`tautolog cluster`: show the brokers, the leaders, the in-sync replicas and the lag of the followers of any Kafka cluster.

On a terminal the tables are updated until Ctrl-C. A pipe gets the rows once. The subcommands have their own files.
"""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING, Any, Final

import attrs
import click

from tautolog.cli import printing
from tautolog.cli.operating.adopt_store import adopt_store
from tautolog.cli.operating.broker_configs import config
from tautolog.cli.operating.confirm_date import confirm_date
from tautolog.cli.operating.give_up import give_up
from tautolog.cli.operating.health import health, ok_to_stop
from tautolog.cli.operating.members import remove, voters
from tautolog.cli.operating.moves import balance, drain, moves, replicate
from tautolog.cli.operating.set_aside import set_aside
from tautolog.cli.remote import cluster_options, without_subcommand
from tautolog.client.cluster import Cluster
from tautolog.client.link import Link, Unanswered, connect
from tautolog.client.reading.partitions import Condition, View, look

if TYPE_CHECKING:
    from rich.console import Group, RenderableType

REFRESH_SECONDS: Final = 1.0
ANSWER_MS: Final = 2_000
"""The timeout for each answer. A broker that hangs must not stop the table."""

BROKERS: Final = ("broker", "address", "rack", "state", "leads", "replicas", "in sync", "lag")
PARTITIONS: Final = ("topic", "partition", "leader", "replicas", "in sync", "lag")


@click.group(
    invoke_without_command=True,
    commands=[
        health,
        ok_to_stop,
        balance,
        drain,
        replicate,
        moves,
        remove,
        give_up,
        voters,
        config,
        set_aside,
        adopt_store,
        confirm_date,
    ],
    subcommand_metavar="[COMMAND [ARGS]...]",
)
@without_subcommand
@click.option(
    "--partitions", is_flag=True, help="Print the partitions, not the brokers. On a terminal, both are shown."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def cluster(*, cluster: Cluster, partitions: bool, as_json: bool) -> None:
    """Show the brokers, controller, leaders, in-sync replicas and follower lag.

    The subcommands inspect and change a running cluster.
    """
    with connect(cluster, ANSWER_MS) as link:
        view = look(link)
        if as_json:
            printing.show_json(document(view))
        elif not sys.stdout.isatty():
            if partitions:
                printing.show(PARTITIONS, partition_rows(view))
            else:
                printing.show(BROKERS, broker_rows(view))
        else:
            _follow(link, view)
            return
    if not as_json:
        for gap in view.gaps():
            printing.problem(gap)


def _follow(link: Link, view: View) -> None:
    from rich.live import Live

    try:
        with Live(drawn(view), console=printing.console(), auto_refresh=False) as live:
            while True:
                time.sleep(REFRESH_SECONDS)
                try:
                    live.update(drawn(look(link)), refresh=True)
                except Unanswered as error:
                    live.update(printing.styled(error.message), refresh=True)
    except KeyboardInterrupt:
        return


def broker_rows(view: View) -> list[tuple[object, ...]]:
    """One row for each broker that is registered or has replicas, and for the active controller."""
    return [tuple(node.values()) for node in view.nodes()]


def partition_rows(view: View) -> list[tuple[object, ...]]:
    """One row for each partition. The lag has the form FOLLOWER:RECORDS."""
    return [
        (
            partition.topic,
            partition.index,
            partition.leader if partition.leader >= 0 else "none",
            partition.replicas,
            partition.in_sync,
            [f"{node_id}:{'?' if lag is None else lag}" for node_id, lag in partition.lag.items()],
        )
        for partition in view.partitions
    ]


def document(view: View) -> dict[str, Any]:
    """The JSON document."""
    return {
        "cluster_id": view.cluster_id,
        "controller": view.controller,
        "brokers": view.nodes(),
        "partitions": [
            {
                "topic": partition.topic,
                "partition": partition.index,
                "state": view.condition(partition).value,
                "leader": partition.leader,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "lag": {str(node_id): lag for node_id, lag in partition.lag.items()},
            }
            for partition in view.partitions
        ],
    }


def drawn(view: View) -> Group:
    """Both tables for a terminal. Partitions with a problem come first, internal topics last. The number of rows depends on the terminal."""
    from rich.console import Group

    troubled = {
        partition.topic_partition for partition in view.partitions if view.condition(partition) is not Condition.IN_SYNC
    }
    ordered = sorted(
        view.partitions, key=lambda each: (each.topic_partition not in troubled, each.topic.startswith("__"))
    )
    brokers = printing.table(BROKERS, broker_rows(view))
    room = max(3, printing.console().height - brokers.row_count - 8)
    rows = partition_rows(attrs.evolve(view, partitions=ordered))
    summary = f"cluster {view.cluster_id}: {printing.count(len(rows), 'partition')}, "
    states = view.gaps()
    if unhealthy := sum(not partition.healthy for partition in view.partitions):
        states.insert(0, f"{unhealthy} without all replicas in sync")
    summary += "; ".join(states) or "all replicas in sync"
    parts: list[RenderableType] = [printing.styled(summary), "", brokers, "", printing.table(PARTITIONS, rows[:room])]
    if len(rows) > room:
        parts.append(f"… and {printing.count(len(rows) - room, 'more partition')}")
    return Group(*parts)
