"""Ranges of finished offsets behave as the set of their members."""

from __future__ import annotations

import json
from itertools import pairwise, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tautolog.worker.store.ranges import edited_text, insert, text_contains, union, without

ranges = st.lists(st.builds(lambda start, length: range(start, start + length), st.integers(0, 40), st.integers(0, 8)))


def members(several):
    return {offset for one in several for offset in one}


@pytest.mark.slow
@given(ranges, ranges)
def test_union_has_all_members_in_the_fewest_ranges(known, more):
    joined = union(known, more)
    assert members(joined) == members(known) | members(more)
    assert all(one.stop < following.start for one, following in pairwise(joined)), "in order, and never adjacent"
    assert all(joined), "no empty range"


@pytest.mark.slow
@given(ranges, ranges, st.lists(st.integers(0, 48)), st.sampled_from([",", ", "]))
def test_changes_in_place_and_in_text_equal_those_of_the_whole_list(known, more, removed, separator):
    known = union([], known)
    text = json.dumps([(offsets.start, offsets.stop) for offsets in known], separators=(separator, ":"))
    assert {offset for offset in range(50) if text_contains(text, offset)} == members(known)
    joined = union(known, more)
    assert [range(*ends) for ends in json.loads(edited_text(text, more, removed))] == without(joined, removed)
    insert(known, more)
    assert known == joined


@pytest.mark.parametrize("separator", [",", ", "])
def test_each_single_range_gives_the_text_of_the_union(separator):
    """Random lists seldom take the shortcut for one range. The numbers include ones that end with another."""
    known = [range(1), range(3, 5), range(6, 11), range(14, 15), range(21, 25)]
    text = json.dumps([(offsets.start, offsets.stop) for offsets in known], separators=(separator, ":"))
    for start, stop in product(range(28), repeat=2):
        added = [range(start, stop)]
        assert [range(*ends) for ends in json.loads(edited_text(text, added, []))] == union(known, added)
