"""The assignor of share groups, with random members, topics and earlier assignments."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tautolog.core.groups.assignors import assign_shared
from tautolog.core.runtime.slices import finish

TOPICS = st.frozensets(st.sampled_from([b"s", b"t", b"u"]), min_size=1)


@st.composite
def situations(draw):
    """Members with their topics, the partitions of each topic, and some earlier assignment."""
    alike = draw(st.booleans())
    topics = draw(TOPICS)
    names = draw(st.lists(st.sampled_from("abcdefgh"), min_size=1, unique=True))
    readers = {name: topics if alike else draw(TOPICS) for name in names}
    sizes = {topic: draw(st.integers(0, 6)) for topic in (b"s", b"t", b"u")}
    places = [(topic, index) for topic, size in sizes.items() for index in range(size)]
    old = st.frozensets(st.tuples(st.sampled_from([b"s", b"t", b"u"]), st.integers(0, 7)))
    return readers, places, {name: draw(old) for name in draw(st.lists(st.sampled_from("abcdefgh"), unique=True))}


@pytest.mark.slow
@given(situations())
def test_each_partition_has_a_member_and_the_load_is_even(situation):
    readers, places, before = situation
    target = finish(assign_shared(readers, places, before))
    assert target.keys() == readers.keys()
    for member, given_places in target.items():
        assert given_places <= {place for place in places if place[0] in readers[member]}
    read = frozenset().union(*readers.values())
    assert frozenset().union(*target.values()) == {place for place in places if place[0] in read}
    if len(set(readers.values())) == 1:
        loads = [len(given_places) for given_places in target.values()]
        assert max(loads) - min(loads) <= 1


@pytest.mark.slow
@given(situations())
def test_assignment_is_stable(situation):
    readers, places, before = situation
    target = finish(assign_shared(readers, places, before))
    assert finish(assign_shared(readers, places, target)) == target
