"""`tautolog user`: add, list and delete the SCRAM users of a Kafka cluster."""

from __future__ import annotations

import sys

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client import lines
from tautolog.client.admin import acls, users
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, connect
from tautolog.protocol import scram


@click.group()
def user() -> None:
    """Add, list and delete users."""


@user.command()
@click.argument("name")
@click.option("--mechanism", type=click.Choice(list(scram.BY_NAME)), help="Allow only this mechanism.  [default: both]")
@click.option(
    "--iterations",
    type=click.IntRange(scram.ITERATIONS[0], scram.ITERATIONS[-1]),
    default=scram.ITERATIONS[0],
    show_default=True,
    help="More iterations make it slower to guess the password from a stolen disk.",
)
@click.option("--disconnect", is_flag=True, help="Close the user's connections now, for example after a leak.")
@cluster_options
def add(name: str, *, cluster: Cluster, mechanism: str | None, iterations: int, disconnect: bool) -> None:
    """Add the user NAME, or replace its password.

    The command prompts for the password. If standard input is not a terminal, the password is read from its first line.

    Tautolog closes the connections that still use a replaced password after an hour. Apache Kafka does not.
    """
    if not name or not name.isprintable():
        raise Usage(f"{name!r} is not a valid user name: use printable characters")
    password = read_password()
    mechanisms = [mechanism] if mechanism else list(scram.BY_NAME)
    with connect(cluster, CHANGE_MS) as link:
        exists = name in users.by_name(link)
        # Afterwards the own password may have changed.
        inherited = [] if exists else users.inherited_acls(cluster, name)
        keeping = users.keeping_connections(cluster) if exists else []
        if disconnect and not exists:
            raise Failed(f"user {name} does not exist on {cluster}: check the name, or leave out --disconnect")
        if disconnect and keeping:
            raise Failed(
                f"--disconnect needs Tautolog 0.15 or newer, and broker {keeping[0]} is not, so nothing has changed; "
                "replace the password without it, and restart the brokers"
            )
        users.set_password(link, name, password, mechanisms, iterations, disconnect=disconnect)
    if exists:
        printing.line(f"changed the password of user {name}")
        printing.line(_fate_of_connections(keeping, disconnect=disconnect))
    elif inherited:
        printing.line(f"added user {name}, who gets the ACLs that name it already:")
        printing.show(acls.COLUMNS, acls.rows(inherited))
    else:
        printing.line(f"added user {name}")


def _fate_of_connections(keeping: list[int], *, disconnect: bool) -> str:
    if disconnect:
        return "the brokers close its connections within seconds"
    if keeping:
        return f"its open connections can stay, because broker {keeping[0]} is not Tautolog 0.15 or newer"
    return "connections that still use the old password end in an hour; to end them now, repeat this with --disconnect"


@user.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_users(*, cluster: Cluster, as_json: bool) -> None:
    """List the users with their mechanisms."""
    with connect(cluster, CHANGE_MS) as link:
        listed = sorted(users.by_name(link).items())
    if as_json:
        printing.show_json([{"name": name, "iterations": found} for name, found in listed])
    else:
        printing.show(("user", "mechanisms"), [(name, sorted(found)) for name, found in listed])


@user.command()
@click.argument("name")
@click.option("--keep-acls", is_flag=True, help="Keep its ACLs, for a certificate or a token with the same name.")
@cluster_options
def delete(name: str, *, cluster: Cluster, keep_acls: bool) -> None:
    """Delete the user NAME and its allow ACLs, and print them.

    Its deny ACLs and quotas remain. Tautolog closes its connections within seconds, but Apache Kafka does not.
    """
    revoked = []
    if keep_acls:
        with connect(cluster, CHANGE_MS) as link:
            users.delete(link, name)
    else:
        revoked = users.delete_with_acls(cluster, name)
    if revoked:
        printing.line(f"deleted user {name} and {printing.count(len(revoked), 'ACL')}:")
        printing.show(acls.COLUMNS, acls.rows(revoked))
    else:
        printing.line(f"deleted user {name}")


def read_password() -> bytes:
    """Read the password. There is no option for it, because all users of a machine can see a command line."""
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)).encode()
    _, password = next(lines.of_data(sys.stdin.buffer, printing.problem), (0, b""))
    if not password:
        raise Usage("the password is empty: write it to standard input, or run the command in a terminal")
    return password
