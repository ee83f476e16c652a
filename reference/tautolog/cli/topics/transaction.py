"""`tautolog transaction`: list, describe and abort the transactions of any Kafka cluster."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client.admin import transactions
from tautolog.client.admin.transactions import DescribedTransaction, OpenInPartition
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect

COLUMNS: Final = "id", "state", "open seconds", "timeout ms", "producer id", "epoch", "coordinator", "partitions"


@click.group()
def transaction() -> None:
    """List, describe and abort transactions."""


@transaction.command("list")
@click.option("--all", "everything", is_flag=True, help="Also list the transactional ids without an open transaction.")
@click.option(
    "--hanging", is_flag=True, help="List transactions that are open in a partition but unknown to any coordinator."
)
@click.option("--topic", "topics", metavar="NAME", multiple=True, help="Only transactions in this topic. Repeatable.")
@click.option(
    "--older-than",
    "seconds",
    metavar="SECONDS",
    type=option_types.Amount("seconds", 0),
    default=0,
    help="Only transactions at least this old. With --hanging, the age is measured from the last record.  [default: 0; with --hanging 15m]",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(
    *, cluster: Cluster, everything: bool, hanging: bool, topics: tuple[str, ...], seconds: float, as_json: bool
) -> None:
    """List the open transactions.

    The columns are: transactional id, state, seconds since its start, timeout, producer id, epoch, coordinator, partitions. With
    --hanging they are: topic, partition, first offset, producer id, epoch, seconds since its last record.
    """
    if everything and (hanging or topics or seconds):
        raise Usage("--hanging, --topic and --older-than filter only open transactions: leave out --all")
    if hanging and click.get_current_context().get_parameter_source("seconds") is ParameterSource.DEFAULT:
        seconds = 900  # the longest timeout that a broker allows by default
    with connect(cluster) as link:
        if hanging:
            _show_hanging(transactions.hanging(link, topics or None, 1000 * seconds), as_json=as_json)
            return
        found = transactions.listed(link, only_open=not everything)
    found = [one for one in found if not topics or any(topic in topics for topic, _ in one.partitions)]
    found = [one for one in found if (_seconds_since(one.started_ms) or 0) >= seconds]
    if found or as_json:
        _show(found, as_json=as_json)
    else:
        printing.say(f"no such transaction on {cluster}")


@transaction.command()
@click.argument("names", nargs=-1, required=True, metavar="ID…")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def describe(names: tuple[str, ...], *, cluster: Cluster, as_json: bool) -> None:
    """Show the current or last transaction of each ID.

    The columns are the same as for `transaction list`.
    """
    with connect(cluster) as link:
        _show([transactions.describe(link, name) for name in names], as_json=as_json)


@transaction.command()
@click.argument("name", required=False, metavar="[ID]")
@click.option("--topic", metavar="NAME", help="The topic of a hanging transaction.")
@click.option("--partition", type=click.IntRange(0), help="The partition of a hanging transaction.")
@click.option("--offset", type=click.IntRange(0), help="The first offset of a hanging transaction.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def abort(
    name: str | None, *, cluster: Cluster, topic: str | None, partition: int | None, offset: int | None, as_json: bool
) -> None:
    """Abort an open transaction, and fence its producer.

    ID is the transactional id. A running producer may still commit just before the abort. A hanging transaction has no id, so specify
    its topic, partition and offset.
    """
    if name is not None and (topic, partition, offset) == (None, None, None):
        with connect(cluster, CHANGE_MS) as link:
            found = transactions.abort(link, name)
        document = _document(found)
        text = f"the transaction of {name} in {printing.count(len(found.partitions), 'partition')}"
    elif name is None and topic is not None and partition is not None and offset is not None:
        with connect(cluster, CHANGE_MS) as link:
            document = _hanging_document(transactions.abort_hanging(link, topic, partition, offset))
        text = f"the hanging transaction at offset {offset} of {topic}:{partition}"
    else:
        raise Usage("give a transactional id, or else --topic, --partition and --offset")
    if as_json:
        printing.show_json({"aborted": document})
    else:
        printing.line(f"aborted {text}")


def _seconds_since(time_ms: int | None) -> int | None:
    return None if time_ms is None or time_ms < 0 else max(0, int(time.time() - time_ms / 1000))


def _document(one: DescribedTransaction) -> dict[str, object]:
    return {
        "transactional_id": one.transactional_id,
        "state": one.state,
        "open_seconds": _seconds_since(one.started_ms),
        "timeout_ms": one.timeout_ms,
        "producer_id": one.producer_id,
        "producer_epoch": one.producer_epoch,
        "coordinator": one.coordinator,
        "partitions": [{"topic": topic, "partition": index} for topic, index in one.partitions],
    }


def _show(found: Sequence[DescribedTransaction], *, as_json: bool) -> None:
    if as_json:
        printing.show_json([_document(one) for one in found])
    else:
        rows = (_document(one) | {"partitions": [f"{at[0]}:{at[1]}" for at in one.partitions]} for one in found)
        printing.show(COLUMNS, [list(row.values()) for row in rows])


def _hanging_document(one: OpenInPartition) -> dict[str, object]:
    names = "topic", "partition", "offset", "producer_id", "producer_epoch"
    return {name: getattr(one, name) for name in names} | {"idle_seconds": _seconds_since(one.last_timestamp_ms)}


def _show_hanging(found: Sequence[OpenInPartition], *, as_json: bool) -> None:
    documents = [_hanging_document(one) for one in found]
    if as_json:
        printing.show_json(documents)
    elif found:
        printing.show([key.replace("_", " ") for key in documents[0]], [list(one.values()) for one in documents])
    else:
        printing.say("no hanging transaction of this age")
