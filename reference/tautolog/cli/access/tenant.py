"""`tautolog tenant`: give each team its own user, names and quotas in any Kafka cluster with ACLs."""

from __future__ import annotations

import click

from tautolog.cli import printing
from tautolog.cli.access.quota import quota_values, shown
from tautolog.cli.access.user import read_password
from tautolog.cli.remote import cluster_options
from tautolog.client.admin import tenants
from tautolog.client.admin.tenants import Tenant
from tautolog.client.cluster import Cluster


@click.group()
def tenant() -> None:
    """Add, list and delete tenants: users with their own prefix and quotas."""


@tenant.command(epilog=f"A new tenant has {', '.join(f'{name}={value}' for name, value in tenants.QUOTAS.items())}.")
@click.argument("name")
@click.option(
    "--prefix", help="Prefix of the tenant's topics, groups and transactional ids.  [default: NAME and a dot]"
)
@click.option("--quota", "quotas", metavar="NAME=VALUE", multiple=True, help="Set a quota. Repeatable.")
@click.option(
    "--no-password",
    is_flag=True,
    help="Do not set a password, for a user who already has one or who uses a certificate or token.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def add(
    name: str, *, cluster: Cluster, prefix: str | None, quotas: tuple[str, ...], no_password: bool, as_json: bool
) -> None:
    """Add the tenant NAME, or change its password and quotas.

    The tenant has full access to the topics, groups and transactional ids that start with its prefix, and cannot see any others. The
    command prompts for the password. If standard input is not a terminal, the password is read from its first line.

    Tautolog closes the connections that still use a replaced password after an hour; `tautolog user add --disconnect`
    closes them now.
    """
    wanted = quota_values(quotas, "--quota")
    added, existed = tenants.add(cluster, name, prefix, wanted, None if no_password else read_password())
    if as_json:
        printing.show_json(_document(added))
    else:
        printing.line(f"{'changed' if existed else 'added'} tenant {name} with the prefix {added.prefix}")
        printing.line(f"its quotas: {' '.join(_quotas(added)) or 'none'}")


@tenant.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_(*, cluster: Cluster, as_json: bool) -> None:
    """List tenants: name, prefix, number of topics, quotas."""
    found = tenants.listed(cluster)
    if as_json:
        printing.show_json([_document(one) for one in found])
    else:
        rows = [(one.name, one.prefix, len(one.topics), _quotas(one)) for one in found]
        printing.show(("tenant", "prefix", "topics", "quotas"), rows)


@tenant.command()
@click.argument("name")
@click.option("--dry-run", is_flag=True, help="Print what it would delete, and change nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def delete(name: str, *, cluster: Cluster, dry_run: bool, as_json: bool) -> None:
    """Delete the user, the ACLs and the quotas of the tenant NAME. Its topics and groups are kept."""
    deleted = tenants.delete(cluster, name, dry_run=dry_run)
    if as_json:
        printing.show_json(_document(deleted) | {"dry_run": dry_run})
    elif dry_run:
        found = printing.count(len(tenants.permissions(cluster, name)), "ACL")
        printing.line(
            f"would delete tenant {name}: its user, {found} and {printing.count(len(deleted.quotas), 'quota')}"
        )
        printing.line(f"{printing.count(len(deleted.topics), 'topic')} with the prefix {deleted.prefix} would stay")
    else:
        printing.line(f"deleted tenant {name}")
        if deleted.topics:
            advice = f"to delete its records too, run: tautolog topic delete {' '.join(deleted.topics)}"
            printing.line(cluster.advise(advice))


def _quotas(one: Tenant) -> list[str]:
    return [f"{name}={shown(value)}" for name, value in one.quotas.items()]


def _document(one: Tenant) -> dict[str, object]:
    quotas = {name: shown(value) for name, value in one.quotas.items()}
    return {"tenant": one.name, "prefix": one.prefix, "quotas": quotas, "topics": one.topics}
