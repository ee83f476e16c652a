"""The tasks of a streams group, and the assignor `sticky` that gives them to the members.

A task processes the partitions with one number of all input topics of a subtopology. One member runs it as an active task. Members of other
processes can run it as a standby task: they keep a copy of its state. A task has the form of a `TopicIdPartition`, so a streams
group moves tasks in the same way as a consumer group moves partitions.

The result of the assignor depends only on its arguments:

* All members get the same number of active tasks, plus or minus one. The same is true for the active tasks that have a state.
* Within these limits a task stays with its member. Otherwise it goes to a member that has a copy of its state.
* No process gets a task twice, because its threads share one directory. The copies of a task have different tags, if
  possible.
* Within these limits, no standby task could move to a member that has two less. Otherwise it stays with its member.
* The tasks that move are chosen so that each subtopology is spread evenly, too (`tautolog.core.groups.division`).
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, islice, takewhile
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.groups.assignors import Assigning, Target
from tautolog.core.groups.division import PARTITION, Holdings, divide
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

ACTIVE: Final = b"A"
STANDBY: Final = b"S"

_CHOICES: Final = 4
"""A new standby task goes to one of so many emptiest members: to that with the fewest tasks of its subtopology."""
_MEMBER: Final = 5
"""The cost of checking one member for a standby task."""

_Tags: TypeAlias = frozenset[tuple[str, str]]


def task(subtopology_id: str, index: int, role: bytes = ACTIVE) -> TopicIdPartition:
    """Return a task. The role and the subtopology are in the place of a topic id."""
    return role + subtopology_id.encode(), index


def in_role(task: TopicIdPartition, role: bytes) -> TopicIdPartition:
    """Return the same task with this role."""
    return role + task[0][1:], task[1]


def tasks_in(lists: Iterable[Any] | None, role: bytes) -> list[TopicIdPartition]:
    """Return the tasks in the `TaskIds` of a message or a record."""
    return [task(ids.subtopology_id, index, role) for ids in lists or () for index in ids.partitions]


def by_subtopology(tasks: Iterable[TopicIdPartition], role: bytes) -> list[tuple[str, list[int]]]:
    """Return the tasks with this role, in order.

    >>> by_subtopology([task("0", 2), task("0", 1), task("1", 0, STANDBY)], ACTIVE)
    [('0', [1, 2])]
    """
    return [(key[1:].decode(), indexes) for key, indexes in by_topic(tasks).items() if key.startswith(role)]


class TaskCandidate(NamedTuple):
    """A member for the assignor. `stored` has the offset of each task whose state is on its disk."""

    process_id: str
    tags: frozenset[tuple[str, str]] = frozenset()
    """The copies of a task should have different values of these tags, for example different zones."""
    stored: Mapping[TopicIdPartition, int] = {}


def assign_tasks(
    members: Mapping[str, TaskCandidate],
    stateful: Sequence[TopicIdPartition],
    stateless: Sequence[TopicIdPartition],
    standbys: int,
    before: Target,
) -> Assigning:
    """Return the tasks of each member. A stateful task gets `standbys` copies, if there are enough processes."""
    members = _in_turns(members)
    owners: list[tuple[TopicIdPartition, str]] = []
    holders: list[tuple[TopicIdPartition, str]] = []
    stored: list[tuple[int, TopicIdPartition, str]] = []
    for member, candidate in members.items():
        had = sorted(before.get(member, ()))
        owners += [(task, member) for task in had if task[0].startswith(ACTIVE)]
        holders += [(in_role(task, ACTIVE), member) for task in had if task[0].startswith(STANDBY)]
        stored += [(-offset, task, member) for task, offset in candidate.stored.items()]
        yield PARTITION * (len(had) + len(candidate.stored))
    on_disk = [(task, member) for _, task, member in sorted(stored)]  # the newest state comes first
    with_state = yield from divide(dict.fromkeys(members, 0), stateful, owners, holders + on_disk)
    without_state = yield from divide(with_state.loads, stateless, owners)
    copies = _Standbys(members, with_state, without_state.loads, standbys)
    yield from copies.place(holders, owners + on_disk)
    yield from copies.even_out()
    target = {}
    for member in sorted(members):
        standby_tasks = [in_role(task, STANDBY) for task in copies.holdings.of(member)]
        target[member] = frozenset([*with_state.of(member), *without_state.of(member), *standby_tasks])
        yield len(target[member])
    return target


def _in_turns(members: Mapping[str, TaskCandidate]) -> dict[str, TaskCandidate]:
    """Order the members so that the first threads of all processes come before the second ones."""
    threads: Counter[str] = Counter()
    turns = []
    for member in sorted(members):
        threads[members[member].process_id] += 1
        turns.append((threads[members[member].process_id], member))
    return {member: members[member] for _, member in sorted(turns)}


class _Standbys:
    """Chooses the members for the standby tasks. `holdings` has these tasks in the role `ACTIVE`."""

    def __init__(
        self, members: Mapping[str, TaskCandidate], stateful: Holdings, active: Mapping[str, int], standbys: int
    ) -> None:
        self._members = members
        self._active = active
        self._count = min(standbys, len({candidate.process_id for candidate in members.values()}) - 1)
        self._copies = {task: [member] for member in members for task in stateful.of(member)}
        """The members that have each task, starting with the active one."""
        self._sizes = Counter(subtopology for subtopology, _ in self._copies)
        self.holdings = Holdings(dict.fromkeys(members, 0))
        self._queues: dict[_Tags, list[tuple[int, int, str]]] = {}
        """The members with the same tags, starting with the emptiest."""
        for member, candidate in members.items():
            insort(self._queues.setdefault(candidate.tags, []), self._rank(member))

    def _rank(self, member: str) -> tuple[int, int, str]:
        return self.holdings.loads[member], self._active[member], member

    @contextmanager
    def _changing(self, *members: str) -> Iterator[None]:
        """Keep the queues in order while the loads of these members change."""
        queues = {member: self._queues[self._members[member].tags] for member in members}
        for member, queue in queues.items():
            del queue[bisect_left(queue, self._rank(member))]
        yield
        for member, queue in queues.items():
            insort(queue, self._rank(member))

    def _conflicts(self, member: str, others: Iterable[str]) -> tuple[bool, int]:
        """Return whether the member's process has one of the other copies, and how many tags it shares with them."""
        candidate = self._members[member]
        copies = [self._members[other] for other in others]
        shared_tags = sum(len(candidate.tags & copy.tags) for copy in copies)
        return any(copy.process_id == candidate.process_id for copy in copies), shared_tags

    def _emptiest(self, others: Sequence[str]) -> Iterator[str]:
        """Yield for each set of tags the first few members whose processes have none of the other copies."""
        processes = {self._members[other].process_id for other in others}
        for queue in self._queues.values():
            yield from islice((name for *_, name in queue if self._members[name].process_id not in processes), _CHOICES)

    def place(
        self, holders: Iterable[tuple[TopicIdPartition, str]], with_state: Iterable[tuple[TopicIdPartition, str]]
    ) -> Work:
        """Give each task its copies. The holders of a standby task keep it, unless others have better tags."""
        holding: dict[TopicIdPartition, list[str]] = {}
        storing: dict[TopicIdPartition, list[str]] = {}
        for members, pairs in ((holding, holders), (storing, with_state)):
            for task, member in pairs:
                members.setdefault(task, []).append(member)
                yield 1
        for _ in range(self._count):
            for task in sorted(self._copies, key=lambda task: (not self._stays(task, holding.get(task, ())), task)):
                self._add_copy(task, holding.get(task, ()), storing.get(task, ()))
                yield _MEMBER * _CHOICES * len(self._queues)

    def _stays(self, task: TopicIdPartition, holders: Sequence[str]) -> bool:
        return any(holder not in self._copies[task] for holder in holders)

    def _add_copy(self, task: TopicIdPartition, holders: Sequence[str], storing: Sequence[str]) -> None:
        copies, loads = self._copies[task], self.holdings.loads
        part = self._count / len(self._members)

        def drawbacks(member: str) -> tuple[object, ...]:
            of_subtopology = len(self.holdings.of_topic(member, task[0]))
            conflicts = self._conflicts(member, copies)
            is_full = loads[member] >= part * len(self._copies)
            is_prepared = member in storing and not is_full and of_subtopology < part * self._sizes[task[0]]
            return conflicts, member not in holders, not is_prepared, is_full, of_subtopology, self._rank(member)

        member = min(chain(holders, storing, self._emptiest(copies)), key=drawbacks)
        with self._changing(member):
            self.holdings.add(member, task)
        copies.append(member)

    def even_out(self) -> Work:
        """Move standby tasks to members with at least two less, as far as processes and tags allow."""
        loads = self.holdings.loads
        has_moved = True
        while has_moved:
            has_moved = False
            givers = sorted((-load, member) for member, load in loads.items())
            while givers:
                _, giver = heapq.heappop(givers)
                if (yield from self._give_one(giver)):
                    has_moved = True
                    heapq.heappush(givers, (-loads[giver], giver))

    def _give_one(self, giver: str) -> Generator[int, None, bool]:
        holdings = self.holdings
        limit = holdings.loads[giver] - 2
        # With unequal zones or processes, most takers fail for the same reason, so only one of each kind is tried.
        useless_tags: set[_Tags] = set()
        tried: set[tuple[str, _Tags]] = set()

        def takers(tags: _Tags) -> Iterator[tuple[int, int, str]]:
            return takewhile(lambda rank: rank[0] <= limit and tags not in useless_tags, self._queues[tags])

        yield len(self._queues)
        for _, _, taker in heapq.merge(*map(takers, self._queues)):
            process_id, tags, _ = self._members[taker]
            if (process_id, tags) in tried:
                yield 1
                continue
            tried.add((process_id, tags))
            surpluses = holdings.surpluses(giver, taker)
            yield _MEMBER + len(surpluses)
            for subtopology in sorted(surpluses, key=surpluses.__getitem__, reverse=True):
                task = yield from self._movable(subtopology, giver, taker)
                if task is not None:
                    with self._changing(giver, taker):
                        holdings.move(task, giver, taker)
                    self._copies[task][self._copies[task].index(giver)] = taker
                    return True
            if not (yield from self._has_suitable_tags(taker, giver)):
                useless_tags.add(tags)
        return False

    def _has_suitable_tags(self, taker: str, giver: str) -> Generator[int, None, bool]:
        """Return whether the taker's tags are as good as the giver's for one of its tasks."""
        for task in self.holdings.of(giver):
            others = [member for member in self._copies[task] if member != giver]
            if self._conflicts(taker, others)[1] <= self._conflicts(giver, others)[1]:
                return True
            yield _MEMBER
        return False

    def _movable(self, subtopology: bytes, giver: str, taker: str) -> Generator[int, None, TopicIdPartition | None]:
        """Return a task that the taker may have. The newest come first, because the giver may not have their state."""
        for task in reversed(self.holdings.of_topic(giver, subtopology)):
            others = [member for member in self._copies[task] if member != giver]
            if self._conflicts(taker, others) <= self._conflicts(giver, others):
                return task
            yield _MEMBER
        return None
