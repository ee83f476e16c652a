"""`tautolog user`: add, list and delete the SCRAM users of a Kafka cluster."""

from __future__ import annotations

import hashlib
import secrets
import sys
from typing import Any

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, FIRST, Link, connect
from tautolog.core.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from tautolog.core.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from tautolog.core.security import scram

DESCRIBE_USERS, ALTER_USERS = (50, 0, 0), (51, 0, 0)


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
@cluster_options
def add(name: str, *, cluster: Cluster, mechanism: str | None, iterations: int) -> None:
    """Add the user NAME, or replace its password.

    The command asks for the password. If standard input is no terminal, its first line is the password.
    """
    if not name or not name.isprintable():
        raise Usage(f"{name!r} is no name for a user: use printable characters")
    password = _password()
    with connect(cluster, CHANGE_MS) as link:
        before = _users(link).get(name, {})
        wanted = [mechanism] if mechanism else list(scram.BY_NAME)
        for one in wanted:
            number, digest = scram.BY_NAME[one]
            salt = secrets.token_bytes(32)
            salted = hashlib.pbkdf2_hmac(digest, password, salt, iterations)
            _change(link, name, upsertions=[ScramCredentialUpsertion(name, number, iterations, salt, salted)])
        _remove(link, name, [one for one in before if one not in wanted])  # the old password
    printing.line(f"changed the password of user {name}" if before else f"added user {name}")


@user.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_users(*, cluster: Cluster, as_json: bool) -> None:
    """List the users with their mechanisms."""
    with connect(cluster, CHANGE_MS) as link:
        users = sorted(_users(link).items())
    if as_json:
        printing.show_json([{"name": name, "iterations": found} for name, found in users])
    else:
        printing.show(("user", "mechanisms"), [(name, sorted(found)) for name, found in users])


@user.command()
@click.argument("name")
@cluster_options
def delete(name: str, *, cluster: Cluster) -> None:
    """Delete the user NAME. Its open connections last until their logins expire."""
    with connect(cluster, CHANGE_MS) as link:
        mechanisms = _users(link).get(name)
        if not mechanisms:
            raise Failed(f"user {name} does not exist on {cluster}")
        _remove(link, name, list(mechanisms))
    printing.line(f"deleted user {name}")


def _password() -> bytes:
    """Read the password. There is no option for it, because all users of a machine can see a command line."""
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)).encode()
    password = sys.stdin.buffer.readline().rstrip(b"\r\n")
    if not password:
        raise Usage("the password is empty: write it to standard input, or run the command in a terminal")
    return password


def _users(link: Link) -> dict[str, dict[str, int]]:
    """Return the iterations of each mechanism of each user."""
    answer = link.ask(
        FIRST, DESCRIBE_USERS, DescribeUserScramCredentialsRequest([])
    )  # Kafka does not answer a refused None
    link.cluster.check("the list of users", answer)
    names = {mechanism.number: name for name, mechanism in scram.BY_NAME.items()}
    return {
        found.user: {names[one.mechanism]: one.iterations for one in found.credential_infos if one.mechanism in names}
        for found in answer.results
    }


def _remove(link: Link, name: str, mechanisms: list[str]) -> None:
    for one in mechanisms:
        _change(link, name, deletions=[ScramCredentialDeletion(name, scram.BY_NAME[one].number)])


def _change(link: Link, name: str, **change: Any) -> None:
    """Send one change, because Kafka refuses two changes of a user in one request.

    All changes use the first connection. After a change of the own password, a new one would be refused.
    """
    answer = link.ask(FIRST, ALTER_USERS, AlterUserScramCredentialsRequest(**change))
    link.cluster.check(f"user {name}", *answer.results)
