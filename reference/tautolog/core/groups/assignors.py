"""The assignors of the coordinator: they decide which member of a consumer group gets which partition.

    uniform    each member gets the same number of partitions, plus or minus one, and keeps as many of its partitions as possible
    range      each member gets a range of the partitions of each topic, in the order of the members
    simple     for share groups: if there are more members than partitions, several members get the same partition

The result depends only on the arguments, not on the order in which members joined. The assignors are generators, so
that a large group gets its assignment in slices (`tautolog.core.groups.target_jobs`).
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from itertools import groupby, islice
from operator import itemgetter
from typing import Final, TypeAlias

from tautolog.core.groups.division import PARTITION, divide
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

Readers: TypeAlias = Mapping[str, frozenset[bytes]]
"""The topics that each member reads, by id. The order of the members is important for `assign_ranges`."""

Sizes: TypeAlias = Mapping[bytes, int]
"""The number of partitions of each topic."""

Target: TypeAlias = Mapping[str, frozenset[TopicIdPartition]]
"""The partitions of each member."""

Assigning: TypeAlias = Generator[int, None, Target]
"""The work of an assignor. It yields its costs (`tautolog.core.runtime.slices`), and returns the target."""

_LOOKUPS: Final = 4
"""So many members are looked up for one unit of cost."""


def _by_topic(readers: Readers) -> Generator[int, None, dict[bytes, list[str]]]:
    """Return the members that read each topic, in their order. The topics are sorted."""
    members: dict[bytes, list[str]] = {}
    for member, topics in readers.items():
        for topic in topics:
            members.setdefault(topic, []).append(member)
        yield len(topics) // _LOOKUPS
    return dict(sorted(members.items()))


def _frozen(given: Mapping[str, Iterable[TopicIdPartition]]) -> Assigning:
    target = {}
    for member, partitions in given.items():
        target[member] = frozenset(partitions)
        yield 1 + len(target[member]) // _LOOKUPS
    return target


def assign_ranges(readers: Readers, sizes: Sizes, before: Target) -> Assigning:  # noqa: ARG001  # like the others
    """Divide the partitions of each topic into ranges. The first members get one partition more.

    >>> from tautolog.core.runtime.slices import finish
    >>> ids = {"a": frozenset([b"t"]), "b": frozenset([b"t"])}
    >>> {member: sorted(partitions) for member, partitions in finish(assign_ranges(ids, {b"t": 3}, {})).items()}
    {'a': [(b't', 0), (b't', 1)], 'b': [(b't', 2)]}
    """
    target: dict[str, list[TopicIdPartition]] = {member: [] for member in readers}
    subscribers = yield from _by_topic(readers)
    for topic, members in subscribers.items():
        size = sizes.get(topic, 0)
        indexes = iter(range(size))
        for number, member in enumerate(members[:size]):
            share = size // len(members) + (number < size % len(members))
            target[member] += [(topic, index) for index in islice(indexes, share)]
        yield PARTITION * size
    return (yield from _frozen(target))


def assign_evenly(readers: Readers, sizes: Sizes, before: Target) -> Assigning:
    """Give each member the same number of partitions, and move as few as possible.

    >>> from tautolog.core.runtime.slices import finish
    >>> ids = {"a": frozenset([b"t"]), "b": frozenset([b"t"])}
    >>> target = finish(assign_evenly(ids, {b"t": 4}, {"a": frozenset((b"t", index) for index in range(4))}))
    >>> {member: sorted(partitions) for member, partitions in target.items()}
    {'a': [(b't', 0), (b't', 1)], 'b': [(b't', 2), (b't', 3)]}
    """
    readers = dict(sorted(readers.items()))
    if len(set(readers.values())) == 1:
        return _same_topics(readers, sizes, before)
    return _different_topics(readers, sizes, before)


def _same_topics(readers: Readers, sizes: Sizes, before: Target) -> Assigning:
    """All members read the same topics, so each can get each partition."""
    topics = next(iter(readers.values()))
    free = {(topic, index): None for topic in sorted(topics & sizes.keys()) for index in range(sizes[topic])}
    share, larger = divmod(len(free), len(readers))
    target: dict[str, list[TopicIdPartition]] = {}
    for member in readers:
        kept = sorted(partition for partition in before.get(member, ()) if partition in free)
        keeps_more = larger > 0 and len(kept) > share
        larger -= keeps_more
        target[member] = kept[: share + keeps_more]
        for partition in target[member]:
            del free[partition]
        yield PARTITION * len(kept)
    rest = iter(free)
    for partitions in target.values():
        partitions.extend(islice(rest, max(share - len(partitions), 0)))
    for partitions, partition in zip(
        [partitions for partitions in target.values() if len(partitions) == share], rest, strict=False
    ):
        partitions.append(partition)
    return (yield from _frozen(target))


def _different_topics(readers: Readers, sizes: Sizes, before: Target) -> Assigning:
    """Members read different topics. Give free partitions to the members with the fewest, and then move some to such members."""
    subscribers = yield from _by_topic(readers)
    able = {topic: members for topic, members in subscribers.items() if topic in sizes}
    held: dict[bytes, dict[str, list[int]]] = {topic: {} for topic in able}
    loads = dict.fromkeys(readers, 0)
    taken: set[TopicIdPartition] = set()  # after a crash between two batches, `before` can have a partition twice
    for member, topics in readers.items():
        for topic, index in sorted(before.get(member, ())):
            if topic in topics and 0 <= index < sizes.get(topic, 0) and (topic, index) not in taken:
                taken.add((topic, index))
                held[topic].setdefault(member, []).append(index)
                loads[member] += 1
        yield PARTITION * loads[member]
    for topic, members in sorted(able.items(), key=lambda item: len(item[1])):
        free = [index for index in range(sizes[topic]) if (topic, index) not in taken]
        queue = _emptiest_first(members, loads) if free else []
        for index in free:
            _, member = queue[0]
            held[topic].setdefault(member, []).append(index)
            loads[member] += 1
            heapq.heapreplace(queue, (loads[member], member))
        yield PARTITION * sizes[topic] + len(queue) // _LOOKUPS
    has_moved = True
    while has_moved:
        has_moved = False
        for topic, here in held.items():
            moved = _level(here, able[topic], loads)
            has_moved |= moved > 0
            yield PARTITION * (1 + moved) + len(able[topic]) // _LOOKUPS
    target: dict[str, list[TopicIdPartition]] = {member: [] for member in readers}
    for topic, here in held.items():
        for member, indexes in here.items():
            target[member] += [(topic, index) for index in indexes]
        yield sizes[topic]
    return (yield from _frozen(target))


def _emptiest_first(members: list[str], loads: Mapping[str, int]) -> list[tuple[int, str]]:
    queue = list(zip(map(loads.__getitem__, members), members, strict=True))
    heapq.heapify(queue)
    return queue


def _level(here: dict[str, list[int]], members: list[str], loads: dict[str, int]) -> int:
    """Move partitions of one topic to members with at least two partitions less. Return how many were moved.

    A move updates each member only in its own queue. The caller repeats this until nothing moves, and so sees what that has missed.
    """
    givers = sorted((-loads[member], member) for member, indexes in here.items() if indexes)
    if not givers or loads[givers[0][1]] < min(map(loads.__getitem__, members)) + 2:
        return 0
    takers = _emptiest_first(members, loads)
    moved = 0
    while givers and loads[most := givers[0][1]] - loads[least := takers[0][1]] >= 2:
        here.setdefault(least, []).append(here[most].pop())
        loads[most] -= 1
        loads[least] += 1
        heapq.heapreplace(takers, (loads[least], least))
        if here[most]:
            heapq.heapreplace(givers, (-loads[most], most))
        else:
            heapq.heappop(givers)
        moved += 1
    return moved


def assign_shared(readers: Readers, partitions: Collection[TopicIdPartition], before: Target) -> Assigning:
    """Give each partition to the same number of members, and each member the same number of partitions, plus or minus one.

    If the members read different topics, this applies to each topic. Move as few partitions as possible. Within that
    limit, members that read the same topics get equally much of each (`tautolog.core.groups.division`).

    >>> from tautolog.core.runtime.slices import finish
    >>> readers = dict.fromkeys("abc", frozenset([b"t"]))
    >>> target = finish(assign_shared(readers, [(b"t", 0), (b"t", 1)], {}))
    >>> {member: sorted(partitions) for member, partitions in target.items()}
    {'a': [(b't', 0), (b't', 1)], 'b': [(b't', 0)], 'c': [(b't', 1)]}
    """
    if len(set(readers.values())) > 1:
        return (yield from _share_each_topic(readers, partitions, before))
    topics = frozenset().union(*islice(readers.values(), 1))
    wanted = sorted(partition for partition in partitions if partition[0] in topics)
    if 0 < len(readers) <= len(wanted) and len(topics) > 1:
        owners = ((partition, member) for member in readers for partition in sorted(before.get(member, ())))
        holdings = yield from divide(dict.fromkeys(readers, 0), wanted, owners)
        return (yield from _frozen({member: holdings.of(member) for member in readers}))
    target: dict[str, list[TopicIdPartition]] = {member: [] for member in readers}
    yield from _share(list(readers), wanted, before, target)
    return (yield from _frozen(target))


def _share_each_topic(readers: Readers, partitions: Collection[TopicIdPartition], before: Target) -> Assigning:
    indexes = by_topic(partitions)
    had: dict[bytes, dict[str, tuple[TopicIdPartition, ...]]] = {topic: {} for topic in indexes}
    for member in readers:
        for topic, same in groupby(sorted(before.get(member, ())), key=itemgetter(0)):
            if topic in had:
                had[topic][member] = tuple(same)
        yield PARTITION * len(before.get(member, ()))
    target: dict[str, list[TopicIdPartition]] = {member: [] for member in readers}
    subscribers = yield from _by_topic(readers)
    for topic, members in subscribers.items():
        yield from _share(members, [(topic, index) for index in indexes.get(topic, ())], had.pop(topic, {}), target)
    return (yield from _frozen(target))


def _share(
    members: list[str],
    partitions: list[TopicIdPartition],
    before: Mapping[str, Collection[TopicIdPartition]],
    target: dict[str, list[TopicIdPartition]],
) -> Work:
    """Divide `partitions` among `members`, and add the result to `target`.

    Each of these members can read each of these partitions.
    """
    if not members or not partitions:
        return
    holders = -(-len(members) // len(partitions))  # the members of each partition
    share, larger = divmod(holders * len(partitions), len(members))
    held = dict.fromkeys(partitions, 0)
    given: dict[str, set[TopicIdPartition]] = {}
    for member in members:
        kept = sorted(partition for partition in before.get(member, ()) if held.get(partition, holders) < holders)
        keeps_more = larger > 0 and len(kept) > share
        larger -= keeps_more
        given[member] = set(kept[: share + keeps_more])
        for partition in given[member]:
            held[partition] += 1
        yield PARTITION + len(kept)
    queue = [(count, partition) for partition, count in held.items() if count < holders]
    heapq.heapify(queue)
    for member, own in given.items():
        gets_more = larger > 0 and len(own) <= share
        larger -= gets_more
        passed = []
        while queue and len(own) < share + gets_more:
            count, partition = heapq.heappop(queue)
            if partition in own:
                passed.append((count, partition))
                continue
            own.add(partition)
            if count + 1 < holders:
                heapq.heappush(queue, (count + 1, partition))
        for item in passed:
            heapq.heappush(queue, item)
        target[member] += own
        yield PARTITION * len(own)


ASSIGNORS: Final[Mapping[str, Callable[[Readers, Sizes, Target], Assigning]]] = {
    "uniform": assign_evenly,
    "range": assign_ranges,
}
"""The assignors by their names in `group.consumer.assignors`."""
