"""`tautolog features`: show and change the feature levels of any Kafka cluster (KIP-584)."""

from __future__ import annotations

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client.admin.features import set_levels
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect


@click.command()
@click.argument("changes", nargs=-1, metavar="[NAME=LEVEL]…")
@click.option("--downgrade", is_flag=True, help="Lower the levels. Level 0 disables a feature.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def features(changes: tuple[str, ...], *, cluster: Cluster, downgrade: bool, as_json: bool) -> None:
    """Show the level of each feature, and the levels that a broker supports.

    With NAME=LEVEL, change the level first. Example: tautolog features streams.version=1
    """
    wanted = _levels(changes)
    if downgrade and not wanted:
        raise Usage("--downgrade needs a feature: add NAME=LEVEL")
    with connect(cluster) as link:
        rows = set_levels(link, wanted, downgrade=downgrade)
    printing.show(("feature", "level", "lowest", "highest"), rows, as_json=as_json)


def _levels(changes: tuple[str, ...]) -> dict[str, int]:
    texts = pairs(changes, "feature")
    for name, text in texts.items():
        if not text.isdecimal() or len(text) > 4:
            raise Usage(f"{text!r} is not a level of {name}: run tautolog features to see its levels")
    return {name: int(text) for name, text in texts.items()}
