"""The followers in a consumer's rack serve equally many consumers."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.clusters.operated_cluster import OperatedCluster
from support.evenness import spread
from support.sizes import size
from tautolog.core.partition.fetch.fetches import BY_RACK

pytestmark = pytest.mark.slow


class ClusterWithRacks(OperatedCluster):
    def __init__(self, racks):
        self.racks = racks
        super().__init__(len(racks), replica_selector_class=BY_RACK)

    def make_node(self, process):
        process.settings = {"broker.rack": self.racks[process.node_id]} | process.settings
        return super().make_node(process)


@settings(max_examples=size(5, 50))
@given(st.lists(st.sampled_from("ab"), max_size=3), st.lists(st.sampled_from("ab"), max_size=20))
def test_equal_followers_take_turns(more_racks, consumers):
    racks = dict(enumerate(["leader", "a", "a", *more_racks], 1))
    world = ClusterWithRacks(racks)
    assert world.place(list(racks)) == 0
    world.write(b"first")
    chosen = {"a": [], "b": []}
    for rack in ["a", "a", *consumers]:
        chosen[rack].append(world.fetch(1, rack_id=rack).preferred_read_replica)
    for rack, replicas in chosen.items():
        near = [node_id for node_id in racks if racks[node_id] == rack] or [-1]
        assert set(replicas) <= set(near)
        assert spread(replicas, near) <= 1
