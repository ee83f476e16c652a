"""`tautolog cluster health` and `ok-to-stop`: print the problems that any Kafka cluster has or would have, and what to do about each."""

from __future__ import annotations

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED
from tautolog.cli.remote import cluster_options
from tautolog.client import health as client_health
from tautolog.client.admin import stopping
from tautolog.client.cluster import Cluster
from tautolog.client.health import HealthProblem, Severity


@click.command()
@click.option(
    "--wait",
    "seconds",
    metavar="SECONDS",
    type=option_types.Amount("seconds", 0),
    default=0,
    help="Wait up to this long for the cluster to become healthy.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def health(*, cluster: Cluster, seconds: float, as_json: bool) -> int:
    """List the cluster's problems and how to fix them.

    The exit code is 0 only if there is a controller, every broker is running, every voter's vote counts, no broker reports an error,
    and every partition has a leader and all replicas in sync. The exit code is 2 if the user lacks permission for some
    of the checks, or while replicas are compared after a recovery. Warnings do not affect the exit code.
    """
    with printing.status() as status:
        found = client_health.wait(cluster, seconds, lambda earlier: status(f"waiting: {earlier[0].text}"))
    return _show(cluster, found, "healthy", "the cluster is healthy", as_json=as_json)


@click.command("ok-to-stop")
@click.argument("ids", nargs=-1, required=True, type=click.IntRange(0, 2**31 - 1), metavar="ID…")
@click.option(
    "--wait",
    "seconds",
    metavar="SECONDS",
    type=option_types.Amount("seconds", 0),
    default=0,
    help="Wait up to this long for replicas or voters that can still catch up.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def ok_to_stop(ids: tuple[int, ...], *, cluster: Cluster, seconds: float, as_json: bool) -> int:
    """Check whether it is safe to stop these nodes together.

    The exit code is 0 only if no partition would go offline, the voters would keep their majority, no writes would fail
    merely because a replica has not caught up yet, no node reports an unusable or expired certificate, and these
    nodes have all files that their next start needs, and can load their TLS files.
    The exit code is 2 if the user lacks permission for some of the checks.
    """
    with printing.status() as status:
        found = stopping.wait(cluster, ids, seconds, lambda earlier: status(f"waiting: {earlier[0].text}"))
    nodes = f"{'nodes' if len(ids) > 1 else 'node'} {client_health.ids(ids)}"
    return _show(cluster, found, "ok", f"{nodes} can stop now", as_json=as_json)


def _show(cluster: Cluster, found: list[HealthProblem], key: str, if_healthy: str, *, as_json: bool) -> int:
    found = [client_health.for_cluster(problem, cluster) for problem in found]
    healthy = client_health.is_healthy(found)
    if as_json:
        printing.show_json({key: healthy, "problems": [_document(problem) for problem in found]})
    else:
        for problem in found:
            printing.line(f"{problem.severity}: {problem.text} [{problem.kind}]")
            printing.line(f"  {problem.advice}")
        if healthy:
            printing.line(if_healthy)
    return DONE if healthy else VIOLATED if found[0].severity is Severity.ERROR else UNKNOWN


def _document(problem: HealthProblem) -> dict[str, object]:
    return {
        "severity": problem.severity.value,
        "kind": problem.kind,
        "text": problem.text,
        "advice": problem.advice,
        "nodes": list(problem.nodes),
        "partitions": [{"topic": topic, "partition": index} for topic, index in problem.partitions],
    }
