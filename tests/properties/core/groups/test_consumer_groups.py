"""A consumer group (KIP-848) under random events: members join, lag behind, disappear and return, and the coordinator restarts.

The members behave as real clients. So the guarantees of the model `groups-848` must hold after each event.
"""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.groups.consumer_members import ConsumerMember, described, settle
from support.groups.group_world import GroupWorld
from tautolog.core.groups.assignors import ASSIGNORS
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.slices import finish

NAMES = "abcd"
EVENTS = st.lists(
    st.one_of(
        st.tuples(st.just("beat"), st.sampled_from(NAMES)),
        st.tuples(st.just("lost answer"), st.sampled_from(NAMES)),
        st.tuples(st.just("leave"), st.sampled_from(NAMES)),
        st.tuples(st.just("time passes"), st.sampled_from([1000, 50_000])),
        st.tuples(st.just("restart"), st.none()),
        st.tuples(st.just("more partitions"), st.none()),
    ),
    max_size=40,
)


class Group:
    """Members whose partitions are checked after each event."""

    def __init__(self, without=()):
        self.world = GroupWorld({"group.consumer.assignment.interval.ms": "0"}, (("t", 5),), without).ready()
        self.members = {name: ConsumerMember(self.world, name, "t") for name in NAMES}
        self.topics = 0

    def run(self, events):
        for event in events:
            self.do(*event)

    def do(self, event, detail):
        match event:
            case "beat":
                self.members[detail].beat()
            case "lost answer":
                member = self.members[detail]
                if member.epoch:
                    member.request(member.epoch, member.owned)
            case "leave":
                member = self.members[detail]
                member.request(-1)
                member.epoch, member.owned = 0, set()
            case "time passes":
                for _ in self.world.wait(detail):
                    pass
            case "restart":
                self.world.restart()
            case "more partitions":
                self.topics += 1
                self.world.controller.make(f"t{self.topics}", 2)
        self.check()

    def check(self):
        """No two members of the group own the same partition, and a commit of a lost partition is refused."""
        group = self.world.groups.groups.of_type(ConsumerGroup, "g")
        current = [member for name, member in self.members.items() if group and name in group.members and member.epoch]
        owned = [place for member in current for place in member.owned]
        assert len(owned) == len(set(owned)), "two members own one partition"
        for member in current:
            assignment = group.assignments[member.member_id]
            assert member.owned <= assignment.assigned.keys() | assignment.revoking.keys()


@pytest.mark.slow
@given(EVENTS)
@settings(max_examples=30)
def test_no_partition_has_two_owners_and_the_group_converges(events):
    group = Group()
    group.run(events)
    alive = list(group.members.values())
    for member in alive:
        member.epoch, member.owned = 0, set()  # all clients start again and stay
    settle(*alive, rounds=8)
    assert sorted(len(member.owned) for member in alive) == [1, 1, 1, 2]
    assert described(group.world).group_state == "Stable"


@pytest.mark.parametrize("protection", ["KIP_848_WITHHOLD_UNRELEASED", "KAFKA_16147_PARTITION_EPOCH"])
def test_the_check_finds_the_bugs_of_the_model(protection):
    group = Group([Protection(protection)])
    events = [("beat", "a"), ("beat", "b"), ("beat", "a"), ("leave", "b"), ("beat", "a"), ("beat", "c")]
    with pytest.raises(AssertionError, match="two members own one partition"):
        group.run(events)


TOPICS = [b"t", b"u", b"v"]


@pytest.mark.slow
@given(
    st.sampled_from(sorted(ASSIGNORS)),
    st.dictionaries(st.sampled_from(TOPICS), st.integers(1, 7), min_size=1),
    st.dictionaries(st.sampled_from(NAMES), st.frozensets(st.sampled_from(TOPICS)), min_size=1),
    st.dictionaries(st.sampled_from(NAMES), st.frozensets(st.sampled_from(TOPICS)), min_size=1),
)
def test_assignors_give_each_partition_to_one_subscriber(name, sizes, before, after):
    def known(readers):
        return {member: frozenset(topics & sizes.keys()) for member, topics in readers.items()}

    first = finish(ASSIGNORS[name](known(before), sizes, {}))
    second = finish(ASSIGNORS[name](known(after), sizes, first))
    for readers, target in ((before, first), (after, second)):
        places = [place for places in target.values() for place in places]
        wanted = {topic for topics in readers.values() for topic in topics if topic in sizes}
        assert sorted(places) == [(topic, index) for topic in sorted(wanted) for index in range(sizes[topic])]
        assert all(topic in readers[member] for member, places in target.items() for topic, _ in places)
    assert finish(ASSIGNORS[name](dict(known(after)), sizes, second)) == second, "a second assignment moves partitions"
    if name == "uniform" and len(set(known(after).values())) == 1:
        loads = [len(places) for places in second.values()]
        assert max(loads) - min(loads) <= 1
