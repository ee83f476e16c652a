"""Adds the problems that `tautolog cluster health` reports, and the quorum, to a reading of the cluster."""

from __future__ import annotations

from tautolog.client import health
from tautolog.client.errors import Failed
from tautolog.client.link import Link, Unsupported
from tautolog.client.reading import quorum
from tautolog.client.reading.partitions import NOBODY, View
from tautolog.client.reading.totals import Row
from tautolog.core.quorum import standing


def read(link: Link, view: View) -> Row:
    """Return `health` and `quorum`. If the quorum cannot be read, it has only an `error`."""
    problems = [health.for_cluster(problem, link.cluster) for problem in health.problems(link, view)]
    found = [
        {"severity": problem.severity.value, "kind": problem.kind, "text": problem.text, "advice": problem.advice}
        for problem in problems
    ]
    return {"health": found, "quorum": _quorum(link, view)}


def _quorum(link: Link, view: View) -> Row:
    if view.controller == NOBODY:  # the request would only wait for its timeout
        return {"error": "there is no active controller, and only it knows the state of the voters"}
    try:
        found = quorum.read(link, view.running)
    except Unsupported:
        return {"error": "this cluster does not describe a quorum: it uses ZooKeeper, or another protocol"}
    except Failed as error:
        return {"error": error.message}

    def row(member: standing.MemberStanding) -> Row:
        return {
            "node": member.node_id,
            "state": member.state.value,
            "counts": member.follows,
            "lag": member.lag,
            "silent_ms": None if member.fetched_ms < 0 else found.now_ms - member.fetched_ms,
            "directory": member.directory,
            "addresses": [f"{host}:{port}" for _, host, port in member.listeners],
        }

    return {
        "leader": found.leader,
        "spare": max(0, found.spare),
        "voters": list(map(row, found.voters.values())),
        "observers": list(map(row, found.observers.values())),
    }
