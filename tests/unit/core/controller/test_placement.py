"""New partitions use distinct brokers and racks, and their leaders are spread evenly."""

from __future__ import annotations

import random
from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from tautolog.core.controller.placement import Candidate, place


class Drawn:
    def __init__(self, seed):
        self._random = random.Random(seed)

    def below(self, bound):
        return self._random.randrange(bound)


@given(
    st.lists(st.tuples(st.sampled_from(["a", "b", "c"]), st.booleans()), min_size=1, max_size=9),
    st.integers(1, 40),
    st.integers(1, 5),
    st.integers(0, 99),
)
def test_replicas_and_leaders_are_spread(brokers, partitions, factor, seed):
    candidates = [Candidate(number, rack, fenced) for number, (rack, fenced) in enumerate(brokers)]
    factor = min(factor, len(candidates))
    active = {candidate.node_id for candidate in candidates if not candidate.fenced}
    racks = {candidate.node_id: candidate.rack for candidate in candidates}
    placed = place(candidates, partitions, factor, Drawn(seed))
    assert len(placed) == partitions
    for replicas in placed:
        assert len(set(replicas)) == factor
        assert len(active.intersection(replicas)) == min(factor, len(active))
        if len(active) >= factor:
            assert len({racks[node] for node in replicas}) == min(factor, len({racks[node] for node in active}))
    leaders = Counter(replicas[0] for replicas in placed)
    assert max(leaders.values()) - min(leaders[node] for node in active or racks) <= 1
