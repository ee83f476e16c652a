"""Plans where replicas and leaders belong. The functions are pure, and the same input gives the same plan.

A plan has these goals, and an earlier one wins:

1. A partition keeps its number of replicas, unless the plan is to change it.
2. The replicas of a partition are spread evenly over the racks. Brokers without a rack count as one rack.
3. The brokers have equally many replicas.
4. Few replicas move.
5. Each topic is spread over the brokers, because the partitions of one topic usually have a similar load.
6. The partitions of one leader get different followers, so that all survivors share its work when it stops.

`balance` with `each_topic` puts goal 5 before goal 3. That can copy half of all replicas, so it is not the default.

Then the replicas are ordered, which spreads the preferred leaders and their successors
(`tautolog.client.admin.ordering`). `balance` may reorder each partition, and the others only those that they change.
Only `balance` and `drain` choose leaders.

Sizes do not count: they change while a plan runs, and a command that is run again would then choose other moves. Only if a plan does not
fit on the disks does the caller ask again with their `space`. Then a broker gets no replica that it has no room for, while another has.

When the replication factor is lowered, the replicas that are not in sync leave first.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from random import Random
from typing import NamedTuple, TypeAlias

from tautolog.client.admin.ordering import even_out_leaders, even_out_successors
from tautolog.common.leveling import level
from tautolog.core.free_space import FreeSpace
from tautolog.protocol.topic_partition import TopicPartition

Assignment: TypeAlias = Mapping[TopicPartition, Sequence[int]]
Racks: TypeAlias = Mapping[int, str | None]
"""The rack of each broker. A broker that is missing has none."""
_Step: TypeAlias = tuple[TopicPartition, int, int]
"""A partition, the broker that gives, and the broker that takes."""


class Move(NamedTuple):
    """The replicas of a partition before and after a move. If only their order differs, no data is copied."""

    topic: str
    index: int  # type: ignore[assignment]  # nobody searches in this tuple
    before: tuple[int, ...]
    after: tuple[int, ...]

    @property
    def topic_partition(self) -> TopicPartition:
        """The topic and the index."""
        return self.topic, self.index

    @property
    def added(self) -> tuple[int, ...]:
        """The brokers that must copy the partition."""
        return tuple(node_id for node_id in self.after if node_id not in self.before)


def new_replicas(moves: Iterable[Move]) -> list[tuple[TopicPartition, int]]:
    """The partition and the broker of each replica that these moves copy."""
    return [(move.topic_partition, node_id) for move in moves for node_id in move.added]


def balance(
    assignment: Assignment,
    racks: Racks,
    brokers: Collection[int],
    space: FreeSpace | None = None,
    *,
    each_topic: bool = False,
) -> list[Move]:
    """Even out replicas and preferred leaders over `brokers`. Other brokers get no replicas."""
    layout = _Layout(assignment, racks, brokers, space)
    for partition in layout.replicas:
        layout.spread_over_racks(partition)
    if each_topic:
        layout.even_out_topics_and_totals()
    else:
        layout.even_out_replicas(only_new=True)  # these are copied anyway
        layout.even_out_replicas(only_new=False)
    even_out_leaders(layout.replicas, sorted(brokers), layout.replicas)
    even_out_successors(layout.replicas, sorted(brokers), layout.replicas)
    return layout.moves()


def uneven_topics(assignment: Assignment, racks: Racks, brokers: Collection[int]) -> list[str]:
    """Return the topics whose replicas `balance` would spread more evenly with `each_topic`.

    With unequal racks, even topics can require uneven totals. Then there are none, because a plain `balance` would undo
    those moves, and name the same topics again.
    """
    layout = _Layout(assignment, racks, brokers, None)
    layout.even_out_topics(layout.replicas, only_new=False)
    topics = sorted({move.topic for move in layout.moves()})
    if not topics:
        return []
    advised = _Layout(assignment, racks, brokers, None)
    advised.even_out_topics_and_totals()
    would_be_undone = advised.even_out_replicas(only_new=False)
    return [] if would_be_undone else topics


def drain(
    assignment: Assignment,
    racks: Racks,
    brokers: Collection[int],
    leaving: Collection[int],
    space: FreeSpace | None = None,
) -> list[Move]:
    """Move the replicas on `leaving` to `brokers`, and no others. Raises `ValueError` if there are too few brokers."""
    layout = _Layout(assignment, racks, [node_id for node_id in brokers if node_id not in leaving], space)
    for partition, replicas in layout.replicas.items():
        old = [node_id for node_id in replicas if node_id in leaving]
        places = [replicas.index(node_id) for node_id in old]
        for node_id in old:
            layout.remove(partition, node_id)
        for place in places:
            layout.add_best(partition, place)
    return layout.finish(chooses_leaders=True)


def resize(
    assignment: Assignment,
    racks: Racks,
    brokers: Collection[int],
    topic: str,
    factor: int,
    in_sync: Assignment,
    space: FreeSpace | None = None,
) -> list[Move]:
    """Give each partition of a topic `factor` replicas. Raises `ValueError` if there are too few brokers.

    Replicas that are not in sync leave first, because the move would wait for those that stay.
    """
    layout = _Layout(assignment, racks, brokers, space)
    for partition, replicas in layout.replicas.items():
        if partition[0] == topic:
            while len(replicas) < factor:
                layout.add_best(partition, len(replicas))
            while len(replicas) > factor:
                layout.remove_worst(partition, in_sync.get(partition, ()))
    return layout.finish(chooses_leaders=False)


def replicate(
    assignment: Assignment, racks: Racks, brokers: Collection[int], factor: int, space: FreeSpace | None = None
) -> list[Move]:
    """Add replicas until each partition has at least `factor`. Raises `ValueError` if there are too few brokers."""
    layout = _Layout(assignment, racks, brokers, space)
    for partition, replicas in layout.replicas.items():
        while len(replicas) < factor:
            layout.add_best(partition, len(replicas))
    return layout.finish(chooses_leaders=False)


class _Layout:
    """An assignment while it is changed. Only `brokers` take replicas."""

    def __init__(self, assignment: Assignment, racks: Racks, brokers: Collection[int], space: FreeSpace | None) -> None:
        self._space = FreeSpace({}) if space is None else space.after(())
        # Large partitions choose first, because small ones still find room afterwards.
        order = sorted(assignment, key=lambda partition: (-self._space.lacking(partition), partition))
        self._before = {partition: tuple(assignment[partition]) for partition in order}
        self._racks = racks
        self._brokers = sorted(brokers)
        self.replicas = {partition: list(replicas) for partition, replicas in self._before.items()}
        self._load = _Load()
        self._followers: defaultdict[int, _Load] = defaultdict(_Load)
        """For each preferred leader, how many of its partitions each broker follows."""
        for partition, replicas in self.replicas.items():
            self._count_followers(partition, 1)
            for node_id in replicas:
                self._load.count(partition, node_id, 1)

    def _count_followers(self, partition: TopicPartition, change: int) -> None:
        replicas = self.replicas[partition]
        for node_id in replicas[1:]:
            self._followers[replicas[0]].count(partition, node_id, change)

    def _following(self, partition: TopicPartition, node_id: int) -> tuple[int, int]:
        """How often a broker follows the preferred leader of a partition: first in this topic, then in all."""
        replicas = self.replicas[partition]
        return self._followers[replicas[0]].of(partition, node_id) if replicas else (0, 0)

    def finish(self, *, chooses_leaders: bool) -> list[Move]:
        """Even out the new replicas, order the partitions that have changed, and return the moves."""
        changed = dict.fromkeys(move.topic_partition for move in self.moves())
        self.even_out_topics(changed, only_new=True)
        self.even_out_replicas(only_new=True)
        if chooses_leaders:
            even_out_leaders(self.replicas, self._brokers, changed)
        even_out_successors(self.replicas, self._brokers, changed)
        return self.moves()

    def moves(self) -> list[Move]:
        """The partitions that have changed."""
        moves = (Move(*at, self._before[at], tuple(replicas)) for at, replicas in self.replicas.items())
        return sorted(move for move in moves if move.before != move.after)

    def _fits(self, partition: TopicPartition, node_id: int) -> bool:
        return node_id in self._before[partition] or self._space.fits(partition, node_id)

    def _plan_copy(self, partition: TopicPartition, node_id: int, change: int) -> None:
        if node_id not in self._before[partition]:
            self._space.plan(partition, node_id, change)

    def _replace(self, partition: TopicPartition, giver: int, taker: int) -> None:
        replicas = self.replicas[partition]
        self._count_followers(partition, -1)
        replicas[replicas.index(giver)] = taker
        self._count_followers(partition, 1)
        self._plan_copy(partition, giver, -1)
        self._plan_copy(partition, taker, 1)

    def _in_rack(self, partition: TopicPartition, node_id: int) -> int:
        """The number of replicas in the rack of this broker."""
        rack = self._racks.get(node_id)
        return sum(self._racks.get(other) == rack for other in self.replicas[partition])

    def _best(self, partition: TopicPartition) -> int | None:
        """The broker for one more replica.

        The emptiest broker is often the one that followed this leader the last time. So a broker with one more replica
        of the topic may be taken instead, and what remains of that is evened out later.
        """
        ranks = {
            node_id: (
                not self._fits(partition, node_id),
                self._in_rack(partition, node_id),
                self._load.by_topic[partition[0], node_id],
            )
            for node_id in self._brokers
            if node_id not in self.replicas[partition]
        }
        if not ranks:
            return None
        lacks_room, crowding, load = min(ranks.values())

        def drawbacks(node_id: int) -> tuple[int, ...]:
            follows_in_topic, follows = self._following(partition, node_id)
            in_topic, total = self._load.of(partition, node_id)
            return follows_in_topic, follows + in_topic, total

        suitable = (node_id for node_id, rank in ranks.items() if rank <= (lacks_room, crowding, load + 1))
        return min(suitable, key=drawbacks)

    def add_best(self, partition: TopicPartition, place: int) -> None:
        """Add a replica in the emptiest rack."""
        node_id = self._best(partition)
        if node_id is None:
            raise ValueError(f"topic {partition[0]} has too many replicas")
        self._count_followers(partition, -1)
        self.replicas[partition].insert(place, node_id)
        self._count_followers(partition, 1)
        self._load.count(partition, node_id, 1)
        self._plan_copy(partition, node_id, 1)

    def remove(self, partition: TopicPartition, node_id: int) -> None:
        self._count_followers(partition, -1)
        self.replicas[partition].remove(node_id)
        self._count_followers(partition, 1)
        self._load.count(partition, node_id, -1)

    def remove_worst(self, partition: TopicPartition, in_sync: Collection[int]) -> None:
        """Remove a replica that is not in sync, or else one in the fullest rack. The preferred leader stays if it can."""
        replicas = self.replicas[partition]

        def reasons(node_id: int) -> tuple[object, ...]:
            crowded = self._in_rack(partition, node_id)
            in_topic, total = self._load.of(partition, node_id)
            load = in_topic + self._following(partition, node_id)[0], total
            return node_id not in in_sync, crowded, node_id != replicas[0], load

        self.remove(partition, max(replicas, key=reasons))

    def spread_over_racks(self, partition: TopicPartition) -> None:
        """Move replicas until no rack has two more of them than a rack with a free broker."""
        replicas = self.replicas[partition]
        while (taker := self._best(partition)) is not None and self._fits(partition, taker):
            giver = max(replicas, key=lambda one: (self._in_rack(partition, one), self._load.of(partition, one)))
            if self._in_rack(partition, giver) < self._in_rack(partition, taker) + 2:
                return
            self._replace(partition, giver, taker)
            self._load.shift((partition, giver, taker))

    def even_out_topics(self, partitions: Iterable[TopicPartition], *, only_new: bool) -> None:
        """Move replicas of these partitions, until each of their topics is as even as the racks allow."""
        for topic, of_topic in groupby(sorted(partitions), key=itemgetter(0)):
            brokers = self._brokers
            if not only_new:  # in a tie, the first broker takes and the last one gives, which saves later moves
                brokers = sorted(brokers, key=self._load.total.__getitem__)
            loads = {node_id: self._load.by_topic[topic, node_id] for node_id in brokers}
            self._balancer(list(of_topic), only_new=only_new).run(loads)

    def even_out_topics_and_totals(self) -> None:
        """Make each topic as even as the racks allow, and the totals as even as that permits."""
        self.even_out_topics(self.replicas, only_new=True)  # these are copied anyway
        self.even_out_keeping_topics(only_new=False)  # these moves serve both goals
        self.even_out_topics(self.replicas, only_new=False)
        self.even_out_keeping_topics(only_new=True)
        self.even_out_keeping_topics(only_new=False)

    def even_out_keeping_topics(self, *, only_new: bool) -> None:
        """Even out the totals by moves that make no topic less even. Each such move can permit others of its topic."""
        while self.even_out_replicas(only_new=only_new, keeps_topics=True):
            pass

    def even_out_replicas(self, *, only_new: bool, keeps_topics: bool = False) -> bool:
        """Move replicas from full brokers to empty ones, as far as the racks allow. Return whether any has moved."""
        partitions = [move.topic_partition for move in self.moves()] if only_new else list(self.replicas)
        loads = {node_id: self._load.total[node_id] for node_id in self._brokers}
        before = dict(loads)
        self._balancer(partitions, only_new=only_new, keeps_topics=keeps_topics).run(loads)
        return loads != before

    def _balancer(
        self, partitions: Sequence[TopicPartition], *, only_new: bool, keeps_topics: bool = False
    ) -> _LoadBalancer:
        def allowed(partition: TopicPartition, giver: int, taker: int) -> bool:
            replicas = self.replicas[partition]
            if giver not in replicas or taker in replicas or (only_new and giver in self._before[partition]):
                return False
            if keeps_topics and self._load.by_topic[partition[0], giver] <= self._load.by_topic[partition[0], taker]:
                return False
            same_rack = self._racks.get(giver) == self._racks.get(taker)
            keeps_racks = same_rack or self._in_rack(partition, taker) < self._in_rack(partition, giver)
            return keeps_racks and self._fits(partition, taker)

        return _LoadBalancer(self._load, partitions, allowed, self._replace)


class _Load:
    """Counts the replicas of each broker, in all and by topic."""

    def __init__(self) -> None:
        self.total: Counter[int] = Counter()
        self.by_topic: Counter[tuple[str, int]] = Counter()

    def of(self, partition: TopicPartition, node_id: int) -> tuple[int, int]:
        """The load of a broker: first that of this topic, then all."""
        return self.by_topic[partition[0], node_id], self.total[node_id]

    def count(self, partition: TopicPartition, node_id: int, change: int) -> None:
        """Change the load of a broker."""
        self.total[node_id] += change
        self.by_topic[partition[0], node_id] += change

    def shift(self, step: _Step) -> None:
        """Count a step."""
        partition, giver, taker = step
        self.count(partition, giver, -1)
        self.count(partition, taker, 1)


class _LoadBalancer:
    """Moves replicas between brokers, until they are as even as `allowed` permits (`tautolog.common.leveling`)."""

    def __init__(
        self,
        load: _Load,
        partitions: Sequence[TopicPartition],
        allowed: Callable[[TopicPartition, int, int], bool],
        move: Callable[[TopicPartition, int, int], None],
    ) -> None:
        self._load = load
        self._partitions = partitions
        self._allowed = allowed
        self._move = move
        self._offers: dict[tuple[int, int], _MovablePartitions] = {}

    def run(self, loads: dict[int, int]) -> None:
        """Even out `loads`, which counts the replicas of the brokers that may give and take."""

        def offers(giver: int) -> Iterator[tuple[int, _Step]]:
            for taker in sorted(loads, key=loads.__getitem__):
                if taker != giver and (partition := self._offers_of(giver, taker).best()) is not None:
                    yield taker, (partition, giver, taker)

        level(loads, offers, self._take)

    def _offers_of(self, giver: int, taker: int) -> _MovablePartitions:
        if (giver, taker) not in self._offers:
            by_topic = self._load.by_topic
            offers = self._offers[giver, taker] = _MovablePartitions(
                lambda partition: self._allowed(partition, giver, taker),
                lambda topic: by_topic[topic, taker] - by_topic[topic, giver],
            )
            # With one order for all, a few takers would get the same partitions, and succeed only each other.
            movable = [partition for partition in self._partitions if self._allowed(partition, giver, taker)]
            Random(f"{giver} {taker}").shuffle(movable)  # noqa: S311  # the order is no secret
            for partition in movable:
                offers.add(partition)
        return self._offers[giver, taker]

    def _take(self, step: _Step) -> None:
        self._move(*step)
        self._load.shift(step)
        for offers in self._offers.values():
            offers.add(step[0])


class _MovablePartitions:
    """The partitions that one broker may give to another. A search through all of them for each step would take quadratic time.

    The topic with the lowest `rank` comes first. Entries get out of date, so `best` checks them again.
    """

    def __init__(self, allowed: Callable[[TopicPartition], bool], rank: Callable[[str], int]) -> None:
        self._allowed = allowed
        self._rank = rank
        self._indexes: dict[str, dict[int, None]] = {}
        self._topics: list[tuple[int, int, str]] = []

    def add(self, partition: TopicPartition) -> None:
        """Note a partition, if it may be given now."""
        if self._allowed(partition):
            topic, index = partition
            if topic not in self._indexes:
                heapq.heappush(self._topics, (self._rank(topic), len(self._topics), topic))
            self._indexes.setdefault(topic, {})[index] = None

    def best(self) -> TopicPartition | None:
        """Return a partition that may be given now, or None."""
        while self._topics:
            rank, turn, topic = self._topics[0]
            indexes = self._indexes[topic]
            if not indexes:
                heapq.heappop(self._topics)
                del self._indexes[topic]
            elif rank != self._rank(topic):
                heapq.heapreplace(self._topics, (self._rank(topic), turn, topic))
            elif self._allowed(partition := (topic, next(reversed(indexes)))):
                return partition
            else:
                indexes.popitem()
        return None
