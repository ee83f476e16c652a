"""`tautolog user`: add, list and delete the SCRAM users of a Kafka cluster."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import Cluster, Failed, cluster_options
from tautolog.core.security import scram

if TYPE_CHECKING:
    from kafka import KafkaAdminClient


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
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
    with cluster.admin() as admin:
        from kafka.admin import UserScramCredentialDeletion, UserScramCredentialUpsertion

        before = _users(admin).get(name, {})
        wanted = [mechanism] if mechanism else list(scram.BY_NAME)
        changes = [UserScramCredentialUpsertion(name, one, password, iterations) for one in wanted]
        changes += [UserScramCredentialDeletion(name, one) for one in before if one not in wanted]  # the old password
        _change(admin, cluster, changes)
    printing.line(f"changed the password of user {name}" if before else f"added user {name}")


@user.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def list_users(*, cluster: Cluster, as_json: bool) -> None:
    """List the users with their mechanisms."""
    with cluster.admin() as admin:
        users = sorted(_users(admin).items())
    if as_json:
        printing.show_json([{"name": name, "iterations": found} for name, found in users])
    else:
        printing.show(("user", "mechanisms"), [(name, sorted(found)) for name, found in users])


@user.command()
@click.argument("name")
@cluster_options
def delete(name: str, *, cluster: Cluster) -> None:
    """Delete the user NAME. Its open connections last until their logins expire."""
    with cluster.admin() as admin:
        from kafka.admin import UserScramCredentialDeletion

        mechanisms = _users(admin).get(name)
        if not mechanisms:
            raise Failed(f"user {name} does not exist on {cluster}")
        _change(admin, cluster, [UserScramCredentialDeletion(name, one) for one in mechanisms])
    printing.line(f"deleted user {name}")


def _password() -> bytes:
    """Read the password. There is no option for it, because all users of a machine can see a command line."""
    if sys.stdin.isatty():
        return str(click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)).encode()
    password = sys.stdin.buffer.readline().rstrip(b"\r\n")
    if not password:
        raise Usage("the password is empty: write it to standard input, or run the command in a terminal")
    return password


def _users(admin: KafkaAdminClient) -> dict[str, dict[str, int]]:
    """Return the iterations of each mechanism of each user."""
    return {
        name: {one["mechanism"].name.replace("_", "-"): one["iterations"] for one in found["credential_infos"]}
        for name, found in admin.describe_user_scram_credentials([]).items()  # Kafka does not answer a refused None
    }


def _change(admin: KafkaAdminClient, cluster: Cluster, changes: list[Any]) -> None:
    """Send one request for each change, because Kafka refuses two changes of a user in one request.

    The public method of kafka-python reports success for an error without a message, so this function reads the error codes.
    """
    from kafka.protocol.admin import AlterUserScramCredentialsRequest

    manager = admin._manager  # noqa: SLF001  # see above
    node_id = manager.least_loaded_node()  # after a change of the own password, a new connection would be refused

    async def send(request: Any) -> Any:
        return await manager.send(request, node_id=node_id)

    for one in changes:
        place = (one.user, int(one.mechanism))
        upsertions = [(*place, one.iterations, one.salt, one.salted_password)] if hasattr(one, "salt") else []
        request = AlterUserScramCredentialsRequest(deletions=[] if upsertions else [place], upsertions=upsertions)
        for result in manager.run(send, request).results:
            if result.error_code:
                raise Failed(cluster.refusal(f"user {one.user}", result.error_code, result.error_message))
