"""Divides partitions among members that can all take each of them: the tasks of Streams, or those of a share group.

The goals, of which an earlier one wins:

1. The members get the same number of partitions, plus or minus one.
2. As few partitions as possible leave their owners.
3. A partition that moves goes to a member that is prepared for it.
4. The members get equally many partitions of each topic, because the loads of topics differ. A first assignment reaches
   this, plus or minus one. Later ones choose the partitions that move so that they stay close to it.
"""

from __future__ import annotations

import heapq
from collections.abc import Generator, Iterable, Mapping, Sequence
from itertools import chain, groupby
from operator import itemgetter
from typing import Final

from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

PARTITION: Final = 2
"""The cost of giving one partition to a member."""


class Holdings:
    """The partitions of each member, by topic. `loads` may start above 0, for partitions that are kept elsewhere."""

    def __init__(self, loads: Mapping[str, int]) -> None:
        self.loads = dict(loads)
        self._topics: dict[str, dict[bytes, dict[TopicIdPartition, None]]] = {member: {} for member in loads}

    def add(self, member: str, partition: TopicIdPartition) -> None:
        self._topics[member].setdefault(partition[0], {})[partition] = None
        self.loads[member] += 1

    def move(self, partition: TopicIdPartition, giver: str, taker: str) -> None:
        topics = self._topics[giver]
        del topics[partition[0]][partition]
        if not topics[partition[0]]:
            del topics[partition[0]]
        self.loads[giver] -= 1
        self.add(taker, partition)

    def of(self, member: str) -> Iterable[TopicIdPartition]:
        return chain.from_iterable(self._topics[member].values())

    def of_topic(self, member: str, topic: bytes) -> dict[TopicIdPartition, None]:
        return self._topics[member].get(topic, {})

    def surpluses(self, giver: str, taker: str) -> dict[bytes, int]:
        """Return for each topic of the giver how many more partitions it has than the taker."""
        taken = self._topics[taker]
        return {topic: len(held) - len(taken.get(topic, ())) for topic, held in self._topics[giver].items()}


def divide(
    loads: Mapping[str, int],
    partitions: Iterable[TopicIdPartition],
    owners: Iterable[tuple[TopicIdPartition, str]],
    prepared: Sequence[tuple[TopicIdPartition, str]] = (),
) -> Generator[int, None, Holdings]:
    """Return the partitions of each member.

    `loads` has the members, with the number of partitions that they have besides these, which may differ by one. Of
    equal members, and of equal pairs in `owners` and `prepared`, the first wins.
    """
    holdings = Holdings(loads)
    free = dict.fromkeys(sorted(partitions))
    yield len(free)
    division = _Division(holdings, free)
    for partition, member in owners:
        if partition in free:
            del free[partition]
            holdings.add(member, partition)
        yield PARTITION
    yield from division.deal(prepared)
    yield from division.shed(prepared)
    return holdings


class _Division:
    def __init__(self, holdings: Holdings, free: dict[TopicIdPartition, None]) -> None:
        self._holdings = holdings
        self._free = free
        members = len(holdings.loads)
        self._share, self._larger = divmod(len(free) + sum(holdings.loads.values()), members)
        self._topic_shares = {topic: len(list(same)) / members for topic, same in groupby(free, key=itemgetter(0))}

    def _has_room(self, member: str) -> bool:
        return self._holdings.loads[member] < self._share + (self._larger > 0)

    def _give(self, member: str, partition: TopicIdPartition) -> None:
        self._larger -= self._holdings.loads[member] == self._share
        self._holdings.add(member, partition)
        del self._free[partition]

    def deal(self, prepared: Sequence[tuple[TopicIdPartition, str]]) -> Work:
        """Give out the partitions without an owner. No member gets one that it would have to shed again."""
        holdings, loads = self._holdings, self._holdings.loads
        self._larger -= sum(load > self._share for load in loads.values())
        for only_below_share in (True, False):
            for partition, member in prepared:
                if partition in self._free and self._has_room(member):
                    held = len(holdings.of_topic(member, partition[0]))
                    if held < self._topic_shares[partition[0]] or not only_below_share:
                        self._give(member, partition)
                yield 1
        for topic, partitions in groupby(list(self._free), key=itemgetter(0)):
            takers = enumerate(filter(self._has_room, loads))
            queue = [(len(holdings.of_topic(member, topic)), loads[member], turn, member) for turn, member in takers]
            heapq.heapify(queue)
            yield len(loads)
            for partition in partitions:
                while not self._has_room(queue[0][-1]):
                    heapq.heappop(queue)
                held, load, turn, member = queue[0]
                self._give(member, partition)
                heapq.heapreplace(queue, (held + 1, load + 1, turn, member))
                yield PARTITION

    def shed(self, prepared: Sequence[tuple[TopicIdPartition, str]]) -> Work:
        """Move partitions from the fullest members to the emptiest, until they differ by one at most."""
        holdings, loads = self._holdings, self._holdings.loads
        wanted: dict[tuple[str, bytes], list[TopicIdPartition]] = {}
        for partition, member in prepared:
            wanted.setdefault((member, partition[0]), []).append(partition)
            yield 1
        givers = sorted((-load, -turn, member) for turn, (member, load) in enumerate(loads.items()))
        takers = sorted((load, turn, member) for turn, (member, load) in enumerate(loads.items()))
        while loads[giver := givers[0][-1]] >= loads[taker := takers[0][-1]] + 2:
            surpluses = holdings.surpluses(giver, taker)
            topic = max(reversed(surpluses), key=surpluses.__getitem__)
            held = holdings.of_topic(giver, topic)
            known = (partition for partition in wanted.get((taker, topic), ()) if partition in held)
            holdings.move(next(known, None) or next(reversed(held)), giver, taker)
            heapq.heapreplace(givers, (-loads[giver], *givers[0][1:]))
            heapq.heapreplace(takers, (loads[taker], *takers[0][1:]))
            yield PARTITION + len(surpluses) // 2
