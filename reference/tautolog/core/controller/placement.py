"""Chooses the brokers for new partitions.

The goals apply to the whole topic, and an earlier one wins:

1. A fenced broker gets a replica only if there are too few others, and then comes last.
2. The replicas of a partition are spread evenly over the racks. Brokers without a rack count as one rack.
3. The brokers are the preferred leaders of equally many partitions.
4. The brokers have equally many replicas.
5. The partitions of a leader have different successors, so that all survivors share its work. The successor is the
   second replica, which leads when the first one stops.

No existing replica moves. Other topics do not count, because their loads differ. Chance decides between equal brokers,
so many small topics are even on average, as in Apache Kafka.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, groupby, zip_longest
from operator import itemgetter
from typing import Final, NamedTuple, TypeAlias

from tautolog.common.leveling import level
from tautolog.core.runtime.ports import Chance
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.QUORUM

_CORRECTED: Final = 300
"""The first choice is nearly even. So it is enough to correct the last partitions, which keeps the step short."""

_Replacement: TypeAlias = tuple[list[int], int, int]
"""The replicas of a partition, the broker that gives, and the broker that takes."""


class Candidate(NamedTuple):
    """A broker that can get replicas. A fenced broker gets them only if there are too few others."""

    node_id: int
    rack: str | None
    fenced: bool


def place(
    candidates: Sequence[Candidate],
    partitions: int,
    factor: int,
    chance: Chance,
    existing: Sequence[Sequence[int]] = (),
) -> list[list[int]]:
    """Return the replicas of each new partition, starting with the preferred leader.

    `existing` has the replicas of the topic's other partitions. There must be at least `factor` candidates.
    """
    active = _by_rack([candidate for candidate in candidates if not candidate.fenced], chance)
    fenced = _by_rack([candidate for candidate in candidates if candidate.fenced], chance)
    leaders = _leaders(active or fenced, partitions, existing, chance)
    followers = _Followers(active + fenced, leaders, existing, chance)
    placed = [followers.choose(leader, factor) for leader in leaders]
    followers.even_out(placed[-_CORRECTED:])
    if factor > 1:
        for leader, led in groupby(sorted(placed, key=itemgetter(0)), key=itemgetter(0)):
            followers.order(leader, list(led))
    return placed


def _by_rack(candidates: Sequence[Candidate], chance: Chance) -> list[Candidate]:
    """Return the brokers in an order that changes the rack with each broker, if possible."""
    racks: dict[str | None, list[Candidate]] = {}
    for candidate in sorted(candidates):
        racks.setdefault(candidate.rack, []).append(candidate)
    for brokers in racks.values():
        if 1 < len(brokers) < len(candidates):  # else the last brokers of a large rack would always lead together
            brokers[:] = [brokers[position] for position in _shuffled(len(brokers), chance)]
    return [candidate for candidate in chain.from_iterable(zip_longest(*racks.values())) if candidate is not None]


def _leaders(brokers: list[Candidate], partitions: int, existing: Sequence[Sequence[int]], chance: Chance) -> list[int]:
    """Give each partition to the broker that leads the fewest. Equal brokers take turns, from a random start."""
    led = Counter(replicas[0] for replicas in existing)
    held = Counter(chain.from_iterable(existing))
    start = chance.below(len(brokers))
    turns = [broker.node_id for broker in brokers[start:] + brokers[:start]]
    queue = sorted((led[node_id], held[node_id], turn) for turn, node_id in enumerate(turns))
    leaders = []
    for _ in range(partitions):
        count, replicas, turn = queue[0]
        leaders.append(turns[turn])
        heapq.heapreplace(queue, (count + 1, replicas, turn))
    return leaders


def _shuffled(count: int, chance: Chance) -> list[int]:
    """Return the numbers below `count` in a random order. Saved plans rely on one draw for up to two numbers."""
    numbers = list(range(max(count, 1)))
    shuffled = [numbers.pop(chance.below(len(numbers))) for _ in range(max(count - 1, 1))]
    return (shuffled + numbers)[:count]


class _Followers:
    """Chooses the followers of a topic's new partitions, whose leaders are known."""

    def __init__(
        self, brokers: Sequence[Candidate], leaders: Sequence[int], existing: Sequence[Sequence[int]], chance: Chance
    ) -> None:
        self._racks = {broker.node_id: broker.rack for broker in brokers}
        self._fenced = {broker.node_id: broker.fenced for broker in brokers}
        held = Counter(chain(leaders, *existing))
        self._loads = {node_id: held[node_id] for node_id in self._racks}
        self._shared: dict[int, dict[int, int]] = {}
        """For each leader, how many of its partitions each other broker follows. The order breaks ties."""
        positions = _shuffled(len(brokers) - 1, chance)
        for leader in dict.fromkeys(leaders):
            others = [node_id for node_id in self._racks if node_id != leader]
            self._shared[leader] = {others[position]: 0 for position in positions}
        self._successors = {leader: dict(shared) for leader, shared in self._shared.items()}
        for leader, *followers in existing:
            for position, follower in enumerate(followers):
                if follower in self._shared.get(leader, ()):
                    self._shared[leader][follower] += 1
                    self._successors[leader][follower] += position == 0

    def choose(self, leader: int, factor: int) -> list[int]:
        """Return the replicas of one more partition.

        The emptiest broker is often the one that followed this leader the last time. So a broker with one replica more
        may be taken instead, and `even_out` corrects what remains of that.
        """
        shared = self._shared[leader]
        replicas = [leader]
        free = list(shared)
        in_rack = dict.fromkeys(self._racks.values(), 0)
        while len(replicas) < factor:
            in_rack[self._racks[replicas[-1]]] += 1
            ranks = [(self._fenced[node], in_rack[self._racks[node]], self._loads[node]) for node in free]
            fenced, crowding, load = min(ranks)
            limit = fenced, crowding, load + 1
            suitable = [node for node, rank in zip(free, ranks, strict=True) if rank <= limit]
            follower = min(suitable, key=lambda node: (shared[node], self._loads[node]))
            free.remove(follower)
            replicas.append(follower)
            shared[follower] += 1
            self._loads[follower] += 1
        return replicas

    def even_out(self, placed: Sequence[list[int]]) -> None:
        """Replace followers of these partitions, until the brokers have equally many replicas, if racks allow it."""

        def offers(giver: int) -> list[tuple[int, _Replacement]]:
            options = [
                (self._shared[replicas[0]][taker] - self._shared[replicas[0]][giver], taker, replicas)
                for replicas in placed
                if giver in replicas[1:]
                for taker in self._substitutes(replicas, giver)
            ]
            return [(taker, (replicas, giver, taker)) for _, taker, replicas in sorted(options, key=itemgetter(0))]

        def replace(step: _Replacement) -> None:
            replicas, giver, taker = step
            replicas[replicas.index(giver)] = taker
            self._shared[replicas[0]][giver] -= 1
            self._shared[replicas[0]][taker] += 1

        level(self._loads, offers, replace)

    def _substitutes(self, replicas: list[int], follower: int) -> list[int]:
        """The brokers that are as good as this follower."""
        racks = [self._racks[node] for node in replicas if node != follower]
        crowding = racks.count(self._racks[follower])
        return [
            node
            for node in self._shared[replicas[0]]
            if node not in replicas
            and self._fenced[node] == self._fenced[follower]
            and racks.count(self._racks[node]) <= crowding
        ]

    def order(self, leader: int, placed: Sequence[list[int]]) -> None:
        """Order the followers in these partitions of a leader, so that the brokers are equally often its successor."""
        successors = self._successors[leader]
        turns = {node: turn for turn, node in enumerate(successors)}
        for replicas in placed:
            replicas[1:] = sorted(replicas[1:], key=lambda node: (self._fenced[node], successors[node], turns[node]))
            successors[replicas[1]] += 1

        def offers(giver: int) -> Iterator[tuple[int, _Replacement]]:
            for replicas in placed:
                if replicas[1] == giver:
                    yield from ((node, (replicas, giver, node)) for node in replicas[2:] if not self._fenced[node])

        def swap(step: _Replacement) -> None:
            replicas, giver, taker = step
            replicas[replicas.index(taker)] = giver
            replicas[1] = taker

        level(successors, offers, swap)
