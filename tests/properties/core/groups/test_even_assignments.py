"""The tasks of Streams and the partitions of share groups are even for each topic, and few move when members change."""

from collections import Counter
from functools import partial
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from support.evenness import spread
from tautolog.core.groups.assignors import assign_shared
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, TaskCandidate, assign_tasks, in_role, task
from tautolog.core.runtime.slices import finish

pytestmark = pytest.mark.slow

SIZES = st.lists(st.integers(1, 4) | st.integers(1, 48), min_size=1, max_size=6)
MEMBERS = st.sets(st.sampled_from("abcdefghijkl"), min_size=1).map(sorted)


def tasks_of(sizes):
    return [task(str(number), index) for number, size in enumerate(sizes) for index in range(size)]


def streams(members, tasks, before, standbys=1):
    return finish(assign_tasks({name: TaskCandidate(name) for name in members}, tasks, [], standbys, before))


def share(members, partitions, before):
    return finish(assign_shared(dict.fromkeys(members, frozenset(key for key, _ in partitions)), partitions, before))


def spread_of(target, prefix):
    """`prefix` is a role, or a role with a subtopology."""
    return spread((name for name, tasks in target.items() for key, _ in tasks if key.startswith(prefix)), target)


def spread_in_topics(target, role=ACTIVE):
    keys = {key for tasks in target.values() for key, _ in tasks if key.startswith(role)}
    return max((spread_of(target, key) for key in keys), default=0)


def owners(target):
    return {partition: name for name, tasks in target.items() for partition in tasks if partition[0].startswith(ACTIVE)}


@pytest.mark.parametrize("assign", [streams, share])
@given(SIZES, MEMBERS, MEMBERS)
def test_first_assignment_is_even_for_each_topic_and_the_next_moves_the_minimum(assign, sizes, first, second):
    partitions = tasks_of([*sizes, 12])
    before = assign(first, partitions, {})
    assert spread_in_topics(before) <= 1
    target = assign(second, partitions, before)
    assert sorted(owners(target)) == partitions
    assert spread_of(before, ACTIVE) <= 1
    assert spread_of(target, ACTIVE) <= 1
    had = Counter(owners(before).values())
    quota, larger = divmod(len(partitions), len(second))
    can_stay = sum(min(had[name], quota) for name in second) + min(larger, sum(had[name] > quota for name in second))
    assert len(owners(before).items() & owners(target).items()) == can_stay
    assert assign(second, partitions, target) == target


@pytest.mark.parametrize(
    ("assign", "has_standbys"), [(streams, True), (partial(streams, standbys=0), False), (share, False)]
)
def test_topics_do_not_drift_apart_while_members_come_and_go(assign, has_standbys):
    """The fewest moves come first, and so does a takeover by the member that has the standby task."""
    random, spreads = Random(0), []
    for _ in range(12):
        partitions = tasks_of(random.choice([12, 24, random.randint(12, 48)]) for _ in range(random.randint(2, 5)))
        members, target = set(), {}
        for _ in range(30):
            members = members ^ {random.choice("abcdefghijkl")} or members
            target = assign(sorted(members), partitions, target)
            spreads.append(max(spread_in_topics(target), spread_in_topics(target, STANDBY)))
    assert has_standbys or max(spreads) <= 4
    assert sum(spreads) < 2 * len(spreads)


@given(SIZES, st.lists(MEMBERS, min_size=1, max_size=3), st.integers(1, 2), st.integers(1, 3), st.integers(1, 3))
def test_no_standby_task_could_move_to_an_emptier_member(sizes, generations, standbys, threads, zones):
    tasks, target = tasks_of(sizes), {}
    for names in generations:
        processes = {name: ord(name) // threads for name in names}
        members = {
            name: TaskCandidate(str(process), frozenset([("zone", str(process % zones))]))
            for name, process in processes.items()
        }
        target = finish(assign_tasks(members, tasks, [], standbys, target))
    assert finish(assign_tasks(members, tasks, [], standbys, target)) == target
    loads = Counter(name for name in names for key, _ in target[name] if key.startswith(STANDBY))

    def diversity(copies):
        return len({processes[name] for name in copies}), len({members[name].tags for name in copies})

    for active, owner in owners(target).items():
        holders = {name for name in names if in_role(active, STANDBY) in target[name]}
        copies = {owner, *holders}
        assert diversity(copies) == tuple(min(1 + standbys, count) for count in diversity(names))
        for holder in holders:
            emptier = [name for name in names if loads[name] + 2 <= loads[holder]]
            assert all(diversity(copies - {holder} | {name}) < diversity(copies) for name in emptier)


@pytest.mark.quick("sizes0")
@pytest.mark.parametrize("sizes", [[48], [12] * 4])
def test_each_new_instance_gets_its_share_of_the_standby_tasks(sizes):
    """Apache Kafka gives 24, 16 and 12 to each of two, three and four instances."""
    target = {}
    for members in ("a", "ab", "abc", "abcd"):
        target = streams(members, tasks_of(sizes), target)
        assert spread_of(target, ACTIVE) == spread_of(target, STANDBY) == 0
        assert spread_in_topics(target) == 0
        assert spread_in_topics(target, STANDBY) <= 2
