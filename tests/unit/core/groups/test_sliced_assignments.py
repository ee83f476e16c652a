"""A very large group gets its target assignment in slices, and may change meanwhile."""

from random import Random

import pytest

from support.calls import calls
from support.groups.consumer_members import ConsumerMember
from support.groups.group_world import GroupWorld
from support.groups.share_states import ShareMember
from tautolog.core.groups import target_jobs
from tautolog.core.groups.assignors import assign_evenly, assign_ranges, assign_shared
from tautolog.core.groups.streams.tasks import TaskCandidate, assign_tasks, task
from tautolog.core.runtime.limits import NodeLimits

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.consumer.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
}


@pytest.fixture
def world(monkeypatch):
    """Each assignment needs several slices."""
    world = GroupWorld(SETTINGS, [("t", 6), ("u", 6)]).ready()
    monkeypatch.setattr(target_jobs, "AT_ONCE", 0)
    monkeypatch.setattr(NodeLimits, "slice_cost", 2)
    return world


def converge(world, *members):
    for _ in range(6):
        list(world.wait(200))
        for member in members:
            member.beat()
    return [len(member.owned) for member in members]


@pytest.mark.parametrize("kind", [ConsumerMember, ShareMember])
def test_members_that_join_and_leave_during_an_assignment_get_the_next_one(world, kind):
    first, second, third = (kind(world, name, "t", "u") for name in "abc")
    assert converge(world, first) == [12]
    second.beat()
    group = world.groups.groups["g"]
    begun = group.epoch
    third.beat()
    second.request(-1)
    assert group.assignment_epoch < begun
    list(world.wait(200))
    first.beat()
    assert group.assignment_epoch == begun < group.epoch
    assert "b" not in group.targets
    assert converge(world, first, third) == [6, 6]
    assert len(set(first.owned) | set(third.owned)) == 12


def test_static_member_that_is_replaced_during_an_assignment_passes_its_target_on(world):
    first = ConsumerMember(world, "a", "t")
    converge(world, first)
    old, new = (ConsumerMember(world, name, "t", instance_id="i") for name in "bc")
    old.beat()
    old.request(-2, instance_id="i")
    new.beat()
    assert converge(world, first, new) == [3, 3]


def test_assignment_for_a_change_that_was_not_written_is_dropped(world):
    first = ConsumerMember(world, "a", "t")
    converge(world, first)
    world.disk_full = True
    assert ConsumerMember(world, "b", "t").beat().error_code
    world.disk_full = False
    third = ConsumerMember(world, "c", "u")
    third.beat()
    assert converge(world, first, third) == [6, 6]


def test_topic_that_is_deleted_during_an_assignment_leaves_with_the_next_one(world):
    member = ConsumerMember(world, "a", "t", "u")
    member.beat()
    world.controller.drop("u")
    assert converge(world, member) == [6]


def large_assignment(name, size):
    """As many members as topics. Each member reads half of them, and the first one has had all partitions."""
    random = Random(0)
    sizes = {b"A%d" % number: 4 for number in range(size)}
    partitions = [(topic, index) for topic in sizes for index in range(4)]
    readers = {str(number): frozenset(random.sample(list(sizes), size // 2)) for number in range(size)}
    before = {"0": frozenset(partitions)}
    return {
        "uniform": assign_evenly(readers, sizes, before),
        "range": assign_ranges(readers, sizes, before),
        "share": assign_shared(readers, partitions, before),
        "share, same topics": assign_shared(dict.fromkeys(readers, frozenset(sizes)), partitions, before),
        "streams": assign_tasks({member: TaskCandidate(member) for member in readers}, partitions, [], 1, before),
    }[name]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["uniform", "range", "share", "share, same topics", "streams"])
def test_work_between_two_pauses_does_not_grow_with_members_times_topics(name):
    def longest(size):
        work, costs, counts = large_assignment(name, size), [], []
        while not costs or costs[-1] is not None:
            counts.append(calls(lambda: costs.append(next(work, None))))
        assert sum(counts) < 10 * sum(costs[:-1]) + 10 * len(costs), "the costs do not cover the work"
        return max(counts)

    assert longest(100) < 6 * longest(20)


@pytest.mark.quick("zones")
@pytest.mark.parametrize("unequal", ["zones", "processes"])
def test_standby_tasks_that_cannot_be_even_do_not_cost_members_times_tasks(unequal):
    """A quarter of the members must keep the copies of all others, so they cannot give any to an emptier member."""

    def candidate(number):
        side = str(number % 4 == 0)
        return TaskCandidate(str(number), frozenset([("zone", side)])) if unequal == "zones" else TaskCandidate(side)

    def cost(size):
        members = {str(number): candidate(number) for number in range(size)}
        tasks = [task(str(subtopology), index) for subtopology in range(10) for index in range(size)]
        return sum(assign_tasks(members, tasks, [], 1, {}))

    assert cost(80) < 13 * cost(8)
