"""`tautolog cluster confirm-date`: tells a cluster that its date is right, after a jump that no node could confirm."""

from __future__ import annotations

from datetime import datetime

import click

from tautolog.cli import printing
from tautolog.cli.remote import cluster_options
from tautolog.client.admin import dates
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect


@click.command("confirm-date")
@click.argument("today", metavar="YYYY-MM-DD", type=click.DateTime(["%Y-%m-%d"]))
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def confirm_date(today: datetime, *, cluster: Cluster, as_json: bool) -> None:
    """Confirm today's date after a long downtime.

    A broker cannot tell a long downtime from a clock that is wrong. So if its date jumps by over three days and no
    other node confirms that, those days do not count in the age of records, offsets and ids. After this command they
    do, and the brokers delete what has expired. The command fails if the cluster has another date.
    """
    with connect(cluster, CHANGE_MS) as link:
        dates.confirm(link, today.date())
    if as_json:
        printing.show_json({"confirmed": str(today.date())})
    else:
        printing.line(f"confirmed {today.date()}; the next periodic checks delete what has expired by this date")
