"""The commands that change the members of a cluster: `tautolog cluster voters` and `remove`."""

from __future__ import annotations

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, without_subcommand
from tautolog.client.admin import brokers
from tautolog.client.admin import voters as client_voters
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.common import values
from tautolog.core.quorum.standing import FollowingState
from tautolog.net.addresses import join

node_id_argument = click.argument("node_id", type=click.IntRange(0, 2**31 - 1), metavar="ID")


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@without_subcommand
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def voters(*, cluster: Cluster, as_json: bool) -> None:
    """Show and change the voters of the metadata quorum.

    The columns are: node, role, state, whether its vote counts, lag in records, directory id, and address. An observer replicates the
    metadata but does not vote.
    """
    with connect(cluster) as link:
        found = client_voters.read(link)
    # The controller remembers an observer long after its end.
    observers = [one for one in found.observers.values() if one.state is not FollowingState.SILENT]
    rows = [
        (
            one.node_id,
            role,
            one.state.value,
            role == "voter" and one.follows,
            one.lag,
            one.directory,
            next((join(host, port) for _, host, port in one.listeners), None),
        )
        for role, members in (("voter", list(found.voters.values())), ("observer", observers))
        for one in members
    ]
    printing.show(("node", "role", "state", "counts", "lag", "directory", "address"), rows, as_json=as_json)


@voters.command()
@node_id_argument
@click.option(
    "--address",
    metavar="HOST:PORT",
    help="Address at which the other voters reach the node's controller listener.  [default: from the quorum or the configs]",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def add(node_id: int, *, cluster: Cluster, address: str | None, as_json: bool) -> None:
    """Make the running node ID a voter.

    If the node's disk was replaced, the new disk takes the old disk's place in the voter set.
    """
    wanted = None if address is None else _address(address)
    with connect(cluster) as link, printing.status() as status:
        change = client_voters.add(link, node_id, wanted, status)
    texts = {"added": "is a voter now", "replaced": "votes with its new disk now", "unchanged": "is a voter already"}
    _changed(node_id, change, f"node {node_id} {texts[change]}", as_json=as_json)


@voters.command("remove")
@node_id_argument
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def remove_voter(node_id: int, *, cluster: Cluster, as_json: bool) -> None:
    """Remove the node ID from the voters.

    The command fails if the remaining voters would have no majority.
    """
    with connect(cluster) as link:
        client_voters.remove(link, node_id)
    _changed(node_id, "removed", f"node {node_id} is no longer a voter", as_json=as_json)


@click.command()
@node_id_argument
@click.option("--dry-run", is_flag=True, help="Check whether the broker can be removed, and change nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def remove(node_id: int, *, cluster: Cluster, dry_run: bool, as_json: bool) -> None:
    """Remove the broker ID from the cluster, and from the voters.

    Drain and stop the broker first. A node that is running with process.roles=controller is only removed from the
    brokers, and keeps its vote.
    """
    with connect(cluster) as link:
        removal = brokers.remove(link, node_id, dry_run=dry_run)
    if as_json:
        printing.show_json({"node": node_id, "dry_run": dry_run, **removal._asdict()})
    else:
        lists = " and ".join(f"the {name}s" for name, was in removal._asdict().items() if was)
        printing.line(f"{'would remove' if dry_run else 'removed'} node {node_id} from {lists}")


def _changed(node_id: int, change: str, text: str, *, as_json: bool) -> None:
    if as_json:
        printing.show_json({"node": node_id, "change": change})
    else:
        printing.line(text)


def _address(text: str) -> tuple[str, int]:
    try:
        (address,) = values.brokers(text, "SASL_SSL")  # the name of a listener does not matter here
    except ValueError:
        address = None
    if address is None or not text.endswith(f":{address[1]}"):  # the default port is the one for clients
        raise Usage(f"--address {text!r}: write HOST:PORT")
    return address
