"""The three usual assignors of Kafka clients. The leader of a classic group uses them to assign partitions to members.

Each is a function of the members' subscriptions and the topics' partition counts. The order of the members makes no difference.
An assignor gives each partition of a subscribed topic to one subscriber.

* `range`: per topic, each member gets consecutive partitions. The first members may get one partition more.
* `roundrobin`: the members get one partition after another in turn.
* `cooperative-sticky`: members get equal shares and keep their partitions if possible. A partition that moves is first unassigned:
  its owner revokes it, and the next rebalance assigns it to the new member (KIP-429).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.protocol import Subscription

Members: TypeAlias = Mapping[str, Subscription]
Counts: TypeAlias = Mapping[str, int]
Assignment: TypeAlias = dict[str, list[TopicPartition]]
Assignor: TypeAlias = Callable[[Members, Counts], Assignment]


def _topics(members: Members) -> list[str]:
    return sorted({topic for subscription in members.values() for topic in subscription.topics})


def _subscribers(members: Members, topic: str) -> list[str]:
    return [member for member in sorted(members) if topic in members[member].topics]


def assign_range(members: Members, counts: Counts) -> Assignment:
    """Per topic, give consecutive partitions to each subscriber."""
    assignment: Assignment = {member: [] for member in sorted(members)}
    for topic in _topics(members):
        subscribers = _subscribers(members, topic)
        share, extra = divmod(counts.get(topic, 0), len(subscribers))
        start = 0
        for position, member in enumerate(subscribers):
            end = start + share + (position < extra)
            assignment[member] += [(topic, partition) for partition in range(start, end)]
            start = end
    return assignment


def assign_roundrobin(members: Members, counts: Counts) -> Assignment:
    """Give each partition in order to the next member that subscribed to its topic."""
    assignment: Assignment = {member: [] for member in sorted(members)}
    ring = list(assignment)
    turn = 0
    for topic in _topics(members):
        for partition in range(counts.get(topic, 0)):
            while topic not in members[ring[turn % len(ring)]].topics:
                turn += 1
            assignment[ring[turn % len(ring)]].append((topic, partition))
            turn += 1
    return assignment


def assign_sticky(members: Members, counts: Counts) -> Assignment:
    """Give equal shares and move few partitions. The result may contain partitions that another member still owns."""
    assignment: Assignment = {member: [] for member in sorted(members)}
    holders = _holders(members, counts)
    homeless = []
    for topic in _topics(members):
        for partition in range(counts.get(topic, 0)):
            holder = holders.get((topic, partition))
            if holder is None:
                homeless.append((topic, partition))
            else:
                assignment[holder].append((topic, partition))
    for topic, partition in homeless:
        candidates = _subscribers(members, topic)
        least = min(candidates, key=lambda member: len(assignment[member]))
        assignment[least].append((topic, partition))
    _even_out(assignment, members)
    return assignment


def _holders(members: Members, counts: Counts) -> dict[TopicPartition, str]:
    """Return the owner of each partition. If two members claim one, the member with the newer generation owns it."""
    claims: dict[TopicPartition, tuple[int, str]] = {}
    for member in sorted(members):
        subscription = members[member]
        for topic, partition in subscription.owned:
            if topic in subscription.topics and partition < counts.get(topic, 0):
                before = claims.get((topic, partition))
                if before is None or subscription.generation > before[0]:
                    claims[topic, partition] = (subscription.generation, member)
    return {claimed: member for claimed, (_, member) in claims.items()}


def _even_out(assignment: Assignment, members: Members) -> None:
    """Move partitions from the member with most to the member with fewest, until their numbers differ by at most one."""
    moved = True
    while moved:
        moved = False
        ranked = sorted(assignment, key=lambda member: (-len(assignment[member]), member))
        for richest in ranked:
            for poorest in reversed(ranked):
                if len(assignment[richest]) - len(assignment[poorest]) < 2:
                    break
                movable = [held for held in assignment[richest] if held[0] in members[poorest].topics]
                if movable:
                    assignment[richest].remove(movable[-1])
                    assignment[poorest].append(movable[-1])
                    moved = True
                    break
            if moved:
                break


def assign_cooperative(members: Members, counts: Counts) -> Assignment:
    """The sticky assignment without the partitions that another member must revoke first."""
    wanted = assign_sticky(members, counts)
    holders = _holders(members, counts)
    return {
        member: [held for held in partitions if holders.get(held, member) == member]
        for member, partitions in wanted.items()
    }


ASSIGNORS: Final[Mapping[str, Assignor]] = {
    "range": assign_range,
    "roundrobin": assign_roundrobin,
    "cooperative-sticky": assign_cooperative,
}
"""Name in JoinGroup -> assignor."""

COOPERATIVE: Final = ("cooperative-sticky",)
"""The assignors with which a member keeps its partitions during a rebalance."""
