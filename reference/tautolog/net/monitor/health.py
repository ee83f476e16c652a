"""What a node knows about its own health and that of its cluster, for `/ready` and the metrics.

The kinds of problems are those of `tautolog.client.health`, which asks any Kafka. Here they come from the metadata of the active
controller, so they need no login and no request.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.core.broker import Broker
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.min_insync import by_replicas
from tautolog.core.configs.throttles import RATES
from tautolog.core.metadata import names
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.standing import FollowingState, QuorumStanding, of_answer
from tautolog.core.runtime.problems import SEVERITIES as OWN_SEVERITIES
from tautolog.core.runtime.problems import SPLIT

_OF_VOTERS: Final = {
    FollowingState.NEW_DISK: "voter-disk-replaced",
    FollowingState.SILENT: "voter-silent",
    FollowingState.BEHIND: "voter-behind",
}
_ERRORS: Final = "no-controller", *_OF_VOTERS.values(), "broker-down", "no-leader", "under-min-isr", "under-replicated"
_WARNINGS: Final = "one-voter", "two-voters", "moving", "throttle-left", "few-internal-replicas"
SEVERITIES: Final = dict.fromkeys(_ERRORS, "error") | dict.fromkeys(_WARNINGS, "warning") | OWN_SEVERITIES


def why_not_ready(broker: Broker) -> str | None:
    """Return why clients should use another broker, or None.

    Replicas that are not in sync are no reason: they may take hours, and the broker serves its other partitions meanwhile.
    """
    if broker.disk.problem is not None:
        return broker.disk.problem.text
    for problem in (*broker.identity.problems(), *broker.quorum.problems()):
        return f"the broker {problem.text}"
    if not _has_controller(broker):
        return "the broker has found no active controller"
    if "broker" not in broker.config.get_list("process.roles"):
        return None
    own = broker.image.brokers.get(broker.node_id)
    return None if own is not None and own.active else "the broker is fenced"


def quorum(broker: Broker) -> QuorumStanding | None:
    """Return the quorum if this node is the active controller."""
    return None if broker.quorum.leader is None else of_answer(broker.quorum.describe(), _running(broker))


def problems(broker: Broker) -> dict[str, int]:
    """Count the nodes or partitions with each kind of problem.

    Other nodes than the active controller know only their own problems, and whether there is a controller.
    """
    counts = dict.fromkeys(SEVERITIES, 0)
    counts["no-controller"] = int(not _has_controller(broker))
    for own in broker.problems.now():
        counts[own.kind] += len(own.partitions) or 1
    found = quorum(broker)
    if found is None or counts[SPLIT]:  # the nodes of another quorum would count as down
        return counts
    for voter in found.voters.values():
        if voter.state in _OF_VOTERS:
            counts[_OF_VOTERS[voter.state]] += 1
    counts["one-voter"] = int(bool(found.candidates))
    counts["two-voters"] = 2 if len(found.voters) == 2 else 0
    known, running = set(broker.image.brokers), _running(broker)
    for kind, replicas in _of_partitions(broker):
        counts[kind] += 1
        known.update(replicas)
    counts["broker-down"] = len(known.difference(running))
    internal = (topic for name, topic in broker.image.topics.items() if name in names.INTERNAL)
    possible = min(names.INTERNAL_REPLICAS, len(running))
    counts["few-internal-replicas"] = sum(
        len(one.replicas) < possible for topic in internal for one in topic.partitions
    )
    if not counts["moving"]:
        configs = (broker.image.configs.get((Resource.BROKER, str(node_id)), {}) for node_id in running)
        counts["throttle-left"] = sum(any(rate in own for rate in RATES) for own in configs)
    return counts


def _has_controller(broker: Broker) -> bool:
    role = broker.quorum.role
    if isinstance(role, Follower):  # a node without a vote keeps the id of a controller that has long been silent
        return role.has_leader
    found = quorum(broker)
    # A controller cannot commit without a majority of voters that count, even if a majority of the nodes fetches from it.
    voters = broker.quorum.voters
    return found is not None and sum(found.voters[node_id].follows for node_id in voters.ids) >= voters.majority


def _running(broker: Broker) -> list[int]:
    return [node_id for node_id, known in broker.image.brokers.items() if not known.fenced]


def _of_partitions(broker: Broker) -> Iterator[tuple[str, list[int]]]:
    """Yield the kind of each problem of a partition, with its replicas."""
    for topic in broker.image.topics.values():
        for state in topic.partitions:
            if state.adding or state.removing:
                yield "moving", state.replicas
            if state.leader < 0:
                yield "no-leader", state.replicas
            elif len(state.isr) < len(state.replicas):
                needed = set(state.replicas).difference(state.adding)
                if not needed.issubset(state.isr):
                    config = broker.replicas.logs.log_config(topic)
                    least = min(config.min_insync_replicas, len(needed))
                    if config.min_insync_is_auto:
                        least = max(least, by_replicas(state.replicas, state.adding))
                    yield "under-min-isr" if len(state.isr) < least else "under-replicated", state.replicas
