"""Finds what is wrong with a cluster, and says what to do. `tautolog.net.monitor.health` counts the same kinds of problems for the metrics.

A cluster is healthy if it has a controller, each broker runs, each voter counts, no broker reports an error of its own, and each
partition has a leader, all its replicas in sync, and no hanging transaction. A replica that a move is adding does not have to be in sync.

A split cluster has no other problem, because each part sees the others as down. The advice for that, such as a new disk
or `give-up`, would destroy their records.
"""

from __future__ import annotations

import re
import ssl
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Final

import attrs

from tautolog.client.admin import configs, reassignments, stalls, throttles, transactions, visibility
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, RefusedCertificate
from tautolog.client.link import Link, Unanswered, Unsupported, connect
from tautolog.client.protocol import METADATA
from tautolog.client.reading import own_problems, partitions, quorum
from tautolog.client.reading.partitions import NOBODY, PartitionState, View
from tautolog.common.text import count
from tautolog.core.metadata import names as topic_names
from tautolog.core.metadata.acls import ResourceType
from tautolog.core.quorum.standing import FollowingState, QuorumStanding
from tautolog.core.runtime.problems import OF_CERTIFICATES, SPLIT
from tautolog.net.security import tls
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.topic_partition import TopicPartition

NAMED: Final = 3
"""The text of a problem names so many partitions."""
PAUSE_SECONDS: Final = 0.5
METADATA_LAG_SECONDS: Final = 0.2
"""The time for a broker to learn what the controller has just answered."""
ANSWER_MS: Final = 3000
"""A broker that needs longer counts as down."""
CHECK_AGAIN: Final = "then run: tautolog cluster health --wait 60"
"""The advice for each error ends in a command. This one follows if the remedy is outside of Tautolog, such as a larger disk."""
_HAS_EXPIRED: Final = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""
_LAST_COMMAND: Final = re.compile(r": tautolog [^;]*[^;.]$")


class Severity(StrEnum):
    """A cluster with only warnings is healthy."""

    ERROR = "error"
    UNKNOWN = "unknown"
    """Something could not be checked."""
    WARNING = "warning"


@attrs.frozen
class HealthProblem:
    """One problem. `kind` is a stable name for programs. `text` and `advice` are for people."""

    severity: Severity
    kind: str
    text: str
    advice: str
    nodes: tuple[int, ...] = ()
    partitions: tuple[TopicPartition, ...] = ()


NO_CONTROLLER: Final = HealthProblem(
    Severity.ERROR,
    "no-controller",
    "there is no active controller, so no leader can be elected and no topic can change",
    "start the voters that are down, and check the network between them, because a majority must be "
    "running with their own disks; if those disks are lost for good, read: tautolog recover --help",
)


def is_healthy(found: Iterable[HealthProblem]) -> bool:
    """Whether these are only warnings."""
    return all(problem.severity is Severity.WARNING for problem in found)


def for_cluster(problem: HealthProblem, cluster: Cluster) -> HealthProblem:
    """Return a problem as the user gets it, with commands that name the cluster which has the problem."""
    return attrs.evolve(problem, text=cluster.advise(problem.text), advice=cluster.advise(problem.advice))


def problems(link: Link, view: View | None = None) -> list[HealthProblem]:
    """Return the problems of a cluster, the worst first. Raises `Failed` if no broker answers.

    A caller that has just read a `view` over this link can pass it.
    """
    view = view or partitions.look(link)
    found = list(of_reported(own_problems.read(link, view)))  # these come first, because they cause others
    if split := [problem for problem in found if problem.kind == SPLIT]:
        return split
    # A broker that has stopped answering since the view may have a problem that it did not report.
    view = attrs.evolve(view, brokers=view.brokers | dict.fromkeys(link.silent.intersection(view.brokers)))
    running = view.running
    refused = {node_id: error for node_id, error in dict(link.refused_certificates).items() if node_id in link.silent}
    found += of_certificates(refused)
    # A fenced broker that names an error of its own runs. A new disk or `give-up` could destroy records that it still has.
    explained = {node_id for problem in found if problem.severity is Severity.ERROR for node_id in problem.nodes}
    explained &= view.fenced.keys()
    moves: dict[TopicPartition, Move] = {}
    try:
        if view.controller == NOBODY:
            found.append(_no_controller(found))
        else:
            with suppress(Unsupported):  # a Kafka with ZooKeeper has no voters
                found += of_quorum(quorum.read(link, running))
            moves = reassignments.ongoing(link, retry=False)
            leaders = {one.topic_partition: one.leader for one in view.partitions}
            space = partitions.free_space(link, running if moves else ())
            obstacles = stalls.obstacles(moves.values(), running, leaders, space)
            found += of_moves(moves.values(), obstacles, _throttled(link, running))
    except Unsupported:
        pass  # before Kafka 2.4, only ZooKeeper knows the moves
    except Unanswered:
        found.insert(0, _no_controller(found))  # the advice for the other problems needs a controller
    except Failed as error:
        advice = "connect as a user with Describe permission on the cluster"
        found.append(
            HealthProblem(
                Severity.UNKNOWN, "not-checked", f"voters and reassignments were not checked: {error}", advice
            )
        )
    with suppress(Unanswered):  # the next check shows this broker as down
        if hidden := visibility.hidden(link, ResourceType.TOPIC, by_acls=False):
            advice = "connect as a user with Describe permission on all topics"
            found.append(
                HealthProblem(Severity.UNKNOWN, "not-checked", f"some partitions were not checked: {hidden}", advice)
            )
    has_conflict = any(problem.kind == "metadata-conflict" for problem in found)
    down = of_brokers(view, moves, explained, has_conflict=has_conflict)
    found += (problem for problem in down if refused.keys().isdisjoint(problem.nodes))
    found += of_internal_topics(view)
    troubled = confirmed(link, view.partitions, moves)
    minimums = configs.min_insync_replicas(link, sorted({partition.topic for partition in troubled}))
    found += of_partitions(troubled, moves, minimums, {*running, *explained, *refused})
    if is_healthy(found):  # else a coordinator may be missing, and the questions would wait for it
        found += of_transactions(_hanging(link, view))
    return sorted(found, key=lambda problem: list(Severity).index(problem.severity))


def _no_controller(reported: Iterable[HealthProblem]) -> HealthProblem:
    """Voters that refuse each other's certificates have intact disks, so `recover` would only do harm."""
    if any(problem.kind in OF_CERTIFICATES and problem.severity is Severity.ERROR for problem in reported):
        advice = f"first renew the certificates that the nodes report, because an election needs them; {CHECK_AGAIN}"
        return attrs.evolve(NO_CONTROLLER, advice=advice)
    return NO_CONTROLLER


def confirmed(
    link: Link, found: Sequence[PartitionState], moves: Mapping[TopicPartition, Move]
) -> list[PartitionState]:
    """Return the partitions that lack a leader or a replica, and still do in a second look.

    The metadata and the list of moves are not of the same moment. A move that ends between them is not in the list, so its new
    replica would seem to be out of sync.
    """
    suspects = {at for problem in of_partitions(found, moves, {}) for at in problem.partitions}
    troubled = [partition for partition in found if partition.topic_partition in suspects]
    if not troubled:
        return []
    time.sleep(METADATA_LAG_SECONDS)
    topics = [MetadataRequestTopic(name=name) for name in sorted({topic for topic, _ in suspects})]
    try:
        answer = link.ask(link.to_controller(), METADATA, MetadataRequest(topics, allow_auto_topic_creation=False))
    except Unanswered:
        return troubled
    later = {(topic.name, state.partition_index): state for topic in answer.topics for state in topic.partitions}
    return [
        attrs.evolve(
            one,
            leader=max(one.leader, state.leader_id),
            replicas=[node_id for node_id in one.replicas if node_id in state.replica_nodes],
            in_sync=sorted({*one.in_sync, *state.isr_nodes}),
        )
        for one in troubled
        if (state := later.get(one.topic_partition)) is not None
    ]


def wait(cluster: Cluster, seconds: float, seen: Callable[[list[HealthProblem]], None]) -> list[HealthProblem]:
    """Check until the cluster is healthy or the time is over, and return the last problems. `seen` gets the earlier ones."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            with connect(cluster, ANSWER_MS) as link:
                found = problems(link)
        except Failed as error:
            found = [unreachable(error)]
        if is_healthy(found) or time.monotonic() >= deadline:
            return found
        seen(found)
        time.sleep(PAUSE_SECONDS)


def unreachable(error: Failed) -> HealthProblem:
    """The only problem of a cluster that cannot be asked."""
    if isinstance(error, RefusedCertificate):
        advice = "if the certificate has expired, renew it on each node, which needs no restart; "
        advice += f"otherwise check its host name, and the CA in the client configs; {CHECK_AGAIN}"
        return HealthProblem(Severity.ERROR, "unreachable", error.message, advice)
    advice = "start the brokers, or check --bootstrap and the client configs; "
    advice += "a broker accepts no clients until there is a controller, and its log says what it is waiting for; "
    advice += "if the log says that the metadata is damaged or lost, and no voter is intact, accept the loss with the command that it names: "
    advice += f"tautolog recover DIRECTORY --accept-data-loss; {CHECK_AGAIN}"
    return HealthProblem(Severity.ERROR, "unreachable", error.message, advice)


def _throttled(link: Link, running: Iterable[int]) -> dict[int, throttles.ThrottleRates]:
    found: dict[int, throttles.ThrottleRates] = {}
    for node_id in running:
        with suppress(Failed):  # this gives only a warning, so a user who may not read configs can check the health
            found |= throttles.rates(link, [node_id])
    return found


def _hanging(link: Link, view: View) -> list[transactions.OpenInPartition]:
    if any(one.topic == topic_names.TRANSACTIONS_TOPIC for one in view.partitions):
        with suppress(Failed):  # a user who may not read the topics can check the health
            return transactions.blocking(link, {one.topic_partition: one.leader for one in view.partitions})
    return []


def of_transactions(hanging: Sequence[transactions.OpenInPartition]) -> Iterator[HealthProblem]:
    """The transactions that nothing will end. An unclean election leaves one if the new leader lacks its marker."""
    for one in hanging:
        text = f"the transaction at offset {one.offset} of {one.topic}:{one.partition} is hanging, "
        text += "so read_committed consumers cannot read past it"
        advice = "its producer may have committed it, so first read its records with read_uncommitted if you need them; then run: "
        advice += f"tautolog transaction abort --topic {one.topic} --partition {one.partition} --offset {one.offset}"
        yield HealthProblem(Severity.ERROR, "hanging-transaction", text, advice, (), ((one.topic, one.partition),))


def of_reported(found: Iterable[own_problems.Reported]) -> Iterator[HealthProblem]:
    """The problems that brokers report about themselves."""
    for one in found:
        severity = Severity(one.severity) if one.severity in list(Severity) else Severity.ERROR
        is_complete = severity is not Severity.ERROR or _LAST_COMMAND.search(one.advice)
        advice = one.advice if is_complete else f"{one.advice.rstrip('.')}; {CHECK_AGAIN}"
        yield HealthProblem(
            severity, one.kind, f"broker {one.node_id} {one.text}", advice, (one.node_id,), one.partitions
        )


def of_certificates(refused: Mapping[int, ssl.SSLCertVerificationError]) -> Iterator[HealthProblem]:
    """The brokers that cannot be asked because of their certificates. They run, so they need no new disk or drain."""
    for node_id, error in sorted(refused.items()):
        text = f"broker {node_id} is running, but {tls.explain(error)}"
        if error.verify_code == _HAS_EXPIRED:
            kind = "certificate-expired"
            advice = "renew the certificate, and replace its file, which needs no restart"
        else:
            kind = "broker-down"
            advice = "check the host names and the CA of its certificate, and the CA in the client configs"
        yield HealthProblem(Severity.ERROR, kind, text, f"{advice}; {CHECK_AGAIN}", (node_id,))


def of_quorum(found: QuorumStanding) -> Iterator[HealthProblem]:
    """The voters that do not count."""
    spare = "; the quorum cannot tolerate another failure" if found.spare <= 0 else ""
    for node_id, voter in found.voters.items():
        if voter.state is FollowingState.NEW_DISK:
            kind, text = "voter-disk-replaced", "is running with a new disk, so its vote does not count yet"
            advice = "wait until it has replicated the metadata log and rejoins the quorum automatically; if this persists, run: "
            advice += f"tautolog cluster voters add {node_id}"
        elif voter.state is FollowingState.SILENT:
            kind, text = "voter-silent", "is not fetching the metadata log, so its vote does not count"
            advice = f"start node {node_id}, or check its network; if it will not return, run: "
            advice += f"tautolog cluster voters remove {node_id}"
        elif voter.state is FollowingState.BEHIND:
            kind, text = "voter-behind", "is lagging behind the metadata log"
            advice = f"wait for it to catch up; if this persists, check the disk and the log of node {node_id}; {CHECK_AGAIN}"
        else:
            continue
        yield HealthProblem(Severity.ERROR, kind, f"voter {node_id} {text}{spare}", advice, (node_id,))
    if len(found.voters) == 2:
        text = "the quorum has 2 voters, so the cluster loses its controller if either one fails"
        advice = "add a third voter: tautolog cluster voters add ID"
        yield HealthProblem(Severity.WARNING, "two-voters", text, advice, tuple(found.voters))
    elif others := found.candidates:
        text = f"node {ids(found.voters)} is the only voter, so the cluster loses its controller if it fails"
        steps = ", then ".join(f"tautolog cluster voters add {node_id}" for node_id in others)
        advice = f"add two more voters, which need the controller role: {steps}"
        yield HealthProblem(Severity.WARNING, "one-voter", text, advice, tuple(found.voters))


def of_brokers(
    view: View, moves: Mapping[TopicPartition, Move], explained: Collection[int] = (), *, has_conflict: bool = False
) -> Iterator[HealthProblem]:
    """The brokers that are registered or have replicas, and do not serve. Those in `explained` have reported an error.

    During a `metadata-conflict`, the node with the newest data accepts no clients, so it seems to be down.
    """
    known = set(view.brokers).union(*(partition.replicas for partition in view.partitions))
    for node_id in sorted(known):
        if view.brokers.get(node_id) is None:
            # An expired certificate or a blocked port makes an intact broker look the same.
            advice = "if it runs, check its log, address and certificate; "
            advice += "otherwise start it, if necessary with a new disk; "
            advice += f"if it will not return, {_retirement(view, node_id)}"
            waiting = sum(node_id in move.added for move in moves.values())
            text = f"broker {node_id} is down or not responding"
            if has_conflict:
                advice = f"keep its disk, which may have the newest data, and first resolve the conflict; {CHECK_AGAIN}"
            if node_id in explained:
                text = f"broker {node_id} is running, but fenced"
                advice = f"first fix the error that this broker reports; {CHECK_AGAIN}"
            text += f", which blocks {count(waiting, 'reassignment')}" if waiting else ""
            yield HealthProblem(Severity.ERROR, "broker-down", text, advice, (node_id,))


def _retirement(view: View, node_id: int) -> str:
    """The steps after which the cluster is healthy without this broker."""
    held = [partition for partition in view.partitions if node_id in partition.replicas]
    steps = [f"tautolog cluster give-up --broker {node_id}"] * any(partition.leader < 0 for partition in held)
    steps += [f"tautolog cluster drain {node_id}"] * bool(held)
    advice = f"run: {', then '.join([*steps, f'tautolog cluster remove {node_id}'])}"
    if any(set(view.running) <= set(partition.replicas) for partition in held):
        return f"add another broker, which the drain needs, and {advice}"
    return advice


def of_partitions(
    found: Sequence[PartitionState],
    moves: Mapping[TopicPartition, Move],
    minimums: Mapping[str, int],
    running: Collection[int] = (),
) -> Iterator[HealthProblem]:
    """The partitions without a leader, and those that lack a replica. `minimums` has `min.insync.replicas` by topic."""
    if offline := [partition for partition in found if partition.leader < 0]:
        nodes = sorted({node_id for partition in offline for node_id in partition.replicas})
        text = f"{count(len(offline), 'partition')} without a leader: {names(offline)}"
        if down := [node_id for node_id in nodes if node_id not in running]:
            advice = f"start the brokers with these replicas: {ids(down)}; if their disks are lost, accept the loss of "
            advice += f"records with: tautolog cluster give-up {' '.join(f'--broker {node_id}' for node_id in down)}"
        else:
            advice = f"all their brokers are running, so fix the problems that those brokers report, or wait for the leader election; {CHECK_AGAIN}"
        yield about(offline, nodes, "no-leader", text, advice)
    missing: dict[TopicPartition, set[int]] = {}
    refusing: list[PartitionState] = []
    behind: list[PartitionState] = []
    for partition in found:
        move = moves.get(partition.topic_partition)
        needed = [node_id for node_id in partition.replicas if move is None or node_id not in move.added]
        if partition.leader >= 0 and (lacking := set(needed) - set(partition.in_sync)):
            missing[partition.topic_partition] = lacking
            too_few = len(partition.in_sync) < min(minimums.get(partition.topic, 1), len(needed))
            (refusing if too_few else behind).append(partition)
    for group, kind, what in (
        (refusing, "under-min-isr", f"below {configs.MIN_INSYNC}, so writes with acks=all fail"),
        (behind, "under-replicated", "with a replica that is not in sync"),
    ):
        if group:
            nodes = sorted(set().union(*(missing[partition.topic_partition] for partition in group)))
            text = f"{count(len(group), 'partition')} {what}: {names(group)}"
            advice = f"wait until these brokers are running and have caught up: {ids(nodes)}; to see their lag, run: tautolog cluster"
            yield about(group, nodes, kind, text, advice)


def of_internal_topics(view: View) -> Iterator[HealthProblem]:
    """The topics for offsets, transactions and share groups that were created while the cluster was smaller."""
    possible = min(topic_names.INTERNAL_REPLICAS, len(view.running))
    few = [one for one in view.partitions if one.topic in topic_names.INTERNAL and len(one.replicas) < possible]
    if topics := sorted({one.topic for one in few}):
        text = (
            f"these internal topics have fewer than {possible} replicas, "
            "so groups or transactions tolerate fewer broker failures than the cluster could"
        )
        steps = ", then ".join(f"tautolog topic alter {topic} --replication-factor {possible}" for topic in topics)
        problem = about(few, (), "few-internal-replicas", f"{text}: {', '.join(topics)}", f"run: {steps}")
        yield attrs.evolve(problem, severity=Severity.WARNING)


def of_moves(
    moves: Collection[Move], obstacles: Sequence[str], throttled: Mapping[int, throttles.ThrottleRates]
) -> Iterator[HealthProblem]:
    """The moves that have not ended, and a throttle that has outlived its moves."""
    if moves:
        text = f"{count(len(moves), 'partition')} being reassigned{', with a throttle' if throttled else ''}: {names(moves)}"
        text += f"; this cannot finish while {', and '.join(obstacles)}" if obstacles else ""
        advice = (
            "to cancel the reassignments, run: tautolog cluster moves --cancel"
            if obstacles
            else "to watch their progress, run: tautolog cluster moves --wait"
        )
        yield HealthProblem(Severity.WARNING, "moving", text, advice, (), tuple(move.topic_partition for move in moves))
    elif throttled:
        text = f"no reassignment is in progress, but replication is still throttled on these brokers: {ids(throttled)}"
        steps = ["tautolog cluster moves --wait"] * any(found.own for found in throttled.values())
        steps += (
            f"tautolog cluster config --broker {node_id} --delete {' --delete '.join(found.others)}"
            for node_id, found in throttled.items()
            if found.others
        )
        advice = f"remove the throttle, because it slows down replicas that need to catch up: {', then '.join(steps)}"
        yield HealthProblem(Severity.WARNING, "throttle-left", text, advice, tuple(throttled))


def about(found: Sequence[PartitionState], nodes: Iterable[int], kind: str, text: str, advice: str) -> HealthProblem:
    """An error of these partitions."""
    return HealthProblem(Severity.ERROR, kind, text, advice, tuple(nodes), tuple(one.topic_partition for one in found))


def ids(nodes: Iterable[int]) -> str:
    """List node ids."""
    return ", ".join(map(str, nodes))


def names(found: Collection[PartitionState] | Collection[Move]) -> str:
    """Name the first partitions. Internal topics come last, because their many partitions would hide the others."""
    ordered = sorted((one.topic_partition for one in found), key=lambda one: (one[0].startswith("__"), one))
    more = f" and {len(ordered) - NAMED} more" if len(ordered) > NAMED else ""
    return ", ".join(f"{topic}:{index}" for topic, index in ordered[:NAMED]) + more
