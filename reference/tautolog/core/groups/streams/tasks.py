"""The tasks of a streams group, and the assignor `sticky` that gives them to the members.

A task processes the partitions with one number of all input topics of a subtopology. One member runs it as an active task. Members of other
processes can run it as a standby task: they keep a copy of its state. A task has the form of a `TopicIdPartition`, so a streams
group moves tasks in the same way as a consumer group moves partitions.

The result of the assignor depends only on its arguments:

* All members get the same number of active tasks, plus or minus one. The same is true for the active tasks that have a state.
* Within these limits a task stays with its member. Otherwise it goes to a member that has a copy of its state.
* No process gets a task twice, because its threads share one directory.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from tautolog.core.groups.assignors import Target
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicIdPartition

CHANGES = Part.GROUPS

ACTIVE: Final = b"A"
STANDBY: Final = b"S"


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
) -> Target:
    """Return the tasks of each member. A stateful task gets `standbys` copies, if there are enough processes."""
    members = dict(sorted(members.items()))
    target: dict[str, list[TopicIdPartition]] = {member: [] for member in members}
    # (task, member): first the owners, then the members with a standby task, then those with the newest state on their disks
    had = sorted((task, member) for member in members for task in before.get(member, ()))
    stored = sorted((-offset, task, member) for member in members for task, offset in members[member].stored.items())
    preferred = [(in_role(task, ACTIVE), member) for task, member in had] + [one[1:] for one in stored]
    for tasks in (stateful, stateless):
        _add_active(target, members, tasks, preferred)
    _add_standbys(target, members, stateful, standbys, set(preferred))
    return {member: frozenset(given) for member, given in target.items()}


def _add_active(
    target: dict[str, list[TopicIdPartition]],
    members: Mapping[str, TaskCandidate],
    tasks: Sequence[TopicIdPartition],
    preferred: Iterable[tuple[TopicIdPartition, str]],
) -> None:
    free = dict.fromkeys(tasks)
    share, larger = divmod(len(free) + sum(map(len, target.values())), len(target))
    larger -= sum(len(given) > share for given in target.values())
    for task, member in preferred:
        if task in free and len(target[member]) < share + (larger > 0):
            larger -= len(target[member]) == share
            target[member].append(task)
            del free[task]
    threads: Counter[str] = Counter()
    queue: list[tuple[int, int, str]] = []
    for member, candidate in members.items():
        threads[candidate.process_id] += 1  # the first threads of all processes come before the second ones
        heapq.heappush(queue, (len(target[member]), threads[candidate.process_id], member))
    for task in free:
        load, thread, member = queue[0]
        target[member].append(task)
        heapq.heapreplace(queue, (load + 1, thread, member))


def _add_standbys(
    target: dict[str, list[TopicIdPartition]],
    members: Mapping[str, TaskCandidate],
    tasks: Sequence[TopicIdPartition],
    standbys: int,
    preferred: set[tuple[TopicIdPartition, str]],
) -> None:
    standbys = min(standbys, len({one.process_id for one in members.values()}) - 1)
    copies = {task: [members[member]] for member, given in target.items() for task in given}
    known: dict[TopicIdPartition, list[str]] = {}
    for task, name in sorted(preferred):
        known.setdefault(task, []).append(name)
    loads: Counter[str] = Counter()
    share = len(tasks) * standbys / len(members)

    def rank(name: str) -> tuple[bool, int, str]:
        return loads[name] >= share, len(target[name]), name

    # Of the members with the same tags, only the first one and those that know the task can be the best.
    ranked: dict[frozenset[tuple[str, str]], list[tuple[bool, int, str]]] = {}
    for name, one in members.items():
        insort(ranked.setdefault(one.tags, []), rank(name))
    for task in sorted(tasks, key=lambda task: -len(known.get(task, ()))) * standbys:
        processes = {copy.process_id for copy in copies[task]}
        tags = {tag for copy in copies[task] for tag in copy.tags}
        names = [name for name in known.get(task, ()) if members[name].process_id not in processes]
        for queue in ranked.values():
            names += islice((name for _, _, name in queue if members[name].process_id not in processes), 1)
        *_, member = min(
            (len(members[name].tags & tags), loads[name] >= share, (task, name) not in preferred, rank(name), name)
            for name in names
        )
        queue = ranked[members[member].tags]
        del queue[bisect_left(queue, rank(member))]
        target[member].append(in_role(task, STANDBY))
        copies[task].append(members[member])
        loads[member] += 1
        insort(queue, rank(member))
