"""Says whether brokers can stop now, without a partition that goes offline or a quorum that loses its majority.

The answer is for one moment, and reserves nothing: two operators who ask about two brokers can both get a yes. It works with any Kafka.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import attrs

from tautolog.client import health
from tautolog.client.admin import configs, visibility
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.health import HealthProblem, Severity
from tautolog.client.link import Link, Unanswered, Unsupported, connect
from tautolog.client.reading import own_problems, partitions, quorum
from tautolog.client.reading.partitions import NOBODY, PartitionState
from tautolog.common.text import count
from tautolog.core.metadata.acls import ResourceType
from tautolog.core.quorum.standing import QuorumStanding, majority
from tautolog.core.runtime.problems import FILE_MISSING, NOT_LOADED, OF_CERTIFICATES

LASTING = frozenset({"only-replicas", "too-few-voters", "not-checked"})
"""The kinds of problems that do not end by themselves, so that waiting for their end is useless."""


def objections(link: Link, leaving: Collection[int]) -> list[HealthProblem]:
    """Return what speaks against a stop of all these nodes, the worst first. With only warnings, they can stop."""
    view = partitions.look(link)
    known = set(view.brokers).union(*(one.replicas for one in view.partitions))
    reports = own_problems.read(link, view)
    found = [*of_certificates(reports, leaving), *of_missing_files(reports, leaving)]
    try:
        if view.controller == NOBODY:
            raise Unanswered("no controller")  # noqa: TRY301  # the same as a controller that ends meanwhile
        with suppress(Unsupported):  # a Kafka with ZooKeeper has no voters
            members = quorum.read(link, view.running)
            known.update(members.voters, members.observers)
            found += of_quorum(members, leaving)
        for node_id in sorted(set(leaving) - known):
            raise InvalidInput(f"the cluster has no node {node_id}")
    except Unanswered:
        found.append(health.NO_CONTROLLER)
    except Failed as error:
        advice = "connect as a user with Describe permission on the cluster"
        found.append(HealthProblem(Severity.UNKNOWN, "not-checked", f"the voters were not checked: {error}", advice))
    if hidden := visibility.hidden(link, ResourceType.TOPIC):
        advice = "connect as a user with Describe permission on all topics"
        found.append(
            HealthProblem(Severity.UNKNOWN, "not-checked", f"some partitions were not checked: {hidden}", advice)
        )
    affected = [one for one in view.partitions if not set(leaving).isdisjoint(one.in_sync)]
    topics = sorted({one.topic for one in affected})
    minimums = configs.min_insync_replicas(link, topics)
    if topics and not minimums:
        text, advice = f"{configs.MIN_INSYNC} was not checked", "connect as a user with DescribeConfigs permission"
        found.append(HealthProblem(Severity.UNKNOWN, "not-checked", text, advice))
    found += of_partitions(affected, leaving, set(view.running) - link.silent, minimums)
    return sorted(found, key=lambda problem: list(Severity).index(problem.severity))


def of_certificates(reports: Iterable[own_problems.Reported], leaving: Collection[int]) -> Iterator[HealthProblem]:
    """Open connections hide a refused certificate, but the election after a stop and the next start need new ones."""
    for report in reports:
        if report.kind == NOT_LOADED and any(map(report.concerns, leaving)):  # this node would not start again
            yield from health.of_reported([report._replace(severity=Severity.ERROR)])
        elif report.kind in OF_CERTIFICATES:
            yield from health.of_reported([report])


def of_missing_files(reports: Iterable[own_problems.Reported], leaving: Collection[int]) -> Iterator[HealthProblem]:
    """A stop would close the last copy of a file that somebody has removed."""
    for report in reports:
        if report.kind == FILE_MISSING and any(map(report.concerns, leaving)):
            yield from health.of_reported([report])


def of_quorum(found: QuorumStanding, leaving: Collection[int]) -> Iterator[HealthProblem]:
    """The loss of the majority. A voter that does not count now can always stop."""
    counting = {node_id for node_id, voter in found.voters.items() if voter.follows}
    left, needed = counting.difference(leaving), majority(len(found.voters))
    if left != counting and len(left) < needed:
        text = f"only {len(left)} of {count(len(found.voters), 'voter')} would be able to vote, so there would be no controller"
        if len(found.voters.keys() - leaving) < needed:
            advice = "stop fewer nodes, or first add voters: tautolog cluster voters add ID"
            yield HealthProblem(Severity.ERROR, "too-few-voters", text, advice, tuple(sorted(counting - left)))
        else:
            awaited = tuple(sorted(found.voters.keys() - counting - set(leaving)))
            advice = f"wait until these voters are running and have caught up: {health.ids(awaited)}"
            yield HealthProblem(Severity.ERROR, "lost-majority", text, advice, awaited)


def of_partitions(
    found: Sequence[PartitionState], leaving: Collection[int], running: Collection[int], minimums: Mapping[str, int]
) -> Iterator[HealthProblem]:
    """The partitions that would go offline or refuse writes. A topic that needs all its replicas for a write gives only a warning."""
    groups: dict[str, list[PartitionState]] = {}
    for one in found:
        staying = set(one.replicas).difference(leaving)
        left = staying.intersection(one.in_sync, running)
        least = min(minimums.get(one.topic, 1), len(one.replicas))
        if not left:
            groups.setdefault("last-in-sync" if staying else "only-replicas", []).append(one)
        elif len(left) < least:
            groups.setdefault("under-min-isr" if len(staying) >= least else "no-spare-replica", []).append(one)
    for kind, group in groups.items():
        behind = {node_id for one in group for node_id in one.replicas if node_id not in {*one.in_sync} & {*running}}
        nodes = sorted(behind.difference(leaving))
        offline = kind in {"last-in-sync", "only-replicas"}
        text = f"{count(len(group), 'partition')} would {'go offline' if offline else 'refuse writes with acks=all'}"
        advice = f"wait until these brokers are running and have caught up: {health.ids(nodes)}"
        if kind in {"only-replicas", "no-spare-replica"}:
            advice = "first add replicas: tautolog topic alter TOPIC --replication-factor N"
        problem = health.about(group, nodes, kind, f"{text}: {health.names(group)}", advice)
        yield attrs.evolve(problem, severity=Severity.WARNING) if kind == "no-spare-replica" else problem


def wait(
    cluster: Cluster, leaving: Collection[int], seconds: float, seen: Callable[[list[HealthProblem]], None]
) -> list[HealthProblem]:
    """Check until nothing is left that time can mend, or until the time is over. `seen` gets the earlier objections."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            with connect(cluster, health.ANSWER_MS) as link:
                found = objections(link, leaving)
        except Failed as error:
            found = [health.unreachable(error)]
        if health.is_healthy(one for one in found if one.kind not in LASTING) or time.monotonic() >= deadline:
            return found
        seen(found)
        time.sleep(health.PAUSE_SECONDS)
