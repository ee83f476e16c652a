"""Orders the replicas of partitions, which decides who leads them. This copies no data.

The first replica is the preferred leader. The second is its successor: it leads when the first one stops. Each of these
places is spread as evenly as the replicas allow: first within each topic, because the loads of topics differ, and then
in total.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeAlias

from tautolog.common.leveling import level
from tautolog.protocol.topic_partition import TopicPartition

_Replicas: TypeAlias = Mapping[TopicPartition, list[int]]
_Swap: TypeAlias = tuple[TopicPartition, int]
"""A partition, and the broker that takes the place."""
_Node: TypeAlias = int | tuple[str, int, int]
"""A broker, or a stop on a chain within one topic: the topic, a broker, and the count of the broker that gave first."""


def even_out_leaders(replicas: _Replicas, brokers: Sequence[int], changeable: Collection[TopicPartition]) -> None:
    """Make `brokers` the preferred leaders of equally many partitions. Only the `changeable` ones are reordered."""
    _Place(0, replicas, brokers, changeable).even_out()


def even_out_successors(replicas: _Replicas, brokers: Sequence[int], changeable: Collection[TopicPartition]) -> None:
    """Make `brokers` the successors in equally many partitions of each preferred leader, which stays."""
    by_leader: dict[int, dict[TopicPartition, list[int]]] = {}
    for partition, nodes in replicas.items():
        if len(nodes) > 1:
            by_leader.setdefault(nodes[0], {})[partition] = nodes
    for leader, led in by_leader.items():
        _Place(1, led, [node_id for node_id in brokers if node_id != leader], changeable).even_out()


class _Place:
    """One place in the lists of replicas. Its broker can swap with each one behind it."""

    def __init__(
        self, place: int, replicas: _Replicas, brokers: Sequence[int], changeable: Collection[TopicPartition]
    ) -> None:
        self._place = place
        self._replicas = replicas
        self._counts: dict[str, Counter[int]] = {}
        self._offers: dict[int, dict[str, dict[int, dict[TopicPartition, None]]]] = {node: {} for node in brokers}
        """By giver, topic and taker, the partitions in which they can swap."""
        for partition, nodes in replicas.items():
            self._counts.setdefault(partition[0], Counter())[nodes[place]] += 1
            if partition in changeable and nodes[place] in self._offers:
                self._offer(partition)

    def _takers(self, partition: TopicPartition) -> list[int]:
        return [node_id for node_id in self._replicas[partition][self._place + 1 :] if node_id in self._offers]

    def _offer(self, partition: TopicPartition) -> None:
        offers = self._offers[self._replicas[partition][self._place]]
        for taker in self._takers(partition):
            offers.setdefault(partition[0], {}).setdefault(taker, {})[partition] = None

    def _swap(self, swap: _Swap | None) -> None:
        if swap is None:
            return
        partition, taker = swap
        nodes = self._replicas[partition]
        giver = nodes[self._place]
        offers = self._offers[giver][partition[0]]
        for node_id in self._takers(partition):
            del offers[node_id][partition]
        if not any(offers.values()):
            del self._offers[giver][partition[0]]
        nodes[nodes.index(taker)] = giver
        nodes[self._place] = taker
        self._counts[partition[0]].update({giver: -1, taker: 1})
        self._offer(partition)

    def even_out(self) -> None:
        totals: Counter[int] = Counter()
        for topic, counts in self._counts.items():
            level({node_id: counts[node_id] for node_id in self._offers}, partial(self._within, topic), self._swap)
            totals.update(counts)
        loads: dict[_Node, int] = {node_id: totals[node_id] for node_id in self._offers}
        level(loads, partial(self._across_topics, loads), self._swap)

    def _within(self, topic: str, giver: int) -> Iterator[tuple[int, _Swap]]:
        offers = self._offers[giver].get(topic, {})
        for taker in sorted(offers, key=self._counts[topic].__getitem__):
            if offers[taker]:
                yield taker, (next(reversed(offers[taker])), taker)

    def _across_topics(self, loads: Mapping[_Node, int], node: _Node) -> Iterator[tuple[_Node, _Swap | None]]:
        """A topic stays as even as it is, if a chain within it ends at a broker with one less than the first."""
        if isinstance(node, int):
            for topic in self._offers[node]:  # one swap is usually enough, which saves a search through all topics
                counts = self._counts[topic]
                for taker, swap in self._within(topic, node):
                    if counts[taker] < counts[node] and loads[taker] + 2 <= loads[node]:
                        yield taker, swap
            for topic in self._offers[node]:
                yield (topic, node, self._counts[topic][node]), None
            return
        topic, giver, first_count = node
        if self._counts[topic][giver] == first_count - 1:
            yield giver, None
        for taker, swap in sorted(self._within(topic, giver), key=lambda offer: loads[offer[0]]):
            yield (topic, taker, first_count), swap
