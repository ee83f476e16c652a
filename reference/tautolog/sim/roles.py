"""The roles that a fault can name in place of a machine, such as `@controller`. A role is looked up when the fault is triggered.

A role can have no machine, for example while there is no controller. Then the fault does not strike. If several machines could have a
role, `turn` chooses. It comes from the fault and not from a random stream, so a plan without one of its faults keeps the other choices.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeVar

from tautolog.core.broker import Broker
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.names import INTERNAL
from tautolog.sim.events import Occurrence
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

T = TypeVar("T")

ROLES: Final = {
    "@node": "the broker on which the event happens",
    "@peer": "the other machine of the event: the sender of a request, a candidate, a follower",
    "@other": "one broker that is neither the node nor the peer",
    "@others": "all brokers that are neither the node nor the peer",
    "@brokers": "all brokers",
    "@controller": "the leader of the metadata quorum",
    "@coordinator": "a broker that coordinates a group or a transaction",
    "@leader": "the leader of the partition of the event, or else of any partition",
    "@follower": "the follower that would lead next",
    "@other-follower": "the follower after that one",
    "@followers": "all followers of that partition",
}


def hosts(world: World, target: str, where: Occurrence, turn: int) -> list[str]:
    """The machines that a target names: itself, or those that have this role now."""
    if target not in ROLES:
        return [target]
    servers = [process for process in world.processes.values() if isinstance(process, ServerProcess)]
    running = {process.host: process.node for process in servers if isinstance(process.node, Broker)}
    others = [process.host for process in servers if process.host not in {where.node, where.peer}]
    match target:
        case "@node" | "@peer":
            host = where.node if target == "@node" else where.peer
            found = [host] if host is not None and host in world.machines else []
        case "@other":
            found = _rotated(others, turn)[:1]
        case "@others":
            found = others
        case "@brokers":
            found = [process.host for process in servers]
        case "@controller":
            leaders = [host for host, broker in running.items() if broker.quorum.leader_id == broker.node_id]
            found = sorted(leaders, key=lambda host: running[host].quorum.epoch)[-1:]
        case "@coordinator":
            busy = [host for host, one in running.items() if one.groups.groups or one.transactions.transactions]
            found = _rotated(busy, turn)[:1]
        case _:
            found = _replicas(running, target, where, turn)
    return found


def _replicas(running: dict[str, Broker], role: str, where: Occurrence, turn: int) -> list[str]:
    latest = max(running.values(), key=lambda broker: broker.metadata.end_offset, default=None)
    state = None if latest is None else _partition(latest, running.get(where.node or ""), where, turn)
    if latest is None or state is None:
        return []
    followers = [node for node in state.replicas if node != state.leader]
    followers.sort(key=lambda node: node not in state.isr)
    nodes = {"@leader": [state.leader], "@follower": followers[:1], "@other-follower": followers[1:2]}
    known = latest.image.brokers
    return [known[node].endpoints[0].host for node in nodes.get(role, followers) if node in known]


def _partition(latest: Broker, node: Broker | None, where: Occurrence, turn: int) -> PartitionImage | None:
    """The partition of the event, or else one of the users' topics, if possible with the broker of the event as its leader."""
    if where.partition is not None:
        return latest.image.partition(*where.partition)
    states = [
        state for topic in latest.image.topics.values() if topic.name not in INTERNAL for state in topic.partitions
    ]
    led = [state for state in states if node is not None and state.leader == node.node_id]
    return next(iter(_rotated(led or states, turn)), None)


def _rotated(items: Sequence[T], turn: int) -> list[T]:
    first = turn % len(items) if items else 0
    return [*items[first:], *items[:first]]
