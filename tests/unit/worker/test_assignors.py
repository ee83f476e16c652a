"""aiokafka's assignors work with the worker's arguments."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from aiokafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor

from tautolog.worker.group.assignors import AssignorCluster, MemberAssignment, MemberSubscription


@pytest.mark.parametrize("user_data", [None, b""])
@pytest.mark.parametrize("assignor", [RangePartitionAssignor, RoundRobinPartitionAssignor, StickyPartitionAssignor])
def test_each_partition_gets_one_owner(assignor, user_data):
    partitions = [SimpleNamespace(partition_index=number, leader_id=-1) for number in range(4)]
    topics = [SimpleNamespace(name="orders", error_code=0, partitions=partitions)]
    said = RangePartitionAssignor.metadata(["orders", "missing"])
    said.user_data = user_data
    members = {name: MemberSubscription.decode(said.encode()) for name in "ab"}
    owned = []
    for assignment in assignor.assign(AssignorCluster(SimpleNamespace(brokers=[], topics=topics)), members).values():
        assignment.user_data = b"mark"
        decoded = MemberAssignment.decode(assignment.encode())
        assert (len(decoded.partitions()), decoded.user_data) == (2, b"mark")
        owned += decoded.partitions()
    assert sorted(owned) == [("orders", number) for number in range(4)]
