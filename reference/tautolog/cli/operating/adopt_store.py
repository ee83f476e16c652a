"""`tautolog cluster adopt-store`: lets a cluster take over an object store that it treats as read-only."""

from __future__ import annotations

import click

from tautolog.cli import printing
from tautolog.cli.remote import cluster_options
from tautolog.client.admin import store_claim
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect


@click.command("adopt-store")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def adopt_store(*, cluster: Cluster, as_json: bool) -> None:
    """Take ownership of the object store for tiered topics.

    A cluster treats the store as read-only if another cluster has claimed it, or if the cluster runs on copied data directories. After
    this command, uploads resume, and retention and deletions remove objects again. Any other cluster with the same origin loses the
    store. If you still need that other cluster, first give this cluster its own copy of the store.
    """
    with connect(cluster) as link:
        adopted = store_claim.adopt(link)
    if as_json:
        printing.show_json({"adopted": adopted})
    else:
        printing.line(
            "this cluster has adopted its object store"
            if adopted
            else "the object store is not read-only; nothing was changed"
        )
