"""`tautolog cluster config`: show and change the configs of the running brokers of any Kafka cluster."""

from __future__ import annotations

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client.admin import broker_configs
from tautolog.client.admin.configs import Appended
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect


@click.command()
@click.argument("arguments", nargs=-1, metavar="[NAME[=VALUE]]…")
@click.option(
    "--broker", "node_id", metavar="ID", type=click.IntRange(0, 2**31 - 1), help="Only this broker.  [default: all]"
)
@click.option("--delete", "dropped", metavar="NAME", multiple=True, help="Remove a dynamic override. Repeatable.")
@click.option("--all", "defaults", is_flag=True, help="Also show configs that are at their default value.")
@click.option("--force", is_flag=True, help="Set a config that the brokers do not list, such as a plugin's.")
@click.option("--dry-run", is_flag=True, help="Validate the change on the cluster without applying it.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def config(
    arguments: tuple[str, ...],
    *,
    cluster: Cluster,
    node_id: int | None,
    dropped: tuple[str, ...],
    defaults: bool,
    force: bool,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Show and change the configs of running brokers.

    Each row shows the broker, the config, its value, its source, and whether it can change without a restart. The order of precedence
    is: broker, cluster, file, default.

    NAME=VALUE changes a config for the cluster, or with --broker for one broker. Changes persist across restarts. NAME+=VALUE adds
    entries to a list.
    """
    names = [one for one in arguments if "=" not in one]
    given = pairs(tuple(one for one in arguments if "=" in one), "config")
    values = {name.removesuffix("+"): Appended(text) if name.endswith("+") else text for name, text in given.items()}
    if not values and not dropped:
        if force or dry_run:
            raise Usage("--force and --dry-run need a change: give NAME=VALUE or --delete")
        with connect(cluster) as link:
            found = broker_configs.listed(link, node_id, names, defaults=defaults)
        rows = [(broker, name, one.value, one.source, not one.read_only) for broker, name, one in found]
        printing.show(("broker", "config", "value", "source", "dynamic"), rows, as_json=as_json)
        return
    if names or defaults:
        raise Usage(
            f"{names[0] if names else '--all'} only shows configs and cannot be combined with a change; to set a config, write NAME=VALUE"
        )
    for name in values.keys() & dropped:
        raise Usage(f"{name} is both set and deleted")
    with connect(cluster, CHANGE_MS) as link:
        broker_configs.change(link, node_id, values | dict.fromkeys(dropped), check_names=not force, dry_run=dry_run)
    if as_json:  # without the values, which can be passwords
        printing.show_json({"broker": node_id, "dry_run": dry_run, "set": list(values), "deleted": list(dropped)})
    else:
        place = "the cluster" if node_id is None else f"broker {node_id}"
        printing.line(f"{'would change' if dry_run else 'changed'} {', '.join([*values, *dropped])} for {place}")
