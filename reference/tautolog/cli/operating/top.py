"""`tautolog top`: show the brokers, the busiest topics and clients, and the lag of the groups of any Kafka cluster.

On a terminal the tables are updated until Ctrl-C, also while the cluster is down. A pipe gets the rows once, after one interval.
"""

from __future__ import annotations

import contextlib
import sys
import time
from typing import TYPE_CHECKING, Any, Final

import click

from tautolog.cli import option_types, printing
from tautolog.cli.addresses import parse_address
from tautolog.cli.remote import cluster_options
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.reading.totals import Row, lower_bound
from tautolog.common.text import size

if TYPE_CHECKING:
    from rich.console import Group, RenderableType
    from rich.table import Table

    from tautolog.client.reading.overview import OverviewReader

TABLES: Final = {
    "brokers": ("broker", "address", "state", "leads", "replicas", "in_sync", "bytes", "rate"),
    "topics": ("topic", "partitions", "records", "bytes", "rate"),
    "groups": ("group", "type", "state", "members", "lag", "rate"),
    "clients": ("client", "requests", "bytes_in", "bytes_out", "rate"),
}
TITLES: Final = {
    "in_sync": "in sync",
    "bytes": "size",
    "rate": "records/s",
    "requests": "requests/s",
    "bytes_in": "sends/s",
    "bytes_out": "receives/s",
}
TEXTS: Final = frozenset({"broker", "address", "state", "topic", "group", "type", "client"})
TROUBLED: Final = frozenset({"down", "offline", "unknown", "under-replicated"})

metrics_option = click.option(
    "--metrics",
    metavar="HOST:PORT,…",
    default="",
    callback=lambda _context, _option, text: [parse_address("--metrics", one) for one in text.split(",") if one],
    help="The `serve --metrics` addresses, which provide request and byte counts for all clients. Without them, only "
    "group members are shown.",
)


@click.command()
@click.option(
    "--interval",
    type=option_types.Amount("seconds", 0.1, 3600),
    default=5.0,
    show_default=True,
    help="Seconds between samples.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@metrics_option
@cluster_options
def top(*, cluster: Cluster, interval: float, metrics: list[tuple[str, int]], as_json: bool) -> None:
    """Show the brokers, the busiest topics and clients, and consumer lag.

    On a terminal, the display refreshes until Ctrl-C. In a pipe, the rows are printed once, each prefixed with its type.
    A total with an unknown part is shown as `≥ N` on a terminal, as `-` in a pipe, and as null in JSON.
    """
    from tautolog.client.reading.overview import OverviewReader

    with contextlib.closing(OverviewReader(cluster, metrics)) as reader:
        summary = reader.read().summary
        if sys.stdout.isatty() and not as_json:
            _follow(reader, summary, interval)
            return
        time.sleep(interval)
        summary = _ordered(reader.read().summary)
    if as_json:
        printing.show_json(summary)
        return
    for name, fields in TABLES.items():
        printing.show(fields, ([fields[0], *(_rounded(row[field]) for field in fields)] for row in summary[name]))
    for problem in summary["problems"]:
        printing.problem(problem)


def _follow(reader: OverviewReader, summary: Row, interval: float) -> None:
    from rich.live import Live

    pause = min(1.0, interval)  # the first rates come early
    with (
        contextlib.suppress(KeyboardInterrupt),
        Live(console=printing.console(), auto_refresh=False, screen=True) as live,
    ):
        while True:
            live.update(drawn(summary, live.console.height), refresh=True)
            time.sleep(pause)
            pause = interval
            try:
                summary = reader.read().summary
            except Failed as error:
                summary = summary | {"problems": ["the numbers are out of date", error.message]}


def _ordered(summary: Row) -> Row:
    topics = sorted(summary["topics"], key=lambda row: (-lower_bound(row, "rate"), -lower_bound(row, "bytes")))
    return summary | {"topics": topics, "groups": sorted(summary["groups"], key=lambda row: -lower_bound(row, "lag"))}


def drawn(summary: Row, height: int) -> Group:
    """All tables, in at most `height` lines. Short tables leave their lines to the long ones."""
    from rich.console import Group

    summary = _ordered(summary)
    problems = "; ".join(summary["problems"])
    state = (problems, "bold red") if problems else ("all replicas in sync", "green")
    parts: list[RenderableType] = [printing.styled(f"cluster {summary['cluster_id']}: ", state, no_wrap=True)]
    free, shown = height - 1 - 2 * len(TABLES), {}
    for done, name in enumerate(sorted(TABLES, key=lambda name: len(summary[name]))):
        shown[name] = min(len(summary[name]), max(1, free // (len(TABLES) - done)))
        free -= shown[name]
    for name, fields in TABLES.items():
        parts += "", _table(fields, summary[name], shown[name])
    return Group(*parts)


def _table(fields: tuple[str, ...], rows: list[Row], shown: int) -> Table:
    from rich.table import Table

    table = Table(box=None, pad_edge=False, header_style="bold reverse", expand=True)
    table.add_column(fields[0] + (f" ({shown} of {len(rows)})" if shown < len(rows) else ""), ratio=1, no_wrap=True)
    for field in fields[1:]:
        table.add_column(TITLES.get(field, field), justify="left" if field in TEXTS else "right", no_wrap=True)
    for row in rows[:shown]:
        troubled = str(row.get("state")).lower() in TROUBLED
        table.add_row(*(printing.styled(_cell(field, row)) for field in fields), style="red" if troubled else None)
    return table


def _cell(field: str, row: Row) -> str:
    if row[field] is not None:
        return str(row[field]) if field in TEXTS else _amount(field, row[field])
    if bound := lower_bound(row, field):
        return f"≥ {_amount(field, bound)}"
    return printing.NOTHING


def _amount(field: str, value: float) -> str:
    return size(round(value)) if field.startswith("bytes") else f"{round(value, 1 if value < 10 else None):,}"


def _rounded(value: Any) -> Any:
    return round(value, 1) if isinstance(value, float) else value
